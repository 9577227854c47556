/**
 * What `Store.apply` takes and returns.
 *
 * @module
 */

import type { CommandBatch } from "./command.ts";
import type { Result } from "./result.ts";
import type { WatchEvent } from "./mvcc.ts";

/** A decoded log entry; `batch` is null for an empty or a configuration entry. */
export interface AppliedEntry {
  readonly index: number;
  readonly term: number;
  readonly batch: CommandBatch | null;
}

/** The result of one command, with the `origin` and `id` of its command. */
export interface AppliedResult {
  readonly origin: number;
  readonly id: number;
  readonly result: Result;
}

/** The effects of one log entry. */
export interface Applied {
  /** One per command, in order. */
  readonly results: readonly AppliedResult[];
  /** All changes, in order. Pass them to `Watchers.publish` before the next `apply`. */
  readonly events: readonly WatchEvent[];
}
