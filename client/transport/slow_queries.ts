/**
 * Tells the program of a slow query: through its `onSlowQuery`, or else with a warning.
 *
 * @module
 */

import { emitWarning } from "./runtime.ts";

/** With more kinds of slow queries, further warnings would only flood the log. */
const WARNINGS_MAX = 100;

/** A scan for which the client had to decide more than 1,000 records. It has no record's values. */
export interface SlowQuery {
  /** The whole prefix of the collection. In a read of all tenants, a star stands for the tenant. */
  readonly collection: string;
  /** The name of the index; null for a scan by keys. */
  readonly index: string | null;
  /** How many records the nodes have passed. */
  readonly scanned: number;
  /** How many of them the nodes couldn't decide, and have sent to the client. */
  readonly sentToClient: number;
  /** From the start of the scan to its end or its failure. In a `list`, that includes the loop. */
  readonly durationMs: number;
  /** The most frequent cause and its cure, as a sentence for people. */
  readonly reason: string;
}

/** The slow queries of one client. @internal */
export class SlowQueries {
  /** The program's `onSlowQuery`. */
  listener: ((query: SlowQuery) => unknown) | undefined;
  readonly #warned = new Set<string>();

  /** Queries of the same `kind` warn only once. */
  report(query: SlowQuery, kind: string): void {
    const { listener } = this;
    if (listener !== undefined) {
      // An error of the listener must not replace the query's own result.
      return void (async () => await listener(query))().catch((error) =>
        this.#warn("listener", `onSlowQuery has failed: ${error}`)
      );
    }
    const index = query.index === null
      ? ""
      : ` by ${JSON.stringify(query.index)}`;
    const name = `${JSON.stringify(query.collection)}${index}`;
    this.#warn(
      kind,
      `A query of ${name} took ${
        Math.round(query.durationMs)
      } ms. ${query.reason}`,
    );
  }

  #warn(kind: string, text: string): void {
    if (this.#warned.has(kind) || this.#warned.size === WARNINGS_MAX) return;
    this.#warned.add(kind);
    emitWarning(`dkv: ${text}`);
  }
}
