/**
 * The contents of a backup, independent of where they are stored. `dkv restore` reads every source
 * through this interface.
 *
 * @module
 */

import type { Database, GroupId } from "../../store/catalogue.ts";
import type { VersionRow } from "../../store/rows.ts";
import type { UserRow } from "../../proto/generated/entry.ts";

/**
 * A backup whose checksums have been verified. Its groups can be read in any order, concurrently and
 * repeatedly. Reading throws `DkvError` BACKUP_INVALID if the source has changed since.
 */
export interface Backup {
  /** The cluster that the data comes from. */
  readonly clusterId: string;
  /** Unix time at which the backup began, or the requested point in time. */
  readonly wallTimeMs: number;
  /** Users, with their passwords or access tokens, and roles. */
  readonly users: readonly UserRow[];
  readonly isAuthEnabled: boolean;
  /** Sorted by name. */
  readonly databases: readonly BackupDatabase[];
  /** Sentences for the operator about data that may be missing. */
  readonly warnings: readonly string[];
}

/** A database with its settings. */
export interface BackupDatabase extends Omit<Database, "groups"> {
  /** One per shard, in order. */
  readonly groups: readonly BackupGroup[];
}

/** The state of one group at one revision. */
export interface BackupGroup {
  readonly id: GroupId;
  readonly revision: number;
  /** The highest revision in the source. Above `revision` after going back in time. */
  readonly newestRevision: number;
  /** The number of keys that exist at `revision`; an estimate after going back in time. */
  readonly keys: number;
  /** Unix time of the state, from which {@linkcode BackupLease.remainingMs} counts. */
  readonly wallTimeMs: number;
  /**
   * The retained versions in the order of their revisions, in pages of about 256 KiB or one value. The
   * last version of a key is its state. Because of compaction, a key's first version can be a delete or
   * have any version number. Replaced versions may name leases that have ended. The lease of a key with a
   * TTL is its deadline (`proto/formats/deadline.ts`).
   */
  versions(): AsyncIterable<readonly BackupVersion[]>;
  /** All leases, in pages. */
  leases(): AsyncIterable<readonly BackupLease[]>;
}

/** A put or a delete of a key. */
export type BackupVersion = Omit<VersionRow, "position">;

export interface BackupLease {
  readonly lease: bigint;
  readonly ttlMs: number;
  /** Time until the lease expires; 0 if it is due. */
  readonly remainingMs: number;
}

const PAGE_BYTES = 256 * 1024;
/** Counted for each version or lease of a page, besides its key and value. */
const ITEM_BYTES = 32;

/** Divides versions or leases into the pages of a {@linkcode BackupGroup}. */
export async function* pagesOf<T>(
  items: Iterable<T>,
  bytesOf: (item: T) => number,
): AsyncGenerator<T[]> {
  const page: T[] = [];
  let pageBytes = 0;
  for (const item of items) {
    const bytes = ITEM_BYTES + bytesOf(item);
    if (page.length > 0 && pageBytes + bytes > PAGE_BYTES) {
      yield page.splice(0);
      pageBytes = 0;
    }
    page.push(item);
    pageBytes += bytes;
  }
  if (page.length > 0) yield page;
}
