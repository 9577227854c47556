/** Every call of `calls.ts`, across every event, in every kind of database. */

import { assert, assertEquals, assertMatch, assertRejects } from "@std/assert";
import { Admin } from "../../client/admin.ts";
import { withTimeout } from "../harness/timeout.ts";
import { type Client, connect } from "../../client/client.ts";
import { Users } from "../../client/users.ts";
import type { Wire } from "./calls.ts";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../harness/grpc_client.ts";
import { createKinds, KINDS, type TestDatabase } from "../harness/kinds.ts";
import { bytes } from "../harness/load.ts";
import { ROOT } from "../harness/needs.ts";
import {
  CALLS,
  grant,
  holdInEtcd,
  LONG_MS,
  type OpenCall,
  queued,
  type Scene,
  UNAVAILABLE,
} from "./calls.ts";

const password = "secret";
const PATIENT = { timeoutMs: LONG_MS };
/** The shard key of all keys. */
const TAG = "{t}";

interface World {
  readonly cluster: TestCluster;
  /** The node that gets the calls. At first, it has replicas of all their keys. */
  readonly entry: string;
  readonly admin: Client;
  readonly users: Users;
  readonly etcd: GrpcClient;
  readonly databases:
    readonly (TestDatabase & Pick<Scene, "root" | "shard" | "kv" | "denoKv">)[];
}

interface Event {
  cause(world: World): Promise<unknown>;
  /** The calls that may end with UNAVAILABLE, and then must be resumable. */
  readonly interrupts?: RegExp;
  /**
   * A list of the client library fails: it makes a call for each page, and needs the old revision.
   */
  readonly compacts?: true;
  /** All calls must fail. */
  readonly refuses?: true;
}

/** In this order, on one cluster. */
const EVENTS: Record<string, Event> = {
  "authentication is enabled": {
    cause: ({ users }) => users.enableAuth(),
    interrupts: /etcd/,
  },
  "an election": { cause: elect },
  "no leader for some seconds": { cause: (world) => outage(world) },
  "a compaction, then no leader": {
    cause: (world) => compact(world).then(() => outage(world)),
    compacts: true,
  },
  "another role comes and goes": {
    async cause({ users }) {
      await users.grantRole("app", "root");
      await users.revokeRole("app", "root");
    },
  },
  "the tokens expire": { cause: expireTokens },
  "the node is killed": {
    cause: (world) => restart(world, "kill"),
    interrupts: /etcd/,
  },
  "the node stops": {
    cause: (world) => restart(world, "stop"),
    interrupts: /etcd/,
  },
  "the tokens expire, and the replicas move away": {
    async cause(world) {
      const { admin, entry } = world;
      await expireTokens(world);
      await admin.databases.drain(entry);
      await eventually("the node has no replicas", async () => {
        const { databases } = await admin.databases.list();
        return !JSON.stringify(databases).includes(entry);
      }, LONG_MS);
    },
    interrupts: /etcd (Watch|LeaseKeepAlive)/,
  },
  "a compaction and an election behind a proxy": {
    cause: (world) => compact(world).then(() => elect(world)),
    compacts: true,
  },
  "the permissions end": {
    async cause({ users }) {
      await users.revokeRole("app", "app");
      for (const name of ["default", "plain"]) {
        await users.delete(`web-${name}`);
      }
    },
    refuses: true,
  },
};

async function logIn(etcd: GrpcClient, name: string): Promise<string> {
  return await eventually(
    "a login",
    () =>
      etcd.unary<Wire>("Auth.Authenticate", { name, password }).then(
        ({ token }): string => token,
        ({ details }) => /not enabled/.test(details) && "none",
      ),
  );
}

/** Calls a method as root, for the group of the keys in each database. */
async function inEachGroup(
  { cluster, databases }: World,
  call: (
    unary: (method: string, request: object) => Promise<Wire>,
  ) => Promise<unknown>,
): Promise<void> {
  for (const database of databases) {
    using client = await GrpcClient.open(
      cluster.address(await database.leaderOf(TAG)),
    );
    const { token } = await client.unary<Wire>("Users.LogIn", {
      user: "root",
      password,
    });
    const metadata = { token, "dkv-database": database.partOf(TAG) };
    await call((method, request) =>
      client.unary(method, request, { metadata })
    );
  }
}

async function expireTokens({ cluster, entry }: World): Promise<void> {
  cluster.node(entry).kill("SIGUSR2");
  await cluster.node(entry).waitForLine("the clock has jumped", LONG_MS);
}

function elect(world: World): Promise<void> {
  return inEachGroup(world, (unary) => unary("Cluster.TransferLeadership", {}));
}

async function compact(world: World): Promise<void> {
  await inEachGroup(world, async (unary) => {
    const put = () => unary("KeyValue.Put", { key: bytes(TAG) });
    const { revision } = await put().then(put);
    await unary("KeyValue.Compact", { revision });
  });
  // A node that is cut off before it learns of the compaction can't know that its watches missed
  // nothing.
  for (const { kv } of world.databases) await kv.get(TAG);
}

/** Freezes the other nodes until the node has ended the watches that require a leader. */
async function outage(
  { cluster, entry, etcd, databases }: World,
): Promise<void> {
  const token = await logIn(etcd, "app");
  const ends = [];
  for (const { partOf } of databases) {
    const watch = etcd.duplex("Watch.Watch", {
      token,
      hasleader: "true",
      "dkv-database": partOf(TAG),
    });
    watch.write({ create_request: { key: bytes(TAG) } });
    await new Promise((resolve) => watch.on("data", resolve));
    ends.push(new Promise((resolve) => watch.on("status", resolve)));
  }
  const others = cluster.ids.filter((id) => id !== entry);
  for (const id of others) cluster.freeze(id);
  await Promise.all(ends);
  for (const id of others) cluster.thaw(id);
}

async function restart(
  { cluster, entry }: World,
  how: "kill" | "stop",
): Promise<void> {
  await cluster[how](entry);
  await cluster.restart(entry);
}

async function setUp(
  cluster: TestCluster,
  stack: AsyncDisposableStack,
): Promise<World> {
  const kinds = await createKinds(cluster);
  const login = { user: "root", password, timeoutMs: LONG_MS };
  const admin = stack.use(await connect(cluster.addresses, login));
  const entry = await eventually("a node with all replicas", async () => {
    for (const id of cluster.ids) {
      const states = await Promise.all(
        kinds.map(({ partOf }) =>
          cluster.status(id, { database: partOf(TAG) })
        ),
      );
      if (states.every(({ proxies }) => !proxies)) return id;
    }
  });
  const users = new Users(admin);
  for (const name of ["root", "app"]) await users.add(name, password);
  await users.addRole("app");
  await users.grantRole("app", "app");
  const databases = [];
  for (const [at, kind] of kinds.entries()) {
    const database = kind.name;
    await users.grantPermission("app", "readWrite", {
      prefix: new TextEncoder().encode(TAG),
    }, {
      database,
    });
    databases.push({
      ...kind,
      root: stack.use(await kind.connect(login)),
      shard: stack.use(
        await connect(cluster.addresses, {
          ...login,
          database: kind.partOf(TAG),
        }),
      ),
      kv: stack.use(
        await kind.connect({
          ...login,
          user: "app",
          addresses: [cluster.address(entry)],
        }),
      ),
      denoKv: "shards" in KINDS[at]! ? null : {
        url: cluster.httpUrl(entry),
        token: await users.addTokenUser(`web-${database}`, { database }),
      },
    });
  }
  const etcd = stack.use(
    await GrpcClient.open(cluster.address(entry), ETCD_API),
  );
  return { cluster, entry, admin, users, etcd, databases };
}

async function verify(
  call: OpenCall,
  { label, event }: { label: string; event: Event },
): Promise<void> {
  const error = await call.finish().then(() => null, (error) => error);
  if (event.refuses) {
    assertMatch(String(error), /permission|token is not valid/);
    await call.checkGone?.();
  } else if (event.compacts && label.startsWith("dkv list")) {
    assertEquals(error?.code, "REVISION_COMPACTED");
  } else if (error !== null) {
    const isResumable = (error.status ?? error.code) === UNAVAILABLE ||
      /invalid auth token/.test(error.message);
    if (!isResumable || !event.interrupts?.test(label)) throw error;
    await call.resume!();
  }
}

/** Opens all calls, causes the event, and returns the failures. */
async function failuresAcross(event: Event, world: World): Promise<string[]> {
  await using stack = new AsyncDisposableStack();
  const { etcd, databases } = world;
  let token = await logIn(etcd, "app");
  const opened = await Promise.all(
    databases.flatMap((database) =>
      Object.entries(CALLS).map(async ([label, open]) => ({
        label: `${label} in ${database.name}`,
        call: await open({
          ...database,
          // Access tokens need authentication.
          ...token === "none" && { denoKv: null },
          name: TAG + crypto.randomUUID(),
          metadata: () => ({ token, "dkv-database": database.partOf(TAG) }),
          etcd,
          address: world.cluster.address(world.entry),
          stack,
        }),
      }))
    ),
  );
  await event.cause(world);
  for (const { kv } of databases) {
    const isRefused = () => kv.get(TAG).then(() => false, () => true);
    await eventually(
      "the event is over",
      async () => await isRefused() === (event.refuses ?? false),
    );
  }
  token = await logIn(etcd, "app");
  const failures: string[] = [];
  const limit = {
    timeoutMs: LONG_MS,
    signal: undefined,
    late: () => new Error("no response"),
  };
  await Promise.all(
    opened.map(({ label, call }) =>
      call &&
      withTimeout(verify(call, { label, event }), limit).catch((error) =>
        failures.push(`${label}: ${error}`)
      )
    ),
  );
  return failures;
}

clusterTest("events: a client that has missed nothing goes on", {
  nodes: 4,
  kvConnect: {},
  program: `${ROOT}tests/events/node.ts`,
}, async (cluster) => {
  await using stack = new AsyncDisposableStack();
  const world = await setUp(cluster, stack);
  const failures = [];
  for (const [name, event] of Object.entries(EVENTS)) {
    for (const text of await failuresAcross(event, world)) {
      failures.push(`${name}: ${text}`);
    }
  }
  assertEquals(failures, []);
});

clusterTest(
  "events: a lock waiter that gives up on a cut-off node leaves the queue, unless it has won elsewhere",
  { proxied: true, inProcess: true },
  async (cluster) => {
    const [cutOff = "", other = ""] = await cluster.followers();
    await using root = await cluster.connectTo(other, PATIENT);
    using etcd = await GrpcClient.open(cluster.address(cutOff), ETCD_API);
    using elsewhere = await GrpcClient.open(cluster.address(other), ETCD_API);
    const lease = await grant({ etcd, metadata: () => ({}) });
    const abort = new AbortController(), { signal } = abort;
    const wait = async (name: string) => {
      const holder = await holdInEtcd(root, name);
      etcd.unary("Lock.Lock", { name: bytes(name), lease }, { signal })
        .catch(() => {});
      await queued({ root, name }, 2);
      return holder;
    };
    const holder = await wait("repeated");
    await wait("abandoned");
    const watch = etcd.duplex("Watch.Watch", { hasleader: "true" });
    const ended = new Promise((resolve) => watch.on("error", resolve));
    watch.write({ create_request: { key: bytes("k") } });
    await new Promise((resolve) => watch.once("data", resolve));
    cluster.isolate(cutOff);
    await eventually(
      "a read that requires a leader fails",
      () =>
        etcd.unary(
          "KV.Range",
          { key: bytes("k"), serializable: true },
          { metadata: { hasleader: "true" } },
        )
          .then(
            () => false,
            ({ details }) => details === "etcdserver: no leader",
          ),
    );
    for (const method of ["Watch.Watch", "Lease.LeaseKeepAlive"]) {
      // Nothing is sent, so the error can't be the timeout of a request.
      const stream = etcd.duplex(method, { hasleader: "true" });
      const { details } = await new Promise<Error & { details?: string }>((
        resolve,
      ) => stream.on("error", resolve));
      assertEquals(details, "etcdserver: no leader");
    }
    // etcd's client logs in whenever it resumes a watch, and gives the watch up if that fails.
    const login = etcd.unary(
      "Auth.Authenticate",
      { name: "root", password },
      { metadata: { hasleader: "true" }, timeoutMs: LONG_MS },
    );
    await assertRejects(() => login, Error, "authentication is not enabled");
    const statusOf = async (path: string) =>
      (await cluster.page(cutOff, path)).status;
    await eventually(
      "not ready",
      async () => await statusOf("/health") === 503,
    );
    assertEquals(await statusOf("/health?serializable=true"), 200);
    // Their watches end at the same time, so the waiters notice the abort only when their next read
    // returns.
    await ended;
    abort.abort();
    await holder.release();
    const { key } = await elsewhere.unary<Wire>("Lock.Lock", {
      name: bytes("repeated"),
      lease,
    });
    cluster.reconnect(cutOff);
    await queued({ root, name: "abandoned" }, 1);
    await etcd.unary("KV.Put", { key: bytes("k") });
    assert(await root.get(key), "the holder has lost its key");
  },
);

clusterTest(
  "events: observers of an election go on after a compaction that they have missed",
  { proxied: true, inProcess: true },
  async (cluster) => {
    const [cutOff = "", other = ""] = await cluster.followers();
    await using stack = new AsyncDisposableStack();
    await using root = await cluster.connectTo(other, PATIENT);
    await using kv = await cluster.connectTo(cutOff, PATIENT);
    using etcd = await GrpcClient.open(cluster.address(cutOff), ETCD_API);
    const address = cluster.address(cutOff);
    const scene = {
      root,
      kv,
      etcd,
      address,
      stack,
      metadata: () => ({}),
      denoKv: null,
    };
    const calls = await Promise.all(
      ["dkv observe", "etcd Observe", "etcd Lock"].map((name) =>
        CALLS[name]!({ ...scene, name })
      ),
    );
    cluster.isolate(cutOff);
    await eventually(
      "the watches end",
      async () => await cluster.metric(cutOff, "dkv_watchers") === 0,
    );
    await root.put("k", "");
    await new Admin(root).compact((await root.put("k", "")).revision);
    cluster.reconnect(cutOff);
    for (const call of calls) {
      await call!.finish();
    }
  },
);

clusterTest(
  "events: a waiter leaves the queue before its node stops gracefully",
  { inProcess: true },
  async (cluster) => {
    const stopping = await cluster.leader();
    const [other = ""] = await cluster.followers();
    await using root = await cluster.connectTo(other, PATIENT);
    using etcd = await GrpcClient.open(cluster.address(stopping), ETCD_API);
    const lease = await grant({ etcd, metadata: () => ({}) });
    await holdInEtcd(root, "l");
    const status = etcd.unary("Lock.Lock", { name: bytes("l"), lease })
      .catch(({ code }) => code);
    await queued({ root, name: "l" }, 2);
    await cluster.stop(stopping);
    assertEquals(await root.get(`l/${BigInt(lease).toString(16)}`), null);
    assertEquals(await status, UNAVAILABLE);
  },
);
