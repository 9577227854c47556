/**
 * The contents of a backup, independent of where they are stored. `dkv restore` reads every source
 * through this interface: dkv's own backups (`open.ts`), snapshots of etcd (`etcd_snapshot.ts`),
 * and files of Deno KV (`denokv_file.ts`).
 *
 * @module
 */

import {
  type Database,
  DEFAULT,
  type GroupId,
  UNLIMITED,
} from "../../store/catalogue/catalogue.ts";
import type { Contents } from "../../store/key_index/key_census.ts";
import type { SettingRow, VersionRow } from "../../store/rows.ts";
import type { LeaseInfo } from "../../store/timers.ts";
import type { Block } from "../disk/version_block.ts";
import type { MessageRow, UserRow } from "../../proto/generated/entry.ts";

/**
 * A backup whose checksums have been verified. Its groups can be read in any order, concurrently
 * and repeatedly. Reading throws `DkvError` BACKUP_INVALID if the source has changed since.
 */
export interface Backup {
  /** The cluster that the data comes from. */
  readonly clusterId: string;
  /** Unix time at which the backup began, or the requested point in time. */
  readonly wallTimeMs: number;
  /** Users, with their passwords or access tokens, and roles. */
  readonly users: readonly UserRow[];
  readonly isAuthEnabled: boolean;
  /** The oldest cluster version that can take the data. Undefined if every version can. */
  readonly clusterVersionMin?: number;
  /** Sorted by name. */
  readonly databases: readonly BackupDatabase[];
  /** Sentences for the operator about data that may be missing. */
  readonly warnings: readonly string[];
}

/** A database with its settings. */
export interface BackupDatabase
  extends
    Omit<Database, "groups" | "splitting" | "splitError" | "splitErrorTimeMs"> {
  /** One per shard, in order. */
  readonly groups: readonly BackupGroup[];
}

/** The state of one group at one revision. */
export interface BackupGroup {
  readonly id: GroupId;
  readonly revision: number;
  /**
   * The highest revision of the group in the source. It is above `revision` if the backup was
   * opened at an earlier point in time.
   */
  readonly newestRevision: number;
  /**
   * The number of keys that exist at `revision`. It is only an estimate if the backup was opened at
   * an earlier point in time.
   */
  readonly keys: number;
  /**
   * The keys of programs and the messages, as users count them, whereas `keys` includes the keys in
   * which the store keeps listeners and locks. Undefined if the source doesn't tell them apart.
   */
  readonly contents?: Contents | undefined;
  /**
   * The retained versions in the order of their revisions, in pages of about 256 KiB or one value.
   * The last version of a key is its state. Because of compaction, a key's first version can be a
   * delete or have any version number. Replaced versions may name leases that have ended. The lease
   * of a key with a TTL is its deadline (`proto/formats/deadline.ts`).
   */
  versions(): AsyncIterable<readonly BackupVersion[]>;
  /**
   * Returns the same versions as `versions`, in the blocks in which replicas store them, so that a
   * restore needn't encode them again. Null if the source isn't a backup of dkv.
   */
  readonly blocks: (() => AsyncIterable<readonly Block[]>) | null;
  /** The messages of all queues, in pages of any size and in any order. */
  messages(): AsyncIterable<readonly MessageRow[]>;
  /** All leases, in pages. */
  leases(): AsyncIterable<readonly LeaseInfo[]>;
}

/** A put or a delete of a key. */
export type BackupVersion = Omit<VersionRow, "position">;

/**
 * The settings of the database `default` if the catalogue has no row for it. It gets a row with its
 * first quota.
 */
export const DEFAULT_DATABASE = {
  name: DEFAULT,
  isSharded: false,
  replicas: 0,
  quota: UNLIMITED,
} as const;

/**
 * The size of the pages in which a restore sends data. A replica applies a page in a few
 * milliseconds, during which the node's other databases wait.
 */
export const PAGE_BYTES = 256 * 1024;
/**
 * An upper bound for the encoding of a lease, or of a version or user besides its name and value.
 */
const RECORD_OVERHEAD_BYTES = 48;
/** An upper bound for the encoding of the numbers in the head of a message. */
const HEAD_BYTES = 200;

/**
 * Wraps the data of another store, such as etcd or Deno KV, as a backup whose only database is
 * `default`. `versions`, `messages` and `leases` may be called repeatedly.
 */
export function importedBackup(
  { versions, messages, leases, revision, keys, ...backup }:
    & Omit<Backup, "databases">
    & Pick<BackupGroup, "revision" | "keys">
    & {
      versions(): Iterable<BackupVersion>;
      messages(): Iterable<MessageRow>;
      leases(): Iterable<LeaseInfo>;
    },
): Backup {
  const group: BackupGroup = {
    id: DEFAULT,
    revision,
    newestRevision: revision,
    keys,
    blocks: null,
    async *versions() {
      yield* divide(versions(), PAGE_BYTES, versionBytes);
    },
    async *messages() {
      yield* divide(messages(), PAGE_BYTES, messageBytes);
    },
    async *leases() {
      yield* divide(leases(), PAGE_BYTES);
    },
  };
  return { ...backup, databases: [{ ...DEFAULT_DATABASE, groups: [group] }] };
}

function versionBytes({ key, value }: BackupVersion): number {
  return key.length + value.length;
}

/** About the size of an encoded message. */
export function messageBytes({ head, body, note }: MessageRow): number {
  const { queue = "", id = "", orderingKey = "" } = head ?? {};
  return queue.length + id.length + orderingKey.length + HEAD_BYTES +
    body.length +
    note.length;
}

export function settingBytes({ name, data }: SettingRow): number {
  return name.length + data.length;
}

/** Divides records into parts of at most `bytesMax`. A larger record gets a part of its own. */
export function* divide<Item>(
  records: Iterable<Item>,
  bytesMax: number,
  bytesOf: (record: Item) => number = () => 0,
): Generator<Item[]> {
  const part: Item[] = [];
  let bytes = 0;
  for (const record of records) {
    const size = bytesOf(record) + RECORD_OVERHEAD_BYTES;
    if (bytes + size > bytesMax && part.length > 0) {
      yield part.splice(0);
      bytes = 0;
    }
    part.push(record);
    bytes += size;
  }
  if (part.length > 0) yield part;
}
