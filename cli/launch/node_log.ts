/**
 * Standard error of a process that runs a node. Nothing in such a process may wait for standard
 * error or fail with it, not even the report of a crash.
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

  /** Deno's own report would lose the waiting lines, and at a full pipe, would never exit. */
  readonly #onUncaught = (event: ErrorEvent | PromiseRejectionEvent): void => {
    event.preventDefault();
    if (this.crashed.aborted) return;
    const error: unknown = "reason" in event ? event.reason : event.error;
    this.#crashed.abort(error);
    this.sink(`error: Uncaught ${Deno.inspect(error)}`, "error");
    void this[Symbol.asyncDispose]();
  };
}
