/**
 * The limits of everything that clients or peers could make grow without bound. They are the same
 * in every cluster, but a node with little memory takes a share of some (`resources.ts`).
 * `config.ts` has the settings that a cluster can choose. The tables of
 * `docs/limits.md` are generated from this file, with its comments.
 *
 * @module
 */

export const KIB = 1024;
export const MIB = 1024 * KIB;
const HOUR_MS = 3_600_000;

/** The highest value of the setting `requestBytesMax`, and so the largest command. */
const COMMAND_BYTES = 8 * MIB;
/** Commands in one log entry. */
const BATCH_BYTES = 1 * MIB;
/** The largest log entry has a batch and the largest command. The rest is for the encoding. */
const FRAME_BYTES = COMMAND_BYTES + BATCH_BYTES + 3 * MIB;

/** Sizes are in bytes and times in milliseconds, as the names say. */
export const LIMITS = {
  // -------------------------------- Sizes and counts that are refused

  /** A value after an `append`. */
  valueBytesMax: 1536 * KIB,
  /** Comparisons, `then` or `else` operations. The setting of this name can raise it. */
  transactionOperationsMax: 128,
  /** All operations of nested transactions, or three times the setting above. */
  nestedOperationsMax: 12_500,
  /**
   * Keys in all ranges that a transaction with writes compares. Later writes of the database wait
   * for it.
   */
  comparedKeysMax: 20_000_000,
  /** Keys whose values such a transaction compares. The values are read from disk. */
  comparedValuesMax: 200_000,
  /** The size of the values that such a transaction compares. */
  comparedValueBytesMax: 512 * MIB,
  /** Entries that a transaction or delete of dkv's own API returns. `List` has no limit. */
  responseBytesMax: 8 * MIB,
  /**
   * Expired keys that a serializable count, browse or range of etcd skips while no leader deletes
   * them.
   */
  expiredKeysSkippedMax: 20_000,
  /** The id that a client sends so that its retried writes are recognized. */
  clientIdBytesMax: 32,
  /** The TTL of a lease. A shorter one could expire during an election. */
  leaseTtlMsMin: 1000,
  /** The TTL of a lease: 285 years, as in etcd. */
  leaseTtlMsMax: 9_000_000_000_000,
  /** Leases of a database or shard, not counting the leases of keys with a TTL. */
  leasesMax: 1_000_000,
  /** The name of a queue, with its prefix. */
  queueBytesMax: 4 * KIB,
  /** The value of a message in a queue. */
  messageBytesMax: 1 * MIB,
  /** The id of a message, its order key, and the name of its holder. */
  messageIdBytesMax: 255,
  /** The priority of a message, above or below 0. */
  messagePriorityMax: 1_000_000,
  /** The retries of a message. */
  messageRetriesMax: 100,
  /** The error of a failed message, and its causes. */
  messageErrorsMax: 16,
  /** The names, texts and stacks of these errors. dkv's client shortens them. */
  messageErrorCharactersMax: 32_768,
  /** What a message of Deno KV writes to all its `keysIfUndelivered`. */
  undeliveredBytesMax: 8 * MIB,
  /** The messages that one listener holds. */
  listenerConcurrencyMax: 10_000,
  /** The name of a schedule. With a time, it is the id of a message. */
  scheduleNameBytesMax: 200,
  /** The interval of a schedule. */
  scheduleEveryMsMin: 100,
  /**
   * The messages of a schedule with `pileUp`. Above it, occurrences are skipped as without
   * `pileUp`.
   */
  pileBytesMax: 64 * MIB,
  /** A cron expression with its time zone. */
  cronCharactersMax: 1000,
  /** Users, and roles. */
  usersMax: 100_000,
  /** The name of a user or a role. */
  userNameBytesMax: 4 * KIB,
  /** A user with the names of its roles, or a role with its permissions. */
  userBytesMax: 1 * MIB,
  /** Databases, including `default`. */
  databasesMax: 1000,
  /** The shards of one database. */
  shardsMax: 1024,
  /** The groups of all databases: one per shard. */
  groupsMax: 10_000,
  /** The replicas of one group. */
  replicasMax: 5,
  /** Nodes that are losing their replicas. */
  drainingNodesMax: 1000,
  /** The headers of one call. */
  headerBytesMax: 64 * KIB,
  /**
   * Elements of one list in a request. Also the fields that a node reads of a refused pipeline
   * message, to find the ids of its operations.
   */
  messageFieldsMax: 65_536,
  /**
   * Elements of all lists of a request. Well above `nestedOperationsMax`, whose error says more.
   */
  requestElementsMax: 48_000,
  /** Fields of a request, with nested ones. */
  requestFieldsMax: 250_000,
  /** A request to the reflection service. */
  reflectionRequestBytesMax: 4 * KIB,
  /** Backups that a node serves at the same time. */
  backupsMax: 64,
  /** The body of a frame in a backup. */
  backupFrameBytesMax: 16 * MIB,
  /** An encoded command. */
  commandBytesMax: COMMAND_BYTES,
  /** A step of a restore: the largest put of any cluster, with its revisions. */
  restoreBytesMax: COMMAND_BYTES + KIB,
  /** The body of an HTTP request. */
  httpBodyBytesMax: 8 * MIB,
  /** An encoded Deno KV key, without the prefix that dkv adds. */
  denoKvKeyBytesMax: 2048,
  /** Nodes of one cluster. */
  nodesMax: 64,
  /** The voters of one group. More would only make writes slower. */
  votersMax: 7,
  /** The name of a cluster or a database, or the id of a node. */
  nameCharactersMax: 64,
  /** The configuration file. */
  configBytesMax: 64 * KIB,
  /** Elements of `allowedPeers` in the configuration file. */
  allowedPeersMax: 100,
  /** Elements of `httpHosts`, and of `httpOrigins`, in the configuration file. */
  httpHostsMax: 100,

  // -------------------------------- Load that is refused

  /** With this many sessions, a new client replaces the one that has been idle for longest. */
  sessionsMax: 10_000,
  /** Results kept in one session. */
  sessionResultsMax: 4096,
  /** Results kept in all sessions of a database or shard. */
  sessionBytesMax: 64 * MIB,
  /** Passwords waiting to be hashed on one node. */
  passwordsMax: 20_000,
  /** Logins waiting on one node: about 2 KiB each. Logins from one address may take half of it. */
  loginBytesMax: 64 * MIB,
  /** Access tokens that a node doesn't know, while it asks the leader for new users. */
  unknownTokensMax: 100,
  /** Watches of one database on one node. Each 512 bytes of its keys count as another watch. */
  watchersMax: 250_000,
  /** Connections of clients and other nodes. */
  connectionsMax: 50_000,
  /** Incomplete TLS handshakes on one port. A further one aborts the oldest. */
  handshakesMax: 2048,
  /** Connections from one IP address. */
  connectionsPerAddressMax: 25_000,
  /** Requests of the open calls of one connection. A call takes at least 2 KiB. */
  connectionRequestBytesMax: 64 * MIB,
  /**
   * Requests of all open calls of a node. Above it, the node closes the connection that has the
   * most.
   */
  requestBytesMax: 128 * MIB,
  /**
   * Streams and waits for locks on a node whose first 4 KiB don't count as requests. One connection
   * may have a quarter of them.
   */
  longLivedCallsMax: 250_000,
  /** Compressed requests of all clients of a node, after decompression. */
  inflatedBytesPerSecond: 128 * MIB,
  /** A larger message on a connection without a valid login is refused without decoding it. */
  unauthenticatedMessageBytesMax: 16 * KIB,
  /**
   * The node closes such a connection above this backlog, which exceeds the HTTP/2 window and a
   * body.
   */
  unauthenticatedInputBytesMax: 9 * MIB,
  /** Unread responses on all such connections. They don't count for `unsentBytesMax`. */
  unauthenticatedUnsentBytesMax: 8 * MIB,
  /** Operations in flight on one `Pipeline` stream. */
  pipelineInFlightMax: 4096,
  /** The size of the operations in flight on one `Pipeline` stream. */
  pipelineInFlightBytesMax: 16 * MIB,
  /** Pending writes to one database on one node. */
  pendingProposalsMax: 20_000,
  /** The size of the pending writes to one database on one node. */
  pendingProposalBytesMax: 64 * MIB,
  /** Reads of one database on one node that wait for their read index. */
  pendingReadsMax: 20_000,

  // -------------------------------- Load that waits

  /** Calls on one connection, besides watches, other streams and waits for locks. */
  concurrentStreamsMax: 1024,
  /** Unread responses of a node. Ranges wait above half of it, large responses earlier. */
  unsentBytesMax: 64 * MIB,
  /** A connection may leave this much unread before its next reads wait. */
  connectionUnsentBytesMax: 8 * MIB,
  /** Large responses that a node sends at a time. One connection may have a quarter of them. */
  largeResponsesMax: 128,
  /** Requests that a stream handles while its client reads no responses. */
  unreadRequestsMax: 100,
  /** Lease renewals and requests for watches that one stream handles at a time. */
  streamInFlightMax: 1024,
  /** The HTTP/2 window of a client's connection, and of each call on it. */
  receiveWindowBytes: 4 * MIB,
  /** The HTTP/2 window of a new call. A larger request waits for `uploadBytesMax`. */
  initialWindowBytes: 32 * KIB,
  /**
   * The window of a new call on a connection with recent large requests, of which none had to wait.
   */
  wideWindowBytes: 2 * MIB,
  /** Connections with that window. Each may send `receiveWindowBytes` beyond `uploadBytesMax`. */
  wideConnectionsMax: 16,
  /** Large requests that a node receives and handles at a time. */
  uploadBytesMax: 32 * MIB,
  /** Large requests that a node receives and handles at a time on one connection. */
  connectionUploadBytesMax: 8 * MIB,
  /** Entries in a page of `List`. */
  listPageEntries: 1000,
  /** Keys and values in a page of `List`. A larger entry gets its own page. */
  listPageBytes: 512 * KIB,
  /** How much a watch that is behind reads from disk at a time. */
  watchSliceBytes: 256 * KIB,

  // -------------------------------- Times

  /** How long a response that its client reads slowly keeps compacted history on disk. */
  pinnedHistoryMsMax: 10 * 60_000,
  /**
   * A session isn't replaced earlier than this after its client's last write, which the client may
   * still retry.
   */
  sessionIdleMsMin: 60_000,
  /** Inactive sessions are removed after this time. */
  sessionTtlMs: 1 * HOUR_MS,
  /** How long a login stays valid without being used. Clients then log in again. */
  tokenMs: 3_600_000,
  /**
   * A node that has lost the leader of `default` serves users of other databases for this long.
   * Changes of their permissions may need as long there.
   */
  permissionAgeMsMax: 10_000,

  // -------------------------------- Replication and disk

  /** No command is added to a log entry that has reached this size. */
  batchBytesMax: BATCH_BYTES,
  /** Uncommitted entries in the leader's log. Doesn't apply to empty and configuration entries. */
  uncommittedBytesMax: 64 * MIB,
  /** Entries in one append message. A larger entry gets its own message. */
  appendBytesMax: 1 * MIB,
  /** Unacknowledged append messages to one follower. */
  inflightMessagesMax: 256,
  /** The size of the unacknowledged append messages to one follower. */
  inflightBytesMax: 8 * MIB,
  /** Committed entries that a replica reads from its log at a time, to apply them. */
  applyBytesMax: 4 * MIB,
  /** The log on disk. A follower that needs older entries receives a snapshot. */
  logBytesMax: 256 * MIB,
  /** Applied entries that stay in the log for followers that were down. */
  catchUpBytesMax: 64 * MIB,
  /** Disk space allocated on startup, so that a node can still commit when the disk is full. */
  commitReserveBytes: 32 * MIB,
  /**
   * Disk space allocated on startup, so that a node can still write its journal when the disk is
   * full.
   */
  journalReserveBytes: 24 * MIB,
  /** Values that reads have needed, of all databases on a node. */
  valueCacheBytes: 24 * MIB,
  /** What SQLite caches of each shard or database besides `default`: a node can have hundreds. */
  groupCacheBytes: 2 * MIB,
  /**
   * Applied entries that each of these groups keeps in memory. An entry keeps alive the whole frame
   * in which it arrived.
   */
  groupRecentBytesMax: 256,
  /**
   * An append of such a group to one follower. When a node returns, all groups read its entries
   * from disk in the same Ready cycle, and send them over the same connection. With few groups on a
   * node, each gets its share of half of `appendBytesMax` instead.
   */
  groupAppendBytesMax: 16 * KIB,
  /** Unacknowledged appends of such a group to one follower. */
  groupInflightMessagesMax: 16,
  /**
   * The timeline of a replica, from which `dkv backup --follow` resumes. Lease renewals fill it
   * fastest.
   */
  timelineBytesMax: 64 * MIB,
  /** One frame between nodes. */
  peerFrameBytesMax: FRAME_BYTES,
  /** Unacknowledged frames to one peer. */
  peerUnackedBytesMax: FRAME_BYTES + 4 * MIB,
  /**
   * The HTTP/2 window for a peer. Its half exceeds what a peer has in flight, so it never delays a
   * catch-up.
   */
  peerWindowBytes: 32 * MIB,
  /** A piece of a snapshot. */
  snapshotChunkBytes: 256 * KIB,
} as const;

// ------------------------------------------------------------------ names
// The names of clusters, nodes and databases. They appear in file names and in URLs.

export const NAME_REGEXP = /^[a-z0-9][a-z0-9._-]*$/;

/** True if this is a valid name for a cluster, a node or a database. */
export function isName(text: string): boolean {
  return text.length <= LIMITS.nameCharactersMax && NAME_REGEXP.test(text);
}
