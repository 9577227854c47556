/**
 * The commands that load a backup, and their encoding (`proto/entry.proto`, message RestoreStep).
 * `restore.ts` executes them.
 *
 * @module
 */

import type { Quota, RestoredDatabase } from "./catalogue_change.ts";
import type { UserRow } from "./user_change.ts";

export interface RestoredLease {
  readonly lease: bigint;
  readonly ttlMs: number;
  /** Counts from the moment at which the lease is loaded. */
  readonly remainingMs: number;
}

/** `id` is random, and new for each run of `dkv restore`. Repeating a step has no further effect. */
export type RestoreStep =
  | {
    readonly type: "begin";
    readonly id: string;
    /** The revision from which this group continues; absent if the restore loads no keys into it. */
    readonly revision?: number;
    readonly databases: readonly RestoredDatabase[];
  }
  | {
    /** All versions of a group must be loaded before its first lease. */
    readonly type: "load";
    readonly id: string;
    /** Numbers the blocks of a group, from 0. */
    readonly block: number;
    /** Versions of keys, encoded by `restore_block.ts`. */
    readonly value: Uint8Array;
    readonly leases: readonly RestoredLease[];
  }
  | {
    /** Adds the users and roles that don't fit into `commit`. */
    readonly type: "addUsers";
    readonly users: readonly UserRow[];
  }
  | {
    readonly type: "commit";
    readonly id: string;
    /** The number of blocks; absent if the restore loads no keys into this group. */
    readonly blocks?: number;
    /** The names of the databases of `begin`. */
    readonly databases: readonly string[];
    readonly users: readonly UserRow[];
    /** Enables authentication with this secret, unless it is empty or authentication is enabled. */
    readonly secret: string;
    /** The quota of `default`; null to keep it. */
    readonly quota: Quota | null;
  }
  /** Discards the data of all unfinished restores. */
  | { readonly type: "cancel" };

export type StepOf<Type extends RestoreStep["type"]> = Extract<
  RestoreStep,
  { type: Type }
>;

export interface RestoreRequest {
  readonly type: "restore";
  readonly step: RestoreStep;
}

/** True if a step changes users or the catalogue, which only the group `default` has. */
export function changesCluster(step: RestoreStep): boolean {
  if (step.type === "load") return false;
  if (step.type === "begin") return step.databases.length > 0;
  return step.type !== "commit" || step.quota !== null ||
    step.databases.length + step.users.length + step.secret.length > 0;
}
