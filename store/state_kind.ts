/**
 * What every kind of state in a database, such as its keys or its queues, must provide. Quotas,
 * timers, splits, erases and restores go through the one list of kinds in `kinds.ts`, so that none
 * of them can forget a kind.
 *
 * @module
 */

import type { Steps } from "../base/resources/scheduler.ts";
import type { KeyFilter } from "./ownership.ts";
import type { Key } from "./range.ts";

/**
 * The order in which a tenant is erased. Jobs go first, because they would write keys again.
 * Indexes go last, so that values stay unique for as long as there are records.
 */
export const ERASE_PHASES = ["jobs", "data", "indexes"] as const;

/** What one step has erased of one kind of state. */
export interface Erased {
  readonly deleted: number;
  /** False if the tenant has nothing left of this kind. */
  readonly more: boolean;
}

export interface StateKind {
  /** How many keys this kind counts as, in the quota and in the status alike. */
  quotaKeys(): number;
  /** The log time at which this kind needs a log entry, to end something; Infinity if never. */
  dueLogMs(): number;
  /** The same as {@linkcode dueLogMs}, for what ends at a Unix time. */
  dueWallMs(): number;
  /**
   * Deletes a bounded part of what another shard owns after a split. The first cursor is empty.
   * Returns the next cursor, or null at the end. Leases have no `trim`: nobody can renew a foreign
   * lease, so it expires by itself.
   */
  readonly trim:
    | ((isOwned: KeyFilter, cursor: Key) => Steps<Key | null>)
    | null;
  /**
   * `step` deletes a bounded part of the tenant with this prefix, and doesn't look at other
   * tenants. Null for leases, which belong to running programs and not to a tenant.
   */
  readonly erase: {
    readonly phase: typeof ERASE_PHASES[number];
    step(prefix: Key): Steps<Erased>;
  } | null;
  /** Forgets everything, because a restore begins. The store continues at `revision`. */
  clear(revision: number): void;
  /** Called when a restore has ended. A kind that may have much to do then returns steps. */
  restored(): Steps<void> | void;
}
