/**
 * Every public method of the client, with what the safety rules must do to it. A row names the
 * method's place under the rule of `tx`, valid arguments, and how the method selects keys.
 * `rules_integration_test.ts` checks the rows, and that no method lacks one.
 *
 * @module
 */

import { z } from "zod";
import { Admin } from "../../client/admin.ts";
import type { Client, Tx } from "../../client/client.ts";
import { History } from "../../client/history.ts";
import { LowLevel } from "../../client/low_level.ts";
import { Users } from "../../client/users.ts";
import { tenantsBeside } from "./tenants/other_client.ts";

export interface Row {
  /**
   * What a transaction's function may do. It fails after a `read`, which is answered, and after a
   * `write`, which is refused. It may make a `free` call. A `part` of a commit is sent with that
   * commit. A `setting` changes no keys, so the test never makes it with valid options.
   */
  readonly tx: "read" | "write" | "free" | "part" | "setting";
  /** The arguments before the options. */
  readonly args: readonly unknown[];
  /** The least options that are valid; absent if the method takes none. */
  readonly options?: object;
  /** What the options may have. With `first`, the first argument is a prefix. */
  readonly selects?: "keys" | "prefix" | "bounds" | "first";
  /** Makes the argument from the options, if it only contains them. */
  readonly wrap?: (options: unknown) => unknown;
}

/** The rows of a class, by the name of the method. A remark may follow the name. */
export interface Rows {
  /** The object with the methods. `tx` is only given for rows that are a `part`. */
  of(kv: Client, tx: Tx): unknown;
  readonly rows: Readonly<Record<string, Row>>;
}

const rowOf = (tx: Row["tx"]) => (...args: unknown[]): Row => ({
  tx,
  args,
  options: {},
});
const read = rowOf("read"), write = rowOf("write"), free = rowOf("free");
const part = rowOf("part"), setting = rowOf("setting");

/** For a method without options. */
const bare = ({ options: _, ...row }: Row): Row => row;
const having = (options: object, row: Row): Row => ({ ...row, options });
const selecting = (selects: Row["selects"] & string) => (row: Row): Row => ({
  ...row,
  selects,
});
const keys = selecting("keys"), prefix = selecting("prefix");
const bounds = selecting("bounds"), first = selecting("first");

const ANN = { owner: "ann" };
const Account = z.object({ owner: z.string() });
const INDEXES = { indexes: { owner: { unique: true } } } as const;
const BY_OWNER = { prefix: "account/", name: "owner", unique: true };
const ALL = { prefix: "ann/" };
const SINCE = { ...ALL, since: 1 };
const FILTER = { where: ANN };
/** Stands for the time of the call. */
export const NOW = Symbol("now");
const nothing = () => {};

export const accountsOf = (kv: Client) =>
  kv.collection("account/", Account, INDEXES);
const allAccountsOf = (kv: Client) =>
  tenantsBeside(kv).collection("account/", Account, INDEXES);

const READS_OF_RECORDS = (row: typeof read) => ({
  list: keys(row()),
  page: keys(row()),
  count: keys(row()),
  totals: keys(row()),
  "list with a filter": keys(having(FILTER, row())),
  "page with a filter": keys(having(FILTER, row())),
  "count with a filter": keys(having(FILTER, row())),
});

const QUERIES = (row: typeof read) => ({
  list: bounds(row()),
  page: bounds(row()),
  count: bounds(row()),
  totals: bounds(row()),
  "list with a filter": bounds(having(FILTER, row())),
});

const WRITES_OF_COMMIT = {
  put: part("k", "1"),
  increment: part("k"),
  delete: bare(part("k")),
  deleteRange: keys(having(ALL, part())),
  enqueue: part("mails", ""),
  cancel: bare(part("mails", "1")),
};

const QUEUE_SETTINGS = {
  listen: free(nothing),
  settings: read(),
  listeners: read(),
  status: read(),
  messages: read("dead"),
  configure: setting({ keep: null }),
  "configure, its settings": setting(),
  pause: setting(),
  resume: setting(),
  retryAll: write(),
  dropAll: write(),
};

/** By class. A remark may follow its name. */
export const TABLE: Readonly<Record<string, Rows>> = {
  KeyReader: {
    of: (kv) => kv,
    rows: {
      get: read("k"),
      getMany: read(["k", "l"]),
      ttl: read("k"),
      list: keys(read()),
      page: keys(read()),
      count: keys(read()),
      watch: keys(free()),
    },
  },
  KeyValue: {
    of: (kv) => kv,
    rows: {
      put: write("k", "1"),
      "put that keeps the TTL": having({ keepTtl: true }, write("k", "1")),
      putIfAbsent: write("k", "1"),
      putMany: write([["k", "1"]]),
      delete: write("k"),
      deleteMany: write(["k"]),
      deleteRange: keys(having(ALL, write())),
      "deleteRange, its options": write(ALL),
      transaction: write(nothing),
      outsideTransaction: bare(free(nothing)),
      update: write("k", () => "1"),
      increment: write("k"),
      min: write("k", 1),
      max: write("k", 1),
      append: write("k", "1"),
      rename: write("k", "l"),
      expire: write("k", 60_000),
      lease: having({ ttlMs: 60_000 }, free()),
    },
  },
  "KeyValue of a collection's raw": {
    of: (kv) => accountsOf(kv).raw,
    rows: { get: read("k"), put: write("k", "{}") },
  },
  "KeyValue of a tenant": {
    of: (kv) => kv.tenants.of("acme"),
    rows: { count: keys(read()), put: write("k", "") },
  },
  Keyspace: {
    of: (kv) => kv,
    rows: {
      prefix: first(free("ann/")),
      cache: first(free("ann/")),
      mirror: first(free("ann/")),
      collection: free("ann/", undefined),
      live: free(nothing),
      queue: free("mails", undefined),
      queues: read(),
      lock: free("report"),
      tryLock: free("report"),
    },
  },
  Client: { of: (kv) => kv, rows: { status: free(undefined) } },
  Tx: {
    of: (_, tx) => tx,
    rows: {
      ...WRITES_OF_COMMIT,
      get: bare(part("k")),
      getMany: bare(part(["k"])),
      expiryOf: bare(part("k")),
      list: keys(part()),
      count: keys(part()),
      putIfAbsent: part("k", "1"),
      deleteMany: bare(part(["k"])),
    },
  },
  Atomic: {
    of: (kv) => kv.atomic(),
    rows: {
      ...WRITES_OF_COMMIT,
      check: having({ version: 0 }, part("k")),
      guard: having({ key: "k", version: 0 }, part()),
      min: bare(part("k", 1)),
      max: bare(part("k", 1)),
      append: bare(part("k", "1")),
      rename: bare(part("k", "l")),
    },
  },
  "Atomic with a put": {
    of: (kv) => kv.atomic().put("k", "1"),
    rows: { commit: write() },
  },
  CollectionReader: {
    of: accountsOf,
    rows: { ...READS_OF_RECORDS(read), get: read("k"), getMany: read(["k"]) },
  },
  "CollectionReader in a transaction": {
    of: (kv, tx) => accountsOf(kv).in(tx),
    rows: { ...READS_OF_RECORDS(part), get: part("k"), getMany: part(["k"]) },
  },
  Collection: {
    of: accountsOf,
    rows: {
      ready: free(),
      put: write("k", ANN),
      putIfAbsent: write("k", ANN),
      putMany: write([["k", ANN]]),
      update: write("k", () => ANN),
      patch: write("k", ANN),
      migrate: write(undefined),
      delete: write("k"),
      deleteMany: write(["k"]),
      deleteRange: keys(having(ALL, write())),
      expire: write("k", 60_000),
      watch: keys(free()),
      mirror: free(),
    },
  },
  CollectionTx: {
    of: (kv, tx) => accountsOf(kv).in(tx),
    rows: {
      put: part("k", ANN),
      putIfAbsent: part("k", ANN),
      update: part("k", () => ANN),
      patch: part("k", ANN),
      delete: bare(part("k")),
      deleteMany: bare(part(["k"])),
      deleteRange: keys(having(ALL, part())),
    },
  },
  CollectionIndex: {
    of: (kv) => accountsOf(kv).by("owner"),
    rows: { ...QUERIES(read), delete: bounds(having({ range: {} }, write())) },
  },
  "CollectionIndex in a transaction": {
    of: (kv, tx) => accountsOf(kv).in(tx).by("owner"),
    rows: { ...QUERIES(part), delete: bounds(having({ range: {} }, part())) },
  },
  UniqueIndex: {
    of: (kv) => accountsOf(kv).by("owner"),
    rows: { get: read("ann"), getRecord: read("ann") },
  },
  Indexes: {
    of: (kv) => kv.indexes,
    rows: {
      create: prefix(having({ prefix: "ann/", name: "owner" }, free())),
      "create, its options": setting(BY_OWNER),
      drop: setting(BY_OWNER),
      list: prefix(free()),
    },
  },
  IndexQueries: {
    of: (kv) => new LowLevel(kv).indexes,
    rows: {
      query: bounds(read(BY_OWNER)),
      page: bounds(read(BY_OWNER)),
      count: bounds(read(BY_OWNER)),
      delete: bounds(having({ range: {} }, write(BY_OWNER))),
    },
  },
  LowLevel: {
    of: (kv) => new LowLevel(kv),
    rows: {
      transact: write({ else: [{ type: "put", key: "k", value: "" }] }),
      "transact of a list": keys({
        ...having({ ...ALL, type: "list" }, read()),
        wrap: (list) => ({ then: [list] }),
      }),
      "transact of a delete": keys({
        ...having({ ...ALL, type: "delete" }, write()),
        wrap: (remove) => ({ then: [remove] }),
      }),
      batch: read([{ type: "get", key: "k" }]),
      "batch of a delete": keys({
        ...having({ ...ALL, type: "delete" }, write()),
        wrap: (remove) => [remove],
      }),
      grant: having({ ttlMs: 60_000 }, free()),
      revoke: setting(1n),
      keepAlive: setting(1n),
      timeToLive: setting(1n),
    },
  },
  History: {
    of: (kv) => new History(kv),
    rows: {
      versions: free("k"),
      diff: keys(having(SINCE, free())),
      revisionAt: keys(having(ALL, free(NOW))),
      undo: keys(having({ ...ALL, revision: 2 }, write())),
      revert: keys(having({ ...SINCE, until: 1 }, write())),
      "revert of deletes": keys(
        having({ ...SINCE, deletedOnly: true }, write()),
      ),
      "revert as a dry run": keys(having({ ...SINCE, dryRun: true }, free())),
    },
  },
  Diff: {
    of: (kv) => new History(kv).diff(SINCE),
    rows: { list: free(), count: free(), revert: write() },
  },
  Queue: {
    of: (kv) => kv.queue("mails"),
    rows: {
      ...QUEUE_SETTINGS,
      get: read("1"),
      result: setting("1"),
      schedules: read(),
      enqueue: write(""),
      schedule: having({ everyMs: 1e12 }, write("daily", "")),
      runSchedule: write("daily"),
      unschedule: write("daily"),
      cancel: write("1"),
      promote: write("1"),
      retry: write("1"),
      drop: write("1"),
      cancelAll: write(),
      clear: write(),
    },
  },
  TenantQueues: {
    of: (kv) => kv.tenants.queue("bills"),
    rows: { ...QUEUE_SETTINGS, backlogs: read(), undeclare: setting() },
  },
  TenantCollections: {
    of: allAccountsOf,
    rows: { migrate: write(undefined), ready: free() },
  },
  AllTenants: {
    of: (kv) => allAccountsOf(kv).all(),
    rows: {
      count: keys(read()),
      list: keys(read()),
      totals: keys(read()),
      totalsByTenant: keys(read()),
    },
  },
  "AllTenants by an index": {
    of: (kv) => allAccountsOf(kv).all("owner"),
    rows: {
      count: bounds(read()),
      list: bounds(read()),
      totals: bounds(read()),
      totalsByTenant: bounds(read()),
    },
  },
  Tenants: {
    of: tenantsBeside,
    rows: {
      list: read(),
      erase: write("acme"),
      reopen: setting("acme"),
      collection: free("note/", undefined),
      queue: free("bills", undefined),
      queues: read(),
    },
  },
  Cache: { of: (kv) => kv.cache("ann/"), rows: { get: free("k") } },
  Watch: { of: (kv) => kv.watch(), rows: { started: free() } },
  Lease: { of: (kv) => kv.lease({ ttlMs: 60_000 }), rows: { revoke: free() } },
  Lock: { of: (kv) => kv.lock("report"), rows: { release: free() } },
  Election: {
    of: (kv) => kv.election("leader"),
    rows: { campaign: free(""), leader: free(), observe: free() },
  },
  Leadership: {
    of: (kv) => kv.election("leader").campaign(""),
    rows: { proclaim: free(""), resign: free() },
  },
  QueueListener: {
    of: (kv) => kv.queue("idle").listen(nothing),
    rows: { stop: free() },
  },
  Admin: {
    of: (kv) => new Admin(kv),
    rows: {
      clear: write(),
      browse: prefix(read()),
      locks: prefix(free()),
      compact: setting(1),
      compactAll: setting(),
    },
  },
  ClusterAdmin: {
    of: (kv) => new Admin(kv),
    rows: {
      transferLeadership: setting("node1"),
      addMember: setting("node9", "127.0.0.1:1"),
      replaceMember: setting("node9", "127.0.0.1:1"),
      removeMember: setting("node9"),
      finalizeUpgrade: setting(),
      activity: setting("node1"),
      startVerification: setting("node1"),
      top: setting(),
      backup: setting(),
    },
  },
  Databases: {
    of: (kv) => kv.databases,
    rows: {
      list: free(),
      create: setting("shop"),
      split: setting("shop"),
      setShardsMax: setting("shop", 2),
      setReplicas: setting("shop", 1),
      delete: setting("shop"),
      setQuota: setting("shop", {}),
      "setQuota, its quota": setting("shop"),
      placeLeaders: setting("shop", null),
      drain: setting("node9", true),
    },
  },
  Users: {
    of: (kv) => new Users(kv),
    rows: {
      add: setting("ann", "secret"),
      grantPermission: setting("clerks", "read", ALL),
      "grantPermission, its keys": keys(setting("clerks", "read")),
      revokePermission: setting("clerks", ALL),
      "revokePermission, its keys": bounds(setting("clerks")),
    },
  },
};

/** The public methods without a row, by reason and class. `*` stands for all methods. */
export const EXEMPT: Readonly<
  Record<string, Readonly<Record<string, string>>>
> = {
  "takes no options, and sends nothing by itself": {
    Cache: "close",
    Client: "close",
    Collection: "in",
    CollectionMirror: "get list",
    CollectionReader: "by",
    Entry: "text json toJSON toString",
    HandlerAtomic: "complete",
    HandlerTx: "complete",
    Keyspace: "election seemsDown",
    KeyValue: "atomic",
    ListIterator: "toArray",
    LiveView: "next return",
    Mirror: "get list close",
    QueueMessage: "text json",
    TenantCollections: "of in all",
    TenantQueues: "of",
    Tenants: "of",
    Tx: "guard",
    Watch: "synced next return",
  },
  "takes no options, and changes no keys": {
    Users:
      "addTokenUser setPassword delete grantRole revokeRole addRole deleteRole enableAuth disableAuth list",
  },
  "needs a running job: see transactions/running_functions_integration_test.ts":
    {
      MessageContext: "atomic transaction progress complete",
    },
  "has the API of Deno KV, and a client of its own": {
    AtomicOperation: "*",
    Kv: "*",
    KvListIterator: "*",
    KvSerializer: "*",
  },
  "has the API of another library, which can't pass a tx": {
    DkvRateLimitStore: "*",
    DkvSaver: "*",
    DkvSessionStore: "*",
    Driver: "*",
    KeyvDkv: "*",
  },
};
