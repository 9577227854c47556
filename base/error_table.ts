/**
 * What only nodes and the documentation need to know about error codes. The client library doesn't
 * import it, which keeps its package small.
 *
 * @module
 */

import type { ErrorCode } from "./errors.ts";

/**
 * The gRPC status, the HTTP status and the meaning of every code. `docs/errors.md` contains the
 * meanings.
 *
 * gRPC status codes: https://grpc.io/docs/guides/status-codes/
 */
export const ERROR_TABLE = {
  KEY_EMPTY: { grpc: 3, http: 400, means: "the key is empty" },
  KEY_NOT_FOUND: {
    grpc: 5,
    http: 404,
    means: "the operation needs a key that exists, like etcd's `ignore_value`",
  },
  KEY_TOO_LARGE: {
    grpc: 3,
    http: 400,
    means: "a key, or a bound of a range, is too long",
  },
  VALUE_TOO_LARGE: {
    grpc: 3,
    http: 413,
    means: "a value is too large, or would be after an `append`",
  },
  VALUE_INVALID: {
    grpc: 9,
    http: 409,
    means:
      "the stored value isn't a number, or the result doesn't fit in 64 bits",
  },
  REQUEST_TOO_LARGE: {
    grpc: 3,
    http: 413,
    means: "a request or its response is too large",
  },
  RANGE_INVERTED: {
    grpc: 3,
    http: 400,
    means: "the end of a range is not after its start",
  },
  REVISION_INVALID: {
    grpc: 3,
    http: 400,
    means: "a revision is not a positive integer, or is above 2^53 - 1",
  },
  REVISION_FUTURE: {
    grpc: 11,
    http: 400,
    means: "the store has not reached this revision yet",
  },
  TIME_AMBIGUOUS: {
    grpc: 9,
    http: 409,
    means: "the clocks have jumped, so a time may mean several revisions",
  },
  REVISION_COMPACTED: {
    grpc: 11,
    http: 410,
    means: "the history at this revision has been deleted",
  },
  LEASE_NOT_FOUND: {
    grpc: 5,
    http: 404,
    means:
      "the lease expired or was revoked, which deleted its keys; a lock or leadership that used it is lost",
  },
  MESSAGE_NOT_HELD: {
    grpc: 9,
    http: 409,
    means:
      "the listener has lost the message, so its transaction changed nothing",
  },
  LEASE_EXISTS: {
    grpc: 6,
    http: 409,
    means: "a lease with this id already exists",
  },
  LEASE_INVALID: {
    grpc: 3,
    http: 400,
    means: "the id or the TTL of a lease is out of range",
  },
  TOO_MANY_OPERATIONS: {
    grpc: 3,
    http: 400,
    means: "a transaction has too many comparisons or operations",
  },
  DUPLICATE_KEY: {
    grpc: 3,
    http: 400,
    means: "a transaction changes the same key twice",
  },
  CROSS_SHARD: {
    grpc: 3,
    http: 400,
    means:
      "the keys of a sharded database that an operation uses together have different shard keys",
  },
  SEQUENCE_STALE: {
    grpc: 9,
    http: 409,
    means:
      "the sequence number of a write was used before, and its result is gone",
  },
  OUT_OF_ORDER: {
    grpc: 10,
    http: 409,
    means: "a write has overtaken an earlier one of its client on the same key",
  },
  MALFORMED: {
    grpc: 3,
    http: 400,
    means: "the request is invalid, or the node can't decode it",
  },
  CANCELLED: {
    grpc: 1,
    http: 499,
    means: "the client was closed, or the call was canceled",
  },
  DEADLINE_EXCEEDED: {
    grpc: 4,
    http: 504,
    means: "the operation took longer than its timeout",
  },
  OUTCOME_UNKNOWN: {
    grpc: 2,
    http: 504,
    means:
      "a write may or may not have been applied, or may still be applied later",
  },
  NO_LEADER: { grpc: 14, http: 503, means: "the node can't reach a leader" },
  NOT_LEADER: {
    grpc: 14,
    http: 503,
    means: "the node isn't the leader, or has just lost the leadership",
  },
  SHUTTING_DOWN: { grpc: 14, http: 503, means: "the node is stopping" },
  UNREACHABLE: {
    grpc: 14,
    http: 503,
    means: "no node responds, or the requested node doesn't",
  },
  OVERLOADED: {
    grpc: 8,
    http: 429,
    means:
      "too many operations are in flight, or there are too many leases or watches",
  },
  DISK_FULL: {
    grpc: 8,
    http: 507,
    means: "the disk of the leader or the disks of most nodes are nearly full",
  },
  USER_NAME_EMPTY: { grpc: 3, http: 400, means: "the user name is empty" },
  USER_EXISTS: {
    grpc: 9,
    http: 409,
    means: "a user with this name already exists",
  },
  USER_NOT_FOUND: { grpc: 9, http: 404, means: "no user has this name" },
  USER_LIMIT: {
    grpc: 8,
    http: 429,
    means: "there are too many users or roles, or one of them is too large",
  },
  ROLE_NAME_EMPTY: { grpc: 3, http: 400, means: "the role name is empty" },
  ROLE_EXISTS: {
    grpc: 9,
    http: 409,
    means: "a role with this name already exists",
  },
  ROLE_NOT_FOUND: { grpc: 9, http: 404, means: "no role has this name" },
  ROLE_NOT_GRANTED: {
    grpc: 9,
    http: 409,
    means: "the user doesn't have this role",
  },
  PERMISSION_NOT_GRANTED: {
    grpc: 9,
    http: 409,
    means: "the role has no permission for exactly this range",
  },
  ROOT_USER_MISSING: {
    grpc: 9,
    http: 409,
    means:
      "authentication can't be enabled without a user named `root` who can log in",
  },
  ROOT_ROLE_MISSING: {
    grpc: 9,
    http: 409,
    means:
      "authentication can't be enabled unless the user `root` has the role `root`",
  },
  ROOT_REQUIRED: {
    grpc: 9,
    http: 409,
    means:
      "the user or the role `root` can't be removed while authentication is enabled",
  },
  AUTH_DISABLED: {
    grpc: 9,
    http: 409,
    means: "a client wants to log in, but authentication isn't enabled",
  },
  AUTH_REQUIRED: {
    grpc: 16,
    http: 401,
    means: "authentication is enabled, and the client hasn't logged in",
  },
  AUTH_FAILED: {
    grpc: 16,
    http: 401,
    means: "the user doesn't exist, or the password is wrong",
  },
  AUTH_TOKEN_INVALID: {
    grpc: 16,
    http: 401,
    means:
      "the login has expired, or the user was deleted or has a new password",
  },
  PERMISSION_DENIED: {
    grpc: 7,
    http: 403,
    means: "no role of the user has the permission that the operation needs",
  },
  DATABASE_INVALID: {
    grpc: 3,
    http: 400,
    means:
      "a database can't have this name, number of shards or quota, or is `default` and can't be deleted",
  },
  DATABASE_EXISTS: {
    grpc: 6,
    http: 409,
    means: "a database with this name already exists",
  },
  DATABASE_NOT_FOUND: {
    grpc: 5,
    http: 404,
    means: "no database has this name",
  },
  DATABASE_LIMIT: {
    grpc: 8,
    http: 429,
    means: "there are too many databases or shards",
  },
  DATABASE_RESTORING: {
    grpc: 14,
    http: 503,
    means: "a restore of the database is running, or was interrupted",
  },
  RESTORE_REFUSED: {
    grpc: 9,
    http: 409,
    means: "a restore would overwrite data, or another one has taken over",
  },
  QUOTA_EXCEEDED: {
    grpc: 8,
    http: 429,
    means:
      "the database has reached its quota of bytes, keys or requests per second, or the node its memory for keys",
  },
  CONFIG_INVALID: {
    grpc: 9,
    http: 500,
    means:
      "the configuration is invalid, or an address or a file in it can't be used",
  },
  IDENTITY_MISMATCH: {
    grpc: 9,
    http: 409,
    means:
      "a data directory or a peer belongs to another node or cluster, or a restore has replaced a client's cluster",
  },
  WRONG_CLUSTER: {
    grpc: 9,
    http: 421,
    means: "the node is in another cluster than the client",
  },
  MEMBERSHIP_REFUSED: {
    grpc: 9,
    http: 409,
    means: "the membership change isn't possible, or not at the moment",
  },
  DATA_CORRUPT: {
    grpc: 15,
    http: 500,
    means: "one of the node's files is damaged, or older than before",
  },
  DISK_FAILED: {
    grpc: 14,
    http: 503,
    means: "the node's disk reports an I/O error",
  },
  FORMAT_UNSUPPORTED: {
    grpc: 9,
    http: 500,
    means:
      "a file of the node has a format that this version of dkv can't read",
  },
  UPGRADE_REQUIRED: {
    grpc: 9,
    http: 409,
    means: "the request needs a newer cluster version, or newer nodes",
  },
  RUNTIME_UNSUPPORTED: {
    grpc: 9,
    http: 500,
    means: "the SQLite in this version of Deno has a bug that can damage data",
  },
  BACKUP_INVALID: {
    grpc: 3,
    http: 400,
    means: "a file is not a backup, or is truncated or damaged",
  },
  BACKUP_INCOMPLETE: {
    grpc: 9,
    http: 503,
    means:
      "a database or shard could not be saved, or the backup lacks the requested time or revision",
  },
  INTERNAL: {
    grpc: 13,
    http: 500,
    means: "dkv has a bug, or the client can't decode a response",
  },
} as const satisfies Record<
  ErrorCode,
  { grpc: number; http: number; means: string }
>;
