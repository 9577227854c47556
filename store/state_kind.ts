/**
 * What every kind of state in a database must provide. Quotas, timers, splits and restores go
 * through the one list of kinds in `kinds.ts`, so that none of them can forget a kind.
 *
 * @module
 */

import type { Steps } from "../base/scheduler.ts";
import type { KeyFilter } from "./ownership.ts";
import type { Key } from "./range.ts";

export interface StateKind {
  /** How many keys this kind counts as, in the quota and in the status alike. */
  quotaKeys(): number;
  /** The log time at which this kind needs a log entry, to end something; Infinity if never. */
  dueLogMs(): number;
  /** The same as {@linkcode dueLogMs}, for what ends at a Unix time. */
  dueWallMs(): number;
  /**
   * Deletes a bounded part of what another shard owns after a split. The first cursor is empty.
   * Returns the next cursor, or null at the end. A kind whose state ends by itself has no `trim`.
   */
  readonly trim:
    | ((isOwned: KeyFilter, cursor: Key) => Steps<Key | null>)
    | null;
  /** Forgets everything, because a restore begins. The store continues at `revision`. */
  clear(revision: number): void;
  /** Called when a restore has ended. */
  restored(): void;
}
