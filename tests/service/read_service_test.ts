/**
 * Every kind of read of every API, crossed with what the gate promises about expiry, permissions
 * and the quota. The replica never ticks, so only a read makes it delete an expired key.
 */

import { assertEquals, assertThrows } from "@std/assert";
import { Buffer } from "node:buffer";
import { once } from "node:events";
import { joinBytes } from "../../base/encoding/bytes.ts";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { allSteps } from "../../base/resources/scheduler.ts";
import { entryRange } from "../../proto/formats/denokv_keys.ts";
import { snapshotRead } from "../../service/denokv/snapshot_reads.ts";
import type { PlainUserChange } from "../../service/passwords.ts";
import { readOf } from "../../store/range.ts";
import { type Caller, TRUSTED } from "../../store/users/caller.ts";
import { ETCD_API, GrpcClient } from "../harness/grpc_client.ts";
import { needs, NODE_NEEDS } from "../harness/needs.ts";
import { ALL, delRange, grant, put, transact } from "../store/requests.ts";
import { CONFIG, serve } from "./served.ts";
import { startSingle } from "./single.ts";

const CALL = { caller: TRUSTED, timeoutMs: null };
const TTL_MS = 50;

/** The keys are in the range of a Deno KV database, so that all APIs can read them. */
const RANGE = entryRange("default");
const [FIRST, CODE, LAST] = [
  `${RANGE.start}a`,
  `${RANGE.start}b`,
  `${RANGE.start}c`,
];
/** The value of `CODE`, which is the only key with a TTL. */
const SECRET = '{"code":4711}';
/** The value of the other keys. It sorts after `SECRET`. */
const PLAIN = "~";
const INDEX = {
  prefix: RANGE.start,
  name: "code",
  fields: ["code"],
  unique: true,
};

const bytes = (key: string) => Buffer.from(key, "latin1");
const key = bytes(CODE);
const range = { start: bytes(RANGE.start), end: bytes(RANGE.end) };
const etcdRange = { key: range.start, range_end: range.end };
const indexRange = { index: { ...INDEX, prefix: range.start } };
const queue = bytes("queue:jobs/");

/** How one user reads. Calls resolve with their responses, and reject with a gRPC status. */
interface Session {
  readonly caller: Caller;
  readonly service: ReturnType<typeof startSingle>["service"];
  call<Response>(method: string, request: object): Promise<Response>;
  stream(method: string, request: object): Promise<unknown[]>;
  pipeline(operation: object): Promise<unknown>;
}

interface Read {
  /** Resolves with true if the response shows that `CODE` exists; undefined if it never would. */
  run(session: Session, allowStale: boolean): Promise<boolean | undefined>;
  readonly mayBeStale?: true;
}

/** True if a response has the key `CODE` or its value. */
function hasCode(response: unknown): boolean {
  if (response instanceof Uint8Array) {
    const text = Buffer.from(response).toString("latin1");
    return text === CODE || text.includes(SECRET);
  }
  return typeof response === "object" && response !== null &&
    Object.values(response).some(hasCode);
}

/** A read whose request has the option `allowStale`, which etcd calls `serializable`. */
function either<Response>(
  method: string,
  request: object,
  showsCode: (response: Response) => boolean = hasCode,
): Read {
  return {
    mayBeStale: true,
    run: async ({ call }, allowStale) =>
      showsCode(
        await call<Response>(method, {
          ...request,
          allowStale,
          serializable: allowStale,
        }),
      ),
  };
}

function streamed(method: string, request: object): Read {
  return {
    mayBeStale: true,
    run: async ({ stream }, allowStale) =>
      hasCode(
        await stream(method, {
          ...request,
          allowStale,
          serializable: allowStale,
        }),
      ),
  };
}

function linearizable<Response>(
  method: string,
  request: object,
  showsCode: (response: Response) => boolean | undefined = () => undefined,
): Read {
  return { run: async ({ call }) => showsCode(await call(method, request)) };
}

function etcdTxn<Response>(
  compare: object[],
  showsCode: (response: Response) => boolean,
): Read {
  return {
    mayBeStale: true,
    async run({ call }, allowStale) {
      const success = [{
        request_range: { ...etcdRange, serializable: allowStale },
      }];
      return showsCode(await call("KV.Txn", { compare, success }));
    },
  };
}

const countsThree = ({ count }: { count: string }) => count === "3";
const succeeded = (response: { succeeded: boolean }) => response.succeeded;

const READS: Record<string, Read> = {
  "get": either("KeyValue.Get", { key }),
  "get in a pipeline": {
    mayBeStale: true,
    run: async ({ pipeline }, allowStale) =>
      hasCode(await pipeline({ get: { key, allowStale } })),
  },
  "list": streamed("KeyValue.List", { range }),
  "list backwards": streamed("KeyValue.List", {
    range,
    reverse: true,
    limit: 2,
  }),
  "count": either("KeyValue.Count", { range }, countsThree),
  "browse": either("KeyValue.Browse", { prefix: range.start }),
  "size of a folder": either(
    "KeyValue.Browse",
    { prefix: bytes("denokv/") },
    ({ nodes }: { nodes: { keys: string }[] }) => nodes[0]?.keys === "3",
  ),
  "transaction": linearizable("KeyValue.Transact", {
    then: [{ list: { range } }],
  }, hasCode),
  "query": either("Indexes.Query", { range: indexRange }),
  "count of a query": either(
    "Indexes.Query",
    { range: indexRange, countOnly: true },
    ({ count }: { count: string }) => count === "1",
  ),
  "scan of keys": either("Indexes.Scan", { keys: range }),
  "scan of an index": either("Indexes.Scan", { query: indexRange }),
  "totals from entries": either(
    "Indexes.Scan",
    { query: indexRange, totals: {} },
    ({ totals }: { totals: unknown[] }) => totals.length > 0,
  ),
  "query in a pipeline": {
    mayBeStale: true,
    run: async ({ pipeline }, allowStale) =>
      hasCode(await pipeline({ query: { range: indexRange, allowStale } })),
  },
  "query in a transaction": linearizable("KeyValue.Transact", {
    then: [{ query: { range: indexRange } }],
  }, hasCode),
  "comparison of a queried range": linearizable("KeyValue.Transact", {
    compares: [{ queried: { range: indexRange, count: 1, revision: 2 ** 40 } }],
  }, succeeded),
  "indexes": linearizable("Indexes.ListIndexes", {}),
  "TTL of a key": {
    run: ({ call }) =>
      call("KeyValue.TimeToLive", { key }).then(() => true, (error) => {
        if (error.code !== STATUS.notFound) throw error;
        return false;
      }),
  },
  "lease": linearizable("KeyValue.TimeToLive", { lease: 1 }),
  "keys of a lease": linearizable("KeyValue.TimeToLive", {
    lease: 1,
    withKeys: true,
  }),
  "all leases": linearizable("KeyValue.ListLeases", {}),
  "locks": linearizable("KeyValue.ListLocks", { prefix: range.start }),
  "versions": linearizable(
    "History.Versions",
    { key },
    ({ versions }: { versions: unknown[] }) => hasCode(versions[0]),
  ),
  "diff": linearizable("History.Diff", { range, fromRevision: 1 }, hasCode),
  "last change": linearizable("History.LastChange", { range }),
  "density": linearizable("History.Density", { range }),
  "locate": linearizable("History.Locate", {}),
  "queues": linearizable("Queues.ListQueues", {}),
  "queue": linearizable("Queues.GetQueue", { queue }),
  "messages": linearizable("Queues.ListMessages", { queue }),
  "message": linearizable("Queues.GetMessage", { queue, id: "m" }),
  "etcd: key": either("KV.Range", { key }),
  "etcd: range": either("KV.Range", etcdRange),
  "etcd: sorted": either("KV.Range", {
    ...etcdRange,
    sort_target: "VALUE",
    sort_order: "ASCEND",
    limit: 1,
  }),
  "etcd: count": either(
    "KV.Range",
    { ...etcdRange, count_only: true },
    countsThree,
  ),
  "etcd: stream": streamed("KV.RangeStream", etcdRange),
  "etcd: range in a transaction": etcdTxn([], hasCode),
  "etcd: comparison": etcdTxn([{
    key,
    target: "VERSION",
    result: "GREATER",
    version: 0,
  }], succeeded),
  "etcd: lease": linearizable("Lease.LeaseTimeToLive", { ID: 1 }),
  "etcd: keys of a lease": linearizable("Lease.LeaseTimeToLive", {
    ID: 1,
    keys: true,
  }),
  "etcd: leases": linearizable("Lease.LeaseLeases", {}),
  // Its clients can't log in as ordinary users, so this read begins behind the HTTP server.
  "Deno KV": {
    async run({ service, caller }) {
      const pieces = await snapshotRead([readOf(RANGE)], {
        service,
        caller,
        database: "default",
        limits: CONFIG.denoKvLimits,
        reader: { cancelled: false },
        onError: () => {},
      }).catch(withStatus);
      return !("next" in pieces) && hasCode(joinBytes(pieces));
    },
  },
};

/** Every user may use the database `default`, and these reads reveal no key. */
const OPEN_TO_USERS = ["lease", "etcd: lease", "locate"];

const STATUS = { notFound: 5, denied: 7, exhausted: 8 } as const;

/** Rejects as a gRPC call with this error would. */
function withStatus({ code }: { code: string }): never {
  const status = {
    PERMISSION_DENIED: STATUS.denied,
    QUOTA_EXCEEDED: STATUS.exhausted,
  }[code];
  throw Object.assign(new Error(code), { code: status });
}

/** Calls `test` for each read with each consistency that it has. */
async function forEachRead(
  test: (
    read: {
      name: string;
      allowStale: boolean;
      run: (session: Session) => Promise<boolean | undefined>;
    },
  ) => Promise<void>,
): Promise<void> {
  for (const [kind, read] of Object.entries(READS)) {
    for (const allowStale of read.mayBeStale ? [true, false] : [false]) {
      const name = allowStale ? `${kind}, allowStale` : kind;
      const run = (session: Session) => read.run(session, allowStale);
      await test({ name, allowStale, run });
    }
  }
}

/** A server whose user `reader` may read everything, and whose user `stranger` may do nothing. */
async function start() {
  const clock = { wallMs: 1_000_000 };
  // The bucket of the quota never refills.
  const services = startSingle(
    { nowMs: () => 0 },
    undefined,
    () => clock.wallMs,
  );
  const { service, admin } = services;
  await service.write(grant(1n, 3_600_000), CALL);
  await service.write(transact(put(FIRST, PLAIN, 1n), put(LAST, PLAIN)), CALL);
  await service.write({ type: "createIndexes", indexes: [INDEX] }, CALL);
  const permission = { access: "read", key: "", rangeEnd: "\0" } as const;
  const changes: PlainUserChange[] = [
    { type: "addUser", user: "reader", password: "password" },
    { type: "addUser", user: "stranger", password: "password" },
    { type: "addRole", role: "all" },
    { type: "grantPermission", role: "all", permission },
    { type: "grantRole", user: "reader", role: "all" },
    { type: "enableAuth", addRoot: true },
  ];
  for (const change of changes) await admin.changeUsers(change, CALL);
  const cleanup = new AsyncDisposableStack();
  const { address } = cleanup.use(await serve(services));
  const own = cleanup.use(await GrpcClient.open(address));
  const etcd = cleanup.use(await GrpcClient.open(address, ETCD_API));
  const clientFor = (method: string) =>
    /^(KV|Lease)\./.test(method) ? etcd : own;
  const logIn = async (user: string): Promise<Session> => {
    const login = { user, password: "password" };
    const { token } = await own.unary<{ token: string }>("Users.LogIn", login);
    const metadata = { token };
    return {
      service,
      caller: { type: "user", name: user, credential: 0 },
      call: (method, request) =>
        clientFor(method).unary(method, request, { metadata }),
      stream: (method, request) =>
        clientFor(method).stream(method, request, metadata).toArray(),
      async pipeline(operation) {
        const stream = own.duplex("KeyValue.Pipeline", metadata);
        stream.end({ operations: [{ id: 1, ...operation }] });
        const [{ results: [result] }] = await once(stream, "data");
        return result.error ? withStatus(result.error) : result;
      },
    };
  };
  const [reader, stranger] = [await logIn("reader"), await logIn("stranger")];
  const close = () => cleanup.disposeAsync();
  return { ...services, clock, reader, stranger, [Symbol.asyncDispose]: close };
}

async function statusOf(read: Promise<unknown>): Promise<unknown> {
  return await read.then(() => "no error", (error) => error.code);
}

needs(NODE_NEEDS, "reads: every kind passes the gate", async (t) => {
  await using node = await start();
  const { service, admin, clock, reader, stranger } = node;
  const putCode = () =>
    service.write({ ...put(CODE, SECRET), ttlMs: TTL_MS }, CALL);

  await t.step(
    "none sees an expired key",
    () =>
      forEachRead(async ({ name, allowStale, run }) => {
        const { revision } = await putCode();
        const before = await run(reader);
        if (before === undefined) return;
        clock.wallMs += TTL_MS;
        assertEquals([before, await run(reader)], [true, false], name);
        const wasDeleted = service.replica.store.revision > revision;
        assertEquals(
          wasDeleted,
          !allowStale,
          `${name}: the log deletes the key`,
        );
      }),
  );

  await t.step(
    "each needs its permission, and counts once",
    async () => {
      await putCode();
      await forEachRead(async ({ name, run }) => {
        const expected = OPEN_TO_USERS.includes(name)
          ? "no error"
          : STATUS.denied;
        assertEquals(await statusOf(run(stranger)), expected, name);
        const before = service.quota.reads;
        await run(reader);
        assertEquals(service.quota.reads - before, 1, name);
      });
    },
  );

  await t.step(
    "none exceeds the quota, but the node's own reads do",
    async () => {
      const quota = { bytes: 0, keys: 0, requestsPerSecond: 1 };
      await admin.databaseChanges.change(
        { type: "setQuota", name: "default", quota },
        CALL,
      );
      await reader.call("KeyValue.Get", { key });
      await forEachRead(async ({ name, run }) =>
        assertEquals(await statusOf(run(reader)), STATUS.exhausted, name)
      );
      assertEquals((await service.reads.get(CODE, CALL))?.key, CODE);
      assertEquals(await service.reads.count(RANGE, CALL), 3);
    },
  );
});

/**
 * A replica with the keys `kept`, and with the keys `expired`, which it hasn't deleted yet. The
 * keys `renewed` would have expired, too.
 */
async function startExpired(
  keys: { kept: string[]; expired: string[]; renewed?: string[] },
) {
  let wallMs = 1_000_000;
  const services = startSingle({}, undefined, () => wallMs);
  const puts = [
    ...keys.kept.map((key) => put(key)),
    ...keys.expired.map((key) => ({ ...put(key), ttlMs: TTL_MS })),
  ];
  for (let at = 0; at < puts.length; at += 100) {
    await services.service.write(transact(...puts.slice(at, at + 100)), CALL);
  }
  for (const key of keys.renewed ?? []) {
    await services.service.write({ ...put(key), ttlMs: TTL_MS }, CALL);
    await services.service.write(
      transact({
        type: "modify",
        function: "touch",
        key,
        encoding: "decimal",
        operand: new Uint8Array(0),
        lease: 0n,
        ttlMs: 1000 * TTL_MS,
        returnPrevious: false,
      }),
      CALL,
    );
  }
  wallMs += TTL_MS;
  return services;
}

function numbered(prefix: string, count: number): string[] {
  return Array.from({ length: count }, (_, at) => `${prefix}${100_000 + at}`);
}

const STALE = { ...CALL, allowStale: true };

Deno.test("reads: a stale list hides a key that is deleted between its pages", async () => {
  const kept = numbered("a", LIMITS.listPageEntries + 1);
  const { service } = await startExpired({ kept, expired: ["z"] });
  const pages = service.reads.list({ ...STALE, range: ALL });
  const { value: first } = await pages.next();
  assertEquals(await service.reads.get("z", CALL), null);
  const entries = [first, ...await Array.fromAsync(pages)].flatMap((page) =>
    page.entries
  );
  assertEquals(entries.map(({ key }) => key), kept);
});

needs(
  NODE_NEEDS,
  "reads: all calls of a client's list hide the same keys",
  async () => {
    // The client asks for the keys after the first thousand with a second call.
    const first = numbered("a", 1001);
    const services = await startExpired({
      kept: first,
      expired: ["b", "d"],
      renewed: ["c"],
    });
    await using server = await serve(services);
    const { connect } = await import("../../mod.ts");
    await using kv = await connect(server.address);
    for (const isDeletedMeanwhile of [false, true]) {
      const entries = kv.list({ allowStale: true });
      await entries.next();
      // The write deletes the expired keys, and replaces the version of `c` that was renewed.
      if (isDeletedMeanwhile) await services.service.write(put("c"), CALL);
      const keys = (await Array.fromAsync(entries)).map(({ key }) => key);
      assertEquals(keys, [...first.slice(1), "c"]);
    }
  },
);

Deno.test("reads: expired keys count neither toward the limit of a list nor as more", async () => {
  const expired = ["a", "c", "e"].flatMap((prefix) => numbered(prefix, 1200));
  const { service } = await startExpired({ kept: ["b", "d"], expired });
  for (const reverse of [false, true]) {
    for (const limit of [1, 2]) {
      const pages = await Array.fromAsync(
        service.reads.list({ ...STALE, range: ALL, limit, reverse }),
      );
      const keys = pages.flatMap(({ entries }) => entries).map(({ key }) =>
        key
      );
      assertEquals(keys, (reverse ? ["d", "b"] : ["b", "d"]).slice(0, limit));
      assertEquals(pages.at(-1)?.more, limit === 1);
    }
  }
});

Deno.test("reads: a view keeps its revision and its count while the keys change", async () => {
  const kept = numbered("k", 2500);
  const { service } = await startExpired({ kept, expired: ["k"] });
  using views = service.gate.open({ type: "read", range: ALL }, STALE);
  await service.write(delRange({ start: "k1001", end: "k1023" }), CALL);
  const { revision } = await service.write(put("new"), CALL);
  await service.maintenance.compact({ revision }, CALL);
  assertEquals(allSteps(views.keys.count(ALL)), kept.length);
  const found = ["k", "k100100", "new"].map((key) => views.keys.get(key)?.key);
  assertEquals(found, [undefined, "k100100", undefined]);
});

Deno.test("reads: a named revision keeps a key that has expired since", async () => {
  const { service } = await startExpired({ kept: ["a"], expired: ["b"] });
  const options = { ...STALE, revision: service.replica.store.revision };
  assertEquals(await service.reads.count(ALL, options), 2);
});

Deno.test("reads: a count of a past revision doesn't scan its range", async () => {
  const { service, group } = startSingle();
  const { revision } = await service.write(put("a"), CALL);
  await service.write(put("b"), CALL);
  group.store.keys.scan = () => {
    throw new Error("The count has scanned");
  };
  assertEquals(await service.reads.count(ALL, { ...CALL, revision }), 1);
});

Deno.test("reads: with too many expired keys, a stale range waits for their deletion", async () => {
  const expired = numbered("k", LIMITS.expiredKeysSkippedMax + 1);
  const { service } = await startExpired({ kept: ["kept"], expired });
  const { revision } = service.replica.store;
  const access = { type: "read", range: ALL } as const;
  const error = assertThrows(() => service.gate.open(access, STALE), DkvError);
  assertEquals(error.code, "NO_LEADER");
  assertEquals(await service.reads.get(expired[0]!, STALE), null);
  assertEquals(
    service.replica.store.revision,
    revision,
    "a get needs no leader",
  );
  assertEquals(await service.reads.count(ALL, STALE), 1);
});

Deno.test("reads: a read doesn't see the keys of a lease that is over", async () => {
  const { service, group } = startSingle();
  const { tickMs } = service.settings;
  await service.write(grant(1n, 20 * tickMs), CALL);
  await service.write(put("held", "v", 1n), CALL);
  assertEquals((await service.reads.get("held", CALL))?.key, "held");
  // The read is confirmed in the cycle in which the leader only proposes the expiry.
  for (let tick = 0; tick < 20; tick++) group.tick();
  assertEquals(await service.reads.get("held", CALL), null);
});
