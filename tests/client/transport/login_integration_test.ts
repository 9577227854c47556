/** A password that changes while programs run, on real nodes. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { DkvError, hasCode } from "../../../base/errors.ts";
import {
  type Client,
  connect,
  type ConnectOptions,
} from "../../../client/client.ts";
import { openKv } from "../../../client/denokv/kv.ts";
import { Connections } from "../../../client/transport/connections.ts";
import { Users } from "../../../client/users.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../../harness/cluster.ts";
import { Proxy } from "../../harness/proxy.ts";
import { aborted, rejectsWith } from "../helpers.ts";

const timeoutMs = 60_000;

/** Enables authentication, and returns root's client. The user `app` has the password `old`. */
async function withUsers({ addresses }: TestCluster): Promise<Client> {
  const login = { user: "root", password: "secret", timeoutMs };
  const root = await connect(addresses, login);
  const users = new Users(root);
  await users.add("root", "secret");
  await users.add("app", "old");
  for (const name of ["root", "app"]) await users.grantRole(name, "root");
  await users.enableAuth();
  return root;
}

/** A password as a manager of secrets keeps it. */
class Secret {
  value = "old";
  reads = 0;
  readonly login = {
    user: "app",
    password: () => (this.reads++, Promise.resolve(this.value)),
    timeoutMs,
  } satisfies ConnectOptions;

  /** Waits until the password has been read `count` more times. */
  async untilRead(count: number): Promise<void> {
    const reads = this.reads + count;
    await eventually("further logins", () => this.reads >= reads);
  }
}

/** Starts everything that lasts, and returns a function that checks that all of it went on. */
async function startProgram(client: Client): Promise<() => Promise<void>> {
  const kv = client.prefix("app/"), ttlMs = timeoutMs;
  const lock = await client.lock("nightly", { ttlMs });
  const nextLock = client.lock("nightly", { ttlMs });
  nextLock.catch(() => {}); // If a check fails, closing the client must not hide that error.
  const lease = await kv.lease({ ttlMs });
  const leadership = await client.election("boss").campaign("me", { ttlMs });
  const watch = client.watch({ prefix: "", noDeletes: true });
  await watch.started();
  const mirror = await client.mirror("flags/"), cache = client.cache("flags/");
  await cache.get("dark");
  const [started, mayEnd] = [0, 1].map(() => Promise.withResolvers<void>());
  const jobs: string[] = [];
  await kv.queue("mail").listen(async (message, { signal }) => {
    started!.resolve();
    await mayEnd!.promise;
    jobs.push(signal.aborted ? "aborted" : message.text());
  }, { leaseTtlMs: ttlMs, onError() {} });
  await kv.queue("mail").enqueue("before");
  await started!.promise;
  return async () => {
    mayEnd!.resolve();
    await client.put("flags/dark", "on");
    for await (const { key } of watch) if (key === "flags/dark") break;
    await eventually("the mirror", () => !mirror.isStale);
    assertEquals(mirror.get("dark")?.text(), "on");
    assertEquals((await cache.get("dark"))?.text(), "on");
    await kv.queue("mail").enqueue("after");
    await eventually("two jobs", () => jobs.length >= 2);
    assertEquals(jobs, ["before", "after"]);
    for (const held of [lock, lease, leadership]) held.signal.throwIfAborted();
    await lock.release();
    await (await nextLock).release();
  };
}

clusterTest(
  "login: a program outlasts a new password that it learns late, on shards and over fetch",
  { inProcess: true },
  async (cluster) => {
    await using root = await withUsers(cluster);
    await root.databases.create("events", { shards: 2 });
    const secret = new Secret(), { addresses } = cluster;
    const urls = addresses.map((address) => `http://${address}`);
    await using plain = await connect(urls, secret.login);
    await using sharded = await connect(addresses, {
      ...secret.login,
      database: "events",
    });
    const checks = await Promise.all([plain, sharded].map(startProgram));
    let isRotated = false;
    const counting = [plain, sharded].flatMap((kv) =>
      ["a/count", "b/count", "c/count"].map(async (key) => {
        let count = 0;
        for (; !isRotated; count++) await kv.increment(key);
        assertEquals((await kv.get(key))?.text(), `${count}`);
      })
    );
    const counted = Promise.allSettled(counting);

    await new Users(root).setPassword("app", "new");
    await secret.untilRead(6);
    for (const kv of [plain, sharded]) {
      const refused = kv.put("refused", "", { timeoutMs: 500 });
      await assertRejects(() => refused, DkvError);
    }
    secret.value = "new";
    isRotated = true;
    await Promise.all(checks.map((check) => check()));
    assertEquals((await counted).filter((one) => "reason" in one), []);
    assertEquals(await sharded.get("refused"), null);
  },
);

clusterTest(
  "login: a write whose response was lost before the change is applied once",
  ONE_NODE,
  async (cluster) => {
    await using root = await withUsers(cluster);
    await using proxy = new Proxy(cluster.address("node1"));
    const secret = new Secret();
    await using kv = await connect(proxy.address, secret.login);
    await kv.increment("count");
    proxy.pause("back");
    const write = kv.increment("count");
    const count = async () => (await root.get("count"))?.text();
    await eventually("the write", async () => await count() === "2");
    await new Users(root).setPassword("app", "new");
    proxy.drop();
    proxy.resume();
    await secret.untilRead(2);
    secret.value = "new";
    await write;
    assertEquals(await count(), "2");
  },
);

clusterTest(
  "login: new clients wait for the cluster to learn the password, unless it is text",
  ONE_NODE,
  async (cluster) => {
    await using root = await withUsers(cluster);
    const secret = new Secret(), { addresses } = cluster;
    await using running = await connect(addresses, secret.login);
    secret.value = "new";
    await running.put("early", "");
    const asText = { ...secret.login, password: "new", timeoutMs: Infinity };
    await rejectsWith("AUTH_FAILED", connect(addresses, asText));

    // More clients than the wrong passwords that a node allows an address.
    const many = Array.from(
      { length: 15 },
      () => connect(addresses, secret.login),
    );
    const opening = openKv(addresses, secret.login);
    await using lazy = await connect(addresses, {
      ...secret.login,
      lazy: true,
    });
    const read = lazy.get("early");
    await secret.untilRead(40);
    await new Users(root).setPassword("app", "new");
    for (const kv of await Promise.all(many)) await kv.close();
    await using _denoKv = await opening;
    assert(await read && await running.get("early"));
  },
);

clusterTest(
  "login: calls fail with AUTH_FAILED at their timeouts, and a lease ends, while the function fails",
  ONE_NODE,
  async (cluster) => {
    await using root = await withUsers(cluster);
    const secret = new Secret();
    await using kv = await connect(cluster.addresses, secret.login);
    const lease = await kv.lease({ ttlMs: 2000 });
    await new Users(root).setPassword("app", "new");
    await secret.untilRead(2);
    const limits = { timeoutMs: 300 };
    await rejectsWith("AUTH_FAILED", kv.put("key", "", limits));
    await rejectsWith("AUTH_FAILED", kv.count({ prefix: "", ...limits }));
    await aborted(lease.signal);
    secret.value = "new";
    assertEquals(await kv.get("key"), null);

    const password = () => new Promise<string>(() => {});
    const hanging = { user: "app", password, timeoutMs, lazy: true };
    await using stuck = await connect(cluster.addresses, hanging);
    await eventually("a node has answered", async () => {
      const error = await stuck.get("key", limits).catch((error) => error);
      return hasCode(error, "AUTH_FAILED");
    });
  },
);

clusterTest(
  "login: a status whose login is late fails, instead of showing what everybody may see",
  ONE_NODE,
  async (cluster) => {
    await using _root = await withUsers(cluster);
    const address = cluster.address("node1");
    const { logIn } = Connections.prototype;
    const mayLogIn = Promise.withResolvers<void>();
    Connections.prototype.logIn = async function (...args) {
      await mayLogIn.promise;
      return await logIn.apply(this, args);
    };
    try {
      const login = { user: "app", password: "old", lazy: true };
      await using kv = await connect(address, { ...login, timeoutMs: 500 });
      const status = () => kv.status(address, { timeoutMs });
      await assertRejects(status, DkvError, "the login hasn't ended in time");
      mayLogIn.resolve();
      assertEquals((await eventually("the login", status)).members.length, 1);
    } finally {
      mayLogIn.resolve();
      Connections.prototype.logIn = logIn;
    }
  },
);
