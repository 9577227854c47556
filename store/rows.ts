/**
 * The data that the store keeps on disk: rows, and a small state that is committed with them. These
 * are the interfaces that the store uses; `cluster/disk/sqlite.ts` implements them.
 *
 * @module
 */
import { DkvError, hasCode } from "../base/errors.ts";
import type { LeaseOrDeadline } from "../proto/formats/deadline.ts";
import type {
  MessageChange,
  MessageHead,
  PlacedReplica,
  UserRow,
} from "../proto/generated/entry.ts";
import type { ShardRange } from "../proto/formats/shard_layout.ts";
import type { Key } from "./range.ts";
import type { PageRows } from "./lsm/page_file.ts";
import type { TimeOfDay } from "./eras.ts";
import type { DeletedSpan } from "./versions/removed_deletes.ts";

/**
 * Marks a delete that happened because a TTL or a lease ran out. The row of such a delete has this
 * number as its `createRevision`. Other deletes have 0 there, or a higher number if they come from
 * a backup that precedes dkv 0.3.0.
 */
export const EXPIRED = 1;

/** A version of a key without its value. In a delete, `version` and `lease` are 0. */
export interface VersionMeta {
  /** The number of the row, from 1, in the order of the changes. */
  readonly position: number;
  readonly revision: number;
  readonly key: Key;
  readonly type: "put" | "delete";
  readonly createRevision: number;
  readonly version: number;
  readonly lease: LeaseOrDeadline;
}

/** A version of a key. */
export interface VersionRow extends VersionMeta {
  /** Empty for a delete. */
  readonly value: Uint8Array;
}

/**
 * A version as a scan of the rows returns it: with the size of its value, but without the value.
 */
export interface ScannedVersion extends VersionMeta {
  readonly valueBytes: number;
}

/**
 * A version that is only valid during one call of a scan's callback. The scan reuses the object for
 * the next version, and decodes the key only on demand.
 */
export interface VersionView extends Omit<ScannedVersion, "type"> {
  readonly keyBytes: number;
}

/** Several versions, in the form in which the disk keeps them. */
export interface VersionBlock {
  /**
   * Everything about the versions but their values, as `store/versions/block_meta.ts` encodes it.
   */
  readonly meta: Uint8Array;
  /** The values of all versions, concatenated. */
  readonly values: Uint8Array;
}

export interface PlacedBlock extends VersionBlock {
  /** The row position of the block. The positions in `meta` are relative to it. */
  readonly position: number;
}

/** A lease on disk. It doesn't list its keys: the row of each key's version names the lease. */
export interface LeaseRow {
  /** The id of the lease, or of a renewal (`store/deadlines/renewals.ts`). Never a deadline. */
  readonly lease: bigint;
  readonly ttlMs: number;
  /** The log time at which the lease expires. For a renewal, the Unix time of its deadline. */
  readonly deadlineMs: number;
  /**
   * The hash position of the shard key to which the lease is bound, if it is. Backups don't have
   * it: a restore derives it from the keys.
   */
  readonly position?: number | undefined;
}

/** A session on disk. */
export interface SessionRow {
  /** Orders the sessions by their last activity: see `store/sessions/session_cache.ts`. */
  readonly place: number;
  /** The id of the client: 1 to 32 bytes as latin1. */
  readonly client: string;
  /** Message Session of `proto/entry.proto`. */
  readonly data: Uint8Array;
}

/** The sessions on disk, one row for each client. Reads throw DATA_CORRUPT if a row is damaged. */
export interface SessionRows {
  get(client: string): SessionRow | undefined;
  /** The row at this place, or else the next row. */
  firstFrom(place: number): SessionRow | undefined;
  /** Replaces the client's row, and its deferred row. */
  put(row: SessionRow): void;
  remove(client: string): void;
  /**
   * Puts a row only at the next commit or `flush`, because a busy session changes many times until
   * then. Reads meanwhile find the old row.
   */
  defer(client: string, row: () => SessionRow): void;
  /** Puts the deferred row of a client. Default: of all clients. */
  flush(client?: string): void;
}

/** A database, a group, a draining node or an alarm on disk. */
export interface CatalogueRow {
  readonly kind: "database" | "group" | "drainingNode" | "alarm";
  readonly name: string;
  /** Message Database or GroupPlacement of `proto/entry.proto`; otherwise empty. */
  readonly data: Uint8Array;
}

/** A user, a role or a part of the catalogue. */
export type SettingRow = UserRow | CatalogueRow;

/** The parts of a message that stay on disk: an encoded MessageBody, and a MessageNote. */
export type MessagePart = "body" | "note";

/** What the store knows about a queue besides its messages. */
export interface QueueRow {
  readonly name: Key;
  /** Message QueueState of `proto/entry.proto`. */
  readonly data: Uint8Array;
}

/**
 * The messages of queues on disk, by their numbers. The disk may buffer writes until its next
 * commit, so a message that is removed soon costs no row. Reads see the buffered writes.
 */
export interface MessageRows {
  /**
   * Keeps the object itself, and encodes it only when the buffer is written. The store changes
   * heads in place, and must call this method after each change.
   */
  putHead(head: MessageHead): void;
  /** Inserts or replaces a part. Empty data removes it. The caller must not change `data` later. */
  putPart(number: number, part: MessagePart, data: Uint8Array): void;
  /** Reads a part that the head says exists. Throws `DkvError` DATA_CORRUPT if it is damaged. */
  readPart(number: number, part: MessagePart): Uint8Array;
  /** Removes a head, and the parts that the head says exist. */
  remove(head: MessageHead): void;
  /** Call before the parts of a message are replaced, because freeing large parts takes time. */
  countFreed(head: MessageHead): void;
  /**
   * Appends to the log of changes that backups read, and encodes the change at once. Not called
   * while a restore loads messages.
   */
  log(change: MessageChange): void;
  /** Reads up to `limit` heads with numbers above `after`, in ascending order. */
  heads(after: number, limit: number): MessageHead[];

  /** Stores the state of a queue. `data` encodes it, and is only called at the next commit. */
  putQueue(queue: Key, data: () => Uint8Array): void;
  removeQueue(queue: Key): void;
  queues(): QueueRow[];

  /** Removes all messages and queues. Backups then find a gap in the log of changes. */
  clear(): void;
}

/**
 * All rows of the store. Writes belong to the open transaction of the disk, which also contains the
 * {@linkcode StoreState}. An exception in any method is fatal to the node. It must not become the
 * result of a command, because it doesn't happen on the other replicas.
 */
export interface Rows {
  readonly messages: MessageRows;
  /** The pages of the key index. */
  readonly pages: PageRows;

  appendVersion(row: VersionRow): void;
  /** Appends valid blocks without decoding them. */
  appendBlocks(blocks: readonly PlacedBlock[]): void;
  /** Reads the row at a position. Throws `DkvError` DATA_CORRUPT if its checksum is wrong. */
  readVersion(position: number): VersionRow;
  /** The values of several rows, in the same order. Throws like `readVersion`. */
  readValues(positions: readonly number[]): SomeValues;
  /**
   * Removes the rows at these ascending positions, and returns how many it removed. If the rows are
   * large or the disk is slow, it stops early so that the call stays short, but it removes at least
   * one. `onRemoved` gets each removed row.
   */
  removeVersions(
    positions: readonly number[],
    onRemoved: (row: VersionView) => void,
  ): number;
  /**
   * Reads up to `limit` rows from position `from` on, in ascending order, without values. It stops
   * early if the step's time is up, but not before the second row.
   */
  scanVersions(from: number, limit: number): ScannedVersion[];
  /** Removes all versions, pages and leases. */
  clearKeys(): void;

  /**
   * Inserts the row of a lease or replaces it. The other methods whose names begin with `put` do
   * the same.
   */
  putLease(row: LeaseRow): void;
  removeLease(lease: bigint): void;
  /** Tells the backups of a renewal (`store/deadlines/renewals.ts`), which the key index stores. */
  logRenewal(row: LeaseRow): void;
  /**
   * Reads a page of up to `limit` leases. `after` is the last lease of the previous page, or null
   * for the first page. The implementation chooses the order.
   */
  leases(after: bigint | null, limit: number): LeaseRow[];

  readonly sessions: SessionRows;

  putSetting(row: SettingRow): void;
  removeSetting(row: Omit<SettingRow, "data">): void;
  users(): UserRow[];
  catalogueRows(): CatalogueRow[];
}

/**
 * The values of some rows. If the step's time was up, values are missing, but at least one is
 * there. `store/versions/values.ts` reads the others in further steps.
 */
export type SomeValues = (Uint8Array | undefined)[];

/**
 * What the store knows about all sessions (`store/sessions/sessions.ts`) without reading their
 * rows.
 */
export interface SessionsState {
  /**
   * The log index of the latest activity among the clients whose sessions were removed. The store
   * no longer knows which clients wrote at or before this index.
   */
  readonly forgottenIndex: number;
  /** The numbers of sessions whose clients haven't closed, and have closed. */
  readonly openSessions: number;
  readonly endedSessions: number;
  /** `openSessions` after the last log entry at which neither the disks nor the quota were full. */
  readonly sessionsBeforeFull: number;
  /** The size of the results in all sessions, as `sessionBytesMax` counts it. */
  readonly sessionBytes: number;
  /** `sessionBytes` at the moment of `sessionsBeforeFull`. */
  readonly sessionBytesBeforeFull: number;
  /** The last value of the counter that gives sessions their places. */
  readonly sessionPlace: number;
}

/** State of the store that is committed together with the rows. */
export interface StoreState extends TimeOfDay, SessionsState {
  readonly appliedIndex: number;
  readonly appliedTerm: number;
  /** The revision of the last change. As in etcd, 1 in an empty store. */
  readonly revision: number;
  /** The position of the last row that was written. */
  readonly position: number;
  /**
   * The revision of the last compaction. Older revisions can't be read anymore. A watch can start
   * before it only if `EventHistory.searchCompacted` allows that.
   */
  readonly compactRevision: number;
  /** The revision of the last compaction that wasn't automatic. No watch can start before it. */
  readonly watchableRevision: number;
  /**
   * A summary of the deletes since `watchableRevision` whose rows have been removed
   * (`store/versions/removed_deletes.ts`). Differs between replicas.
   */
  readonly removedDeletes: readonly DeletedSpan[];
  /**
   * The compact revision up to which rows have been removed, or are being removed. Differs between
   * replicas.
   */
  readonly physicalRevision: number;
  /**
   * While a compaction's rows are being removed: the position after the last removed row. 0 once
   * all rows up to `physicalRevision` are gone. Differs between replicas. A backup uses it to
   * notice that rows were removed while it read them.
   */
  readonly physicalPosition: number;
  /**
   * The log time in milliseconds: a clock that leaders advance with their log entries, and that
   * never goes back. Leases and sessions expire by it.
   */
  readonly timeMs: number;
  /**
   * The Unix time up to which keys have expired. It is `wallTimeMs`, except that it doesn't go back
   * while expired keys await their delete: reads have hidden these keys, so they must not return.
   */
  readonly expiredUntilMs: number;
  /**
   * Null unless a batch has left expired keys behind (`store/deletes/expiry.ts`). Then it is the
   * work that the next log entry spends on deleting them, because writes have added keys with TTLs.
   */
  readonly expiryDebt: number | null;
  /** The highest cluster version in the applied entries; see `base/version.ts`. */
  readonly clusterVersion: number;
  /** The digest of all changes. Equal on all replicas with the same `appliedIndex`. */
  readonly hash: number;
  /** The id of the cluster. Empty until the `identify` command of a new cluster is applied. */
  readonly clusterId: string;
  /** Counts the changes of users and roles. As in etcd, 1 before the first one. */
  readonly userRevision: number;
  /** Signs the tokens of users. Empty while authentication is disabled. */
  readonly tokenSecret: string;
  /** Counts the changes of the catalogue. */
  readonly catalogueEpoch: number;
  /** The number in the newest group id; 0 if there was never a group. */
  readonly lastGroup: number;
  /**
   * The hosts that may get replicas: the members of the group `default` that aren't leaving. Null
   * until the members first change.
   */
  readonly hosts: readonly string[] | null;
  /**
   * The last value of the counter that numbers the messages of queues, their places and their
   * deliveries. Changes of messages take no revisions, so revisions can't order them.
   */
  readonly sequence: number;
  /**
   * Counts the commits of Deno KV that only enqueued, and so took no revision. The count makes
   * their versionstamps differ.
   */
  readonly stampCount: number;
  /**
   * The work that all commands together have counted in their budgets
   * (`store/budgets/command_budget.ts`).
   */
  readonly work: number;
  /** Absent unless a restore has loaded keys into this group. */
  readonly restore?: RestoreState;
  /** Absent until a split or a restore changes what the group owned at its creation. */
  readonly shard?: ShardState;
}

/**
 * What a shard owns, and how far it is with deleting ("trimming") the state that another shard has
 * owned since a split. A change replaces the whole object.
 */
export interface ShardState {
  /** The hash positions of the keys that the shard owns. */
  readonly range: ShardRange;
  /** A client that knows fewer shards has missed a split, and is wrong about `range`. */
  readonly shardsMin: number;
  /** The splits of this group, oldest first. Empty in a new shard. */
  readonly splits: readonly PastSplit[];
  /** Set from a split until the first step of trimming. */
  readonly handover: Handover | null;
  /** Where trimming continues; null if there is nothing to trim. A split sets it to "". */
  readonly trimCursor: Key | null;
  /** The revision at which trimming last ended. Earlier revisions have keys of other shards. */
  readonly trimmedRevision: number;
  /**
   * How many revisions trimming has taken, since the history last had no trimming in it. They don't
   * count towards the length of the history. Default: 0.
   */
  readonly trimRevisions?: number;
}

/** A split in which a shard gave the hash positions from `cut` to `end` to a new shard. */
export interface PastSplit {
  /** The number of the new shard. */
  readonly child: number;
  /** The id of the new shard's group. */
  readonly group: string;
  readonly cut: number;
  readonly end: number;
  /** The log index of the split. */
  readonly index: number;
  /** The revision after that log entry: the last revision that both shards share. */
  readonly revision: number;
}

/** A new shard that the replicas of its parent must create, as a copy of their state at `index`. */
export interface Handover {
  /** The number of the new shard. */
  readonly child: number;
  /** The id of the new shard's group. */
  readonly group: string;
  /** The first members of that group. */
  readonly founders: readonly PlacedReplica[];
  /** The log index of the split. */
  readonly index: number;
}

/** The last restore that loaded keys into a group. */
export interface RestoreState {
  /**
   * The id that `dkv restore` has chosen for this restore. Empty after the restore was discarded.
   */
  readonly id: string;
  /** True from the restore's `begin` until its `commit`. Clients can't use the keys meanwhile. */
  readonly isLoading: boolean;
  /**
   * The revision from which the group continues. The revisions of the loaded versions are lower.
   */
  readonly revision: number;
  /**
   * The log index at which a restore last began in the group after clients had written keys there;
   * 0 if none did. A write that was first sent before that index was meant for the earlier data.
   */
  readonly replacedIndex: number;
  /** The number of loaded blocks. */
  readonly blocks: number;
  /** The revision and the position of the last loaded version. */
  readonly lastRevision: number;
  readonly lastPosition: number;
  /** The size of the loaded keys that exist, with their values. */
  readonly existingBytes: number;
  /** The size of the deletes and the replaced versions since the last compaction of the load. */
  readonly obsoleteBytes: number;
  /**
   * The row position at which the derivation of index entries goes on; null after its last step.
   * Absent before its first step.
   */
  readonly entryCursor?: number | null;
  /** The number of keys whose leases have been loaded. Leases come after all keys. */
  readonly leasedKeys: number;
}

export const EMPTY_STATE: StoreState = {
  appliedIndex: 0,
  appliedTerm: 0,
  revision: 1,
  position: 0,
  compactRevision: 0,
  watchableRevision: 0,
  removedDeletes: [],
  physicalRevision: 0,
  physicalPosition: 0,
  timeMs: 0,
  clusterVersion: 0,
  wallTimeMs: 0,
  expiredUntilMs: 0,
  expiryDebt: null,
  era: 0,
  shiftMs: 0,
  hash: 0,
  clusterId: "",
  userRevision: 1,
  tokenSecret: "",
  catalogueEpoch: 0,
  lastGroup: 0,
  hosts: null,
  forgottenIndex: 0,
  openSessions: 0,
  endedSessions: 0,
  sessionsBeforeFull: 0,
  sessionBytes: 0,
  sessionBytesBeforeFull: 0,
  sessionPlace: 0,
  // Not 0, which in the `all_through` of a request means that the field is absent.
  sequence: 1,
  stampCount: 0,
  work: 0,
};

/**
 * True if every replica gets this error for the same command, so that it may become the command's
 * result. False for all errors that {@linkcode Rows} can throw, and for rows that this replica has
 * removed during a read (UNREACHABLE): a replica that went on after such an error would differ from
 * the other replicas.
 */
export function isRefusal(error: unknown): error is DkvError {
  return error instanceof DkvError &&
    !hasCode(
      error,
      "DATA_CORRUPT",
      "DISK_FAILED",
      "DISK_FULL",
      "CONFIG_INVALID",
      "INTERNAL",
      "UNREACHABLE",
    );
}
