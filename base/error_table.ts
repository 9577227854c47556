/**
 * The one definition of each error code. Code that treats several errors alike asks for their
 * class, so that a new error code can't be missing from a list. `docs/reference/errors.md` is
 * generated from this file, with its comments.
 *
 * @module
 */

/** The kinds of errors. Each error code has one class. */
export type ErrorClass =
  /** The request itself is wrong, so every node refuses every copy of it. */
  | "invalid"
  /** The request exceeds a limit of size, which may be a setting of the node. */
  | "tooLarge"
  /** The request or file doesn't suit the version or the configuration. */
  | "unsupported"
  /** The present state of the data, the cluster or the client doesn't allow the request. */
  | "precondition"
  /** The caller lacks a login or a permission. */
  | "denied"
  /** A quota or a disk has no room. */
  | "full"
  /** The node may accept the request a little later. The client retries. */
  | "busy"
  /** The node can't serve the client now. The client retries at another node. */
  | "unavailable"
  /** The time of the call has run out. */
  | "timeout"
  /** The disk or a file of the node is faulty. */
  | "damaged"
  /** The request may have had an effect. */
  | "unknown";

/** What {@linkcode ERROR_TABLE} says about one error code. */
export interface ErrorDefinition {
  /** Decides whether the client retries, and what the error proves about a write. */
  readonly class: ErrorClass;
  /** The gRPC status: https://grpc.io/docs/guides/status-codes/ */
  readonly grpc: number;
  /** The HTTP status. */
  readonly http: number;
  /**
   * Advice for the user, as a phrase after a colon. It must fit all errors with this code that have
   * no advice of their own.
   */
  readonly advice: string;
}

/** Every error code, with its class, its statuses and its advice. */
export const ERROR_TABLE = {
  /** The key is empty. */
  KEY_EMPTY: {
    class: "invalid",
    grpc: 3,
    http: 400,
    advice: "pass a non-empty key",
  },
  /** The operation needs a key that exists, like etcd's `ignore_value`. */
  KEY_NOT_FOUND: {
    class: "precondition",
    grpc: 5,
    http: 404,
    advice: "put the key first",
  },
  /** A key, or a bound of a range, is too long. */
  KEY_TOO_LARGE: {
    class: "tooLarge",
    grpc: 3,
    http: 400,
    advice: "use shorter keys: the message shows the limit",
  },
  /** A value is too large, or would be after an `append`. */
  VALUE_TOO_LARGE: {
    class: "tooLarge",
    grpc: 3,
    http: 413,
    advice:
      "use a smaller value: keep its parts in several keys, or a reference to it",
  },
  /**
   * The stored value isn't a number, the result doesn't fit in 64 bits, or a collection or queue
   * refuses a value.
   */
  VALUE_INVALID: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "correct the stored value, or the operand",
  },
  /** A request or its response is too large. */
  REQUEST_TOO_LARGE: {
    class: "tooLarge",
    grpc: 3,
    http: 413,
    advice: "split the request into several smaller ones",
  },
  /** A range ends before its start. In a gRPC request for keys, equal bounds are refused, too. */
  RANGE_INVERTED: {
    class: "invalid",
    grpc: 3,
    http: 400,
    advice: "swap the bounds, or leave one out",
  },
  /** A revision is not an integer from 1 to 2^53 - 1, or a revert would go forward. */
  REVISION_INVALID: {
    class: "invalid",
    grpc: 3,
    http: 400,
    advice: "pass revisions that the store returned, the earlier one first",
  },
  /** The store has not reached this revision yet. */
  REVISION_FUTURE: {
    class: "precondition",
    grpc: 11,
    http: 400,
    advice: "pass a revision that this cluster returned, or a time in the past",
  },
  /** The clocks have jumped, so a time may mean several revisions. */
  TIME_AMBIGUOUS: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "pass one of the revisions that the message names",
  },
  /** The history at this revision has been deleted. */
  REVISION_COMPACTED: {
    class: "precondition",
    grpc: 11,
    http: 410,
    advice:
      "use a later revision or time; after a watch, read all keys again, as `withCurrent` does",
  },
  /**
   * The lease expired or was revoked, which deleted its keys; a lock or leadership that used it is
   * lost.
   */
  LEASE_NOT_FOUND: {
    class: "precondition",
    grpc: 5,
    http: 404,
    advice: "stop the work that depends on it, then create a new lease",
  },
  /** The listener has lost the message, or it was cancelled, so its transaction changed nothing. */
  MESSAGE_NOT_HELD: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "nothing: another delivery has the message, or it was cancelled",
  },
  /**
   * The result isn't available: the message doesn't exist, was cancelled, is no longer kept, or was
   * completed without a result.
   */
  MESSAGE_NOT_KEPT: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice:
      "complete the job with a result, or set the queue's `keep` long and large enough",
  },
  /** The message whose result you wait for is a dead letter; `cause` is its last error. */
  MESSAGE_FAILED: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "remove the cause, then retry the dead letter",
  },
  /** A lease with this id already exists. */
  LEASE_EXISTS: {
    class: "precondition",
    grpc: 6,
    http: 409,
    advice: "pass another id, or none",
  },
  /** The id or the TTL of a lease is out of range. */
  LEASE_INVALID: {
    class: "invalid",
    grpc: 3,
    http: 400,
    advice: "use a value in the range that the message shows",
  },
  /** A transaction has too many comparisons or operations. */
  TOO_MANY_OPERATIONS: {
    class: "tooLarge",
    grpc: 3,
    http: 400,
    advice:
      "split it, or make separate calls if the operations don't depend on each other",
  },
  /** A transaction changes the same key twice. */
  DUPLICATE_KEY: {
    class: "invalid",
    grpc: 3,
    http: 400,
    advice:
      "combine both changes into one, or use `kv.transaction`, which can change a key several times",
  },
  /** Another record has the same value in a unique index. */
  UNIQUE_VIOLATION: {
    class: "precondition",
    grpc: 6,
    http: 409,
    advice: "choose another value, or change the other record first",
  },
  /** A key of an undo has changed or can't go back, or a revert has no end. */
  UNDO_REFUSED: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice:
      "make the change by hand, or first undo the later changes of that key",
  },
  /** The tenant was erased. dkv refuses new keys and jobs until the name is reopened. */
  TENANT_ERASED: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "use another name, or reopen the tenant with `tenants.reopen`",
  },
  /** The index doesn't exist, or didn't at the revision of the read. */
  INDEX_NOT_FOUND: {
    class: "precondition",
    grpc: 5,
    http: 404,
    advice: "correct the name and the fields, or create the index first",
  },
  /** The index that a write requires isn't ready, or wasn't built yet at the revision of a read. */
  INDEX_NOT_READY: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice:
      "wait until `dkv index list` shows the index as ready, and read a current revision",
  },
  /** A default, an upgrade or a newer release gives a record other values than the index has. */
  INDEX_STALE: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice:
      "call the collection's `migrate()`, which stores the defaults and the upgrades",
  },
  /** An index that a write requires has records that the client hasn't checked yet. */
  INDEX_UNCHECKED: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice:
      "check the doubtful records of the index, and repeat the write; a collection does that by itself",
  },
  /** The definition or the query of an index is invalid. */
  INDEX_INVALID: {
    class: "invalid",
    grpc: 3,
    http: 400,
    advice: "correct the definition or the query, as the message says",
  },
  /** The database, or one key, would have too many indexes. */
  INDEX_LIMIT: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "drop indexes that you don't need: the message shows the limit",
  },
  /** An indexed field is an object, or is too large, or two fields of an index are arrays. */
  INDEX_VALUE_INVALID: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "change the field that the message names, or drop the index",
  },
  /** A record has failed in `migrate`. The records before it are migrated. */
  MIGRATION_STOPPED: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice:
      "repair the record or the function, or skip the record with onError; then continue with the cursor",
  },
  /**
   * The keys of a sharded database that an operation uses together have different shard keys, or a
   * tenant's transaction reaches outside of the tenant.
   */
  CROSS_SHARD: {
    class: "invalid",
    grpc: 3,
    http: 400,
    advice: "use keys with the same first part, or one operation for each",
  },
  /**
   * The shard that the call names doesn't own the key, or has been split; the call had no effect.
   */
  WRONG_SHARD: {
    class: "invalid",
    grpc: 9,
    http: 421,
    advice:
      "send the call to the shard that the message names, as the client library does",
  },
  /** The sequence number of a write was used before, and its result is gone. */
  SEQUENCE_STALE: {
    class: "unknown",
    grpc: 9,
    http: 409,
    advice:
      "check whether the write was applied, and use a new number for each write",
  },
  /** The store has forgotten writes, and this attempt may be a copy of one of them. */
  SESSION_EXPIRED: {
    class: "busy",
    grpc: 9,
    http: 409,
    advice:
      "send it again with a newer `since` if no earlier attempt can have been applied, as the client library does",
  },
  /** A write has overtaken an earlier one of its client, or was overtaken. */
  OUT_OF_ORDER: {
    class: "busy",
    grpc: 10,
    http: 409,
    advice: "send it again after the earlier write, as the client library does",
  },
  /** The request is invalid, or the node can't decode it. */
  MALFORMED: {
    class: "unsupported",
    grpc: 3,
    http: 400,
    advice: "correct the argument that the message names",
  },
  /** The client was closed, or the call was canceled. */
  CANCELLED: {
    class: "precondition",
    grpc: 1,
    http: 499,
    advice: "repeat the call, unless you have cancelled it yourself",
  },
  /** The operation took longer than its timeout. */
  DEADLINE_EXCEEDED: {
    class: "timeout",
    grpc: 4,
    http: 504,
    advice: "retry with a longer timeout, or with fewer operations at a time",
  },
  /** A write may or may not have been applied, or may still be applied later. */
  OUTCOME_UNKNOWN: {
    class: "unknown",
    grpc: 2,
    http: 504,
    advice:
      "retry it if applying it twice does no harm, or with a check that fails if it was applied",
  },
  /** The node can't reach a leader. */
  NO_LEADER: {
    class: "unavailable",
    grpc: 14,
    http: 503,
    advice: "retry; if the error persists, start the nodes that are down",
  },
  /** The node isn't the leader, or has just lost the leadership. */
  NOT_LEADER: {
    class: "unavailable",
    grpc: 14,
    http: 503,
    advice: "retry: the client finds the new leader",
  },
  /** The node is stopping. */
  SHUTTING_DOWN: {
    class: "unavailable",
    grpc: 14,
    http: 503,
    advice: "retry: the client switches to another node",
  },
  /** No node responds, or the requested node doesn't. */
  UNREACHABLE: {
    class: "unavailable",
    grpc: 14,
    http: 503,
    advice:
      "check the addresses, and that the nodes are running; `dkv cluster` starts a local cluster",
  },
  /** Too many operations are in flight, or there are too many leases or watches. */
  OVERLOADED: {
    class: "busy",
    grpc: 8,
    http: 429,
    advice: "wait until some have finished, then retry with fewer at a time",
  },
  /** The disk of the leader or the disks of most nodes are nearly full. */
  DISK_FULL: {
    class: "full",
    grpc: 8,
    http: 507,
    advice:
      "free up space; `dkv database` shows the size of old versions, and `dkv reclaim` drops them",
  },
  /** The user name is empty. */
  USER_NAME_EMPTY: {
    class: "invalid",
    grpc: 3,
    http: 400,
    advice: "pass a non-empty name",
  },
  /** A user with this name already exists. */
  USER_EXISTS: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "choose another name, or change the existing user",
  },
  /** No user has this name. */
  USER_NOT_FOUND: {
    class: "precondition",
    grpc: 9,
    http: 404,
    advice: "correct the name, or add the user first",
  },
  /** There are too many users or roles, or one of them is too large. */
  USER_LIMIT: {
    class: "precondition",
    grpc: 8,
    http: 429,
    advice:
      "remove users or roles that you don't need: the message shows the limit",
  },
  /** The role name is empty. */
  ROLE_NAME_EMPTY: {
    class: "invalid",
    grpc: 3,
    http: 400,
    advice: "pass a non-empty name",
  },
  /** A role with this name already exists. */
  ROLE_EXISTS: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "choose another name, or change the existing role",
  },
  /** No role has this name. */
  ROLE_NOT_FOUND: {
    class: "precondition",
    grpc: 9,
    http: 404,
    advice: "correct the name, or add the role first",
  },
  /** The user doesn't have this role. */
  ROLE_NOT_GRANTED: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "correct the name; there is nothing to revoke",
  },
  /** The role has no permission for exactly this range. */
  PERMISSION_NOT_GRANTED: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "revoke the same range that was granted",
  },
  /** Authentication can't be enabled without a user named `root` who can log in. */
  ROOT_USER_MISSING: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "run `dkv user add root`",
  },
  /** Authentication can't be enabled unless the user `root` has the role `root`. */
  ROOT_ROLE_MISSING: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "run `dkv user grant root root`",
  },
  /** The user or the role `root` can't be removed while authentication is enabled. */
  ROOT_REQUIRED: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "disable authentication first",
  },
  /** A client wants to log in, but authentication isn't enabled. */
  AUTH_DISABLED: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "run `dkv auth enable`, or connect without a user",
  },
  /** Authentication is enabled, and the client hasn't logged in. */
  AUTH_REQUIRED: {
    class: "denied",
    grpc: 16,
    http: 401,
    advice: "pass `user` and `password`, or `tls` with a client certificate",
  },
  /** The user doesn't exist, or the password is wrong. */
  AUTH_FAILED: {
    class: "denied",
    grpc: 16,
    http: 401,
    advice: "check the name and the password of the user",
  },
  /** The login has expired, or the user was deleted or has a new password. */
  AUTH_TOKEN_INVALID: {
    class: "denied",
    grpc: 16,
    http: 401,
    advice: "log in again; the client library does it by itself",
  },
  /** No role of the user has the permission that the operation needs. */
  PERMISSION_DENIED: {
    class: "denied",
    grpc: 7,
    http: 403,
    advice:
      "ask an administrator to grant the permission to a role of the user",
  },
  /**
   * A database can't have this name, number of shards or quota, or is `default` and can't be
   * deleted.
   */
  DATABASE_INVALID: {
    class: "unsupported",
    grpc: 3,
    http: 400,
    advice: "correct what the message names",
  },
  /** A database with this name already exists. */
  DATABASE_EXISTS: {
    class: "precondition",
    grpc: 6,
    http: 409,
    advice: "choose another name, or use the existing database",
  },
  /** No database has this name. */
  DATABASE_NOT_FOUND: {
    class: "precondition",
    grpc: 5,
    http: 404,
    advice: "correct the name, or create the database first",
  },
  /** The database was created again or restored after the client had connected. */
  DATABASE_REPLACED: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "connect again, and start the work over in the new database",
  },
  /** There are too many databases or shards. */
  DATABASE_LIMIT: {
    class: "precondition",
    grpc: 8,
    http: 429,
    advice: "delete databases that you don't need: the message shows the limit",
  },
  /** A restore of the database is running, or was interrupted. */
  DATABASE_RESTORING: {
    class: "busy",
    grpc: 14,
    http: 503,
    advice: "wait for `dkv restore`, or run it again",
  },
  /** A restore would overwrite data, or another one has taken over. */
  RESTORE_REFUSED: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "restore into a new cluster, or with `--as`",
  },
  /**
   * The database has reached its quota of bytes, keys or requests per second, or the node a
   * limit of its memory.
   */
  QUOTA_EXCEEDED: {
    class: "full",
    grpc: 8,
    http: 429,
    advice:
      "delete keys, messages or old versions, send fewer requests, or raise the limit that the message names; for a quota: dkv database quota",
  },
  /** The configuration is invalid, or an address or a file in it can't be used. */
  CONFIG_INVALID: {
    class: "unsupported",
    grpc: 9,
    http: 500,
    advice: "correct the setting or the option, as the message says",
  },
  /**
   * A data directory or a peer belongs to another node or cluster, or a restore has replaced a
   * client's cluster.
   */
  IDENTITY_MISMATCH: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice:
      "use the data directory of this node, or a new one if that was lost; keep this directory. A client must connect again",
  },
  /** The node is in another cluster than the client. */
  WRONG_CLUSTER: {
    class: "unavailable",
    grpc: 9,
    http: 421,
    advice:
      "restart the program if the data directory was wiped; otherwise check the addresses with dkv status, which names each cluster",
  },
  /** The membership change isn't possible, or not at the moment. */
  MEMBERSHIP_REFUSED: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice:
      "wait for the previous change to finish, or do what the message says",
  },
  /** One of the node's files is damaged, or older than before. */
  DATA_CORRUPT: {
    class: "damaged",
    grpc: 15,
    http: 500,
    advice:
      "if a majority of the nodes keeps its data, move this node's data directory away, and start it again",
  },
  /** The node's disk reports an I/O error. */
  DISK_FAILED: {
    class: "damaged",
    grpc: 14,
    http: 503,
    advice: "check the disk and the kernel's log, and start the node again",
  },
  /** A file of the node has a format that this version of dkv can't read. */
  FORMAT_UNSUPPORTED: {
    class: "unsupported",
    grpc: 9,
    http: 500,
    advice: "start the node with the version of dkv that wrote its data",
  },
  /** The request needs a newer cluster version, or newer nodes. */
  UPGRADE_REQUIRED: {
    class: "precondition",
    grpc: 9,
    http: 409,
    advice: "upgrade all nodes, then run `dkv upgrade finalize`",
  },
  /** The SQLite in this version of Deno has a bug that can damage data. */
  RUNTIME_UNSUPPORTED: {
    class: "unsupported",
    grpc: 9,
    http: 500,
    advice: "use the version that the message names",
  },
  /** A file is not a backup, or is truncated or damaged. */
  BACKUP_INVALID: {
    class: "invalid",
    grpc: 3,
    http: 400,
    advice: "use another backup",
  },
  /** A database or shard could not be saved, or the backup lacks the requested time or revision. */
  BACKUP_INCOMPLETE: {
    class: "precondition",
    grpc: 9,
    http: 503,
    advice: "start the missing nodes, or choose another time",
  },
  /** dkv has a bug, or the client can't decode a response. */
  INTERNAL: {
    class: "unknown",
    grpc: 13,
    http: 500,
    advice: "report the message, and check whether the write was applied",
  },
} as const satisfies Record<string, ErrorDefinition>;
