/**
 * What a log entry says about how its commands must be applied. The leader decides that, and not
 * each replica, so that all replicas and every replay get the same results. `CommandBatch` in
 * `proto/entry.proto` explains each field.
 *
 * @module
 */

import type { CommandBatch } from "../proto/generated/entry.ts";

/** The store has one such object, which all parts share, and which each log entry overwrites. */
export interface LogEntryRules {
  /** The disks or the quota have no room. */
  readonly isFull: boolean;
  /** The disks have no room even for deletes. */
  readonly isExpiryPaused: boolean;
  /** The most that one revision may delete, for lack of disk space; usually Infinity. */
  readonly deleteBytesMax: number;
  /**
   * An index for all tenants accepts a write with a fault that the record has already: the same
   * duplicate value, or a value that can't be indexed.
   */
  readonly toleratesOldFaults: boolean;
  /** An erased tenant is "closed": it takes no new keys or jobs (`deletes/closed_tenants.ts`). */
  readonly closesErasedTenants: boolean;
  /** Only the command `reopenTenant` opens a closed tenant again. */
  readonly keepsTenantsClosed: boolean;
  /** A cancel applies to a message in any state (`queues/change_messages.ts`). */
  readonly cancelsEveryState: boolean;
  /** A new value under an index has at most `indexedJsonPartsMax` parts. */
  readonly limitsJsonParts: boolean;
}

/** The rules of a log entry. An entry that lacks a field is from before that rule. */
export function rulesOf(batch: CommandBatch | null): LogEntryRules {
  return {
    isFull: batch?.isFull ?? false,
    isExpiryPaused: batch?.isExpiryPaused ?? false,
    deleteBytesMax: batch?.deleteBytesMax || Infinity,
    toleratesOldFaults: batch?.toleratesOldFaults ?? false,
    closesErasedTenants: batch?.closesErasedTenants ?? false,
    keepsTenantsClosed: batch?.keepsTenantsClosed ?? false,
    cancelsEveryState: batch?.cancelsEveryState ?? false,
    limitsJsonParts: batch?.limitsJsonParts ?? false,
  };
}
