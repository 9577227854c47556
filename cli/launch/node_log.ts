/**
 * Writes the log of a node's process to standard error, and reports uncaught errors there. A full
 * or closed standard error must neither block nor crash the node, not even during the report of a
 * crash.
 *
 * @module
 */

import { LineWriter } from "../../base/monitoring/line_writer.ts";
import type { LogSink } from "../../base/monitoring/log.ts";

const UNCAUGHT_EVENTS = ["error", "unhandledrejection"] as const;

export class NodeLog implements AsyncDisposable {
  readonly #writer = new LineWriter(Deno.stderr);
  readonly #crashed = new AbortController();

  constructor() {
    for (const type of UNCAUGHT_EVENTS) {
      addEventListener(type, this.#onUncaught);
    }
  }

  readonly sink: LogSink = (line, level) =>
    this.#writer.write(line, { isImportant: level === "error" });

  /** Aborted with the first uncaught error. The node must halt, and the process exits soon. */
  get crashed(): AbortSignal {
    return this.#crashed.signal;
  }

  /** Waits briefly for the last lines. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#writer[Symbol.asyncDispose]();
    if (this.crashed.aborted) Deno.exit(1);
    for (const type of UNCAUGHT_EVENTS) {
      removeEventListener(type, this.#onUncaught);
    }
  }

  /**
   * Takes the place of Deno's own report of an uncaught error. That report would lose the log lines
   * that still wait, and at a full pipe, would never exit.
   */
  readonly #onUncaught = (event: ErrorEvent | PromiseRejectionEvent): void => {
    event.preventDefault();
    if (this.crashed.aborted) return;
    const error: unknown = "reason" in event ? event.reason : event.error;
    this.#crashed.abort(error);
    this.sink(`error: Uncaught ${Deno.inspect(error)}`, "error");
    void this[Symbol.asyncDispose]();
  };
}
