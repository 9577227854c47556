/**
 * The options and results of `service/key_value_service.ts`.
 *
 * @module
 */

import type { Shard } from "./written_entries.ts";
import type { Caller } from "../store/caller.ts";
import type { CatalogueReader } from "../store/catalogue.ts";
import type { KeyRange, StoredEntry, WriteId } from "../store/command.ts";
import type { KnownUsers } from "./known_users.ts";
import type { ClusterState } from "../placement/planned_cluster.ts";

/** Takes a line and its fields. */
export type AuditLog = (
  text: string,
  fields: Readonly<Record<string, string>>,
) => void;

export interface ServiceOptions {
  /** Default: `default`. */
  readonly database?: string;
  /** Default: the database has no shards. */
  readonly shard?: Shard | null;
  /** The catalogue, if it belongs to another group than the one that is served. */
  readonly catalogue?: (() => CatalogueReader) | null;
  /** The size of the data on disk. Default: unknown, so it isn't limited. */
  readonly bytes?: () => number;
  /** The users, if they belong to another group than the one that is served. */
  readonly users?: KnownUsers | null;
  /** The nodes that can get replicas of new databases. Default: none. */
  readonly clusterState?: () => ClusterState;
  readonly load?: { unsentBytes: number };
  /** See {@linkcode AdmissionOptions}. Default: false. */
  readonly isExposed?: boolean;
  readonly auditLog?: AuditLog;
  /** The names of the Deno KV databases in the configuration file. Default: none. */
  readonly denoKvDatabases?: readonly string[];
}

/** The call of a client that a read is for. */
export interface Reader {
  /** True if the client doesn't need the result any more. */
  readonly cancelled: boolean;
  /** What the client has not read yet of all responses on its connection; undefined if unknown. */
  readonly unsentBytes?: number;
  /** The address of the client, with its port. */
  getPeer?(): string;
}

/** What a call may use and wait for. */
export interface CallLimits {
  /** Null means the default, `requestTimeoutMs`. */
  readonly timeoutMs: number | null;
  /** The call of the client. Reads for cancelled calls are dropped. */
  readonly reader?: Reader | undefined;
}

export interface CallOptions extends CallLimits {
  /** Whose permissions count. */
  readonly caller: Caller;
}

export interface WriteOptions extends CallOptions {
  /** Identifies the write, so that a retry is not applied again. Null: there are no retries. */
  readonly writeId: WriteId | null;
}

export interface ReadOptions extends CallOptions {
  /** Read the state at this revision; 0 means the latest one. */
  readonly revision: number;
  /** Read what this node has applied, which may be stale. */
  readonly serializable: boolean;
}

export interface ListOptions extends ReadOptions {
  readonly range: KeyRange;
  /** 0 means no limit. */
  readonly limit: number;
  readonly keysOnly: boolean;
  readonly reverse: boolean;
}

export interface Page {
  readonly entries: readonly StoredEntry[];
  readonly revision: number;
  /** On the last page: true if the range has more keys than the limit. False on the others. */
  readonly more: boolean;
}

/** The progress of one replica. */
export interface ReplicaState {
  readonly group: string;
  /** Random, and new for each cluster; empty until the first leader has chosen it. */
  readonly clusterId: string;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  /** 0 if the history has never been compacted. */
  readonly compactRevision: number;
  /** A hash of everything that was applied; a safe integer. */
  readonly stateHash: number;
  readonly isLearner: boolean;
}
