/** Clients that know only the address of a real HAProxy or nginx, in TCP mode and in gRPC mode. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { type Client, connect } from "../../client/client.ts";
import type { Keyspace } from "../../client/keyspace.ts";
import { LowLevel } from "../../client/low_level.ts";
import { Users } from "../../client/users.ts";
import { start } from "../service/denokv/process.ts";
import { addTokenUser } from "../service/denokv/token.ts";
import { eventually, ONE_NODE, TestCluster } from "../harness/cluster.ts";
import { run } from "../harness/dkv.ts";
import { needs, ROOT } from "../harness/needs.ts";
import { freeAddresses } from "../harness/ports.ts";
import { programTest, run as runProgram } from "../harness/programs.ts";
import { Proxy } from "../harness/proxy.ts";
import { type LoadBalancer, startLoadBalancer } from "./load_balancer.ts";
import { LIMITS } from "../../base/limits.ts";

const LOGIN = { user: "root", password: "correct horse battery staple" };
const TIMEOUT_MS = 30_000;
/** The default of locks, elections and listeners. */
const TTL_MS = 10_000;
/** In the logs, when a quiet watch has reached the idle timeout. */
const TIMED_OUT = { haproxy: / [cs]D-- .*Watch/, nginx: /Watch HTTP/ };

type Program = "haproxy" | "nginx";

interface Setup {
  readonly cluster: TestCluster;
  readonly balancer: LoadBalancer;
  readonly stack: AsyncDisposableStack;
}

function times<T>(count: number, fn: (at: number) => T): Promise<Awaited<T>[]> {
  return Promise.all(Array.from({ length: count }, (_, at) => fn(at)));
}

/** By default, nginx allows 1 MiB for each stream. */
async function exceedBodySize(kv: Client): Promise<void> {
  const puts = await times(
    24,
    (at) => kv.put(`large/${at}`, new Uint8Array(at % 8 ? 100_000 : 1_000_000)),
  );
  assertEquals(puts.map(({ version }) => version), puts.map(() => 1));
  const entries = await Array.fromAsync(kv.list({ prefix: "large/" }));
  assertEquals(entries.length, puts.length);
}

/** By default, a connection takes 100 or 128 calls at a time, and with nginx, 1,000 in total. */
async function exceedCallLimits(kv: Client): Promise<void> {
  await times(16, async () => {
    for (let calls = 0; calls < 65; calls++) await kv.count({ prefix: "a/" });
  });
  const watches = await times(
    300,
    () => kv.watch({ key: "many", signal: AbortSignal.timeout(60_000) }),
  );
  for (const watch of watches) await watch.started();
  const { revision } = await kv.put("many", "");
  for (await using watch of watches) {
    assertEquals((await watch.next()).value?.revision, revision);
  }
}

// Each of these functions opens long-lived calls, and returns the check to run after the
// disruptions.

async function watchAndLock(kv: Client) {
  const signal = AbortSignal.timeout(300_000);
  const watch = kv.watch({ prefix: "counter", partial: true, signal });
  await watch.started();
  const lock = await kv.lock("job", { ttlMs: TIMEOUT_MS });
  const waiter = kv.lock("job", { ttlMs: TIMEOUT_MS, signal });
  waiter.catch(() => {});
  return async (increments: number) => {
    assertEquals((await kv.get("counter"))?.version, increments);
    for (let version = 1; version <= increments; version++) {
      assertEquals((await watch.next()).value?.entry?.version, version);
    }
    assertEquals(lock.signal.reason, undefined);
    assertEquals(await Promise.race([waiter, "waiting"]), "waiting");
    await lock.release();
    await (await waiter).release();
  };
}

/** Call it before the first reload: etcdctl exits if its login outlasts the short idle timeout. */
async function otherClients(
  { cluster, balancer, stack }: Setup,
  admin: Client,
) {
  const ca = cluster.path("data/certs/ca/ca.crt");
  const fronts = [balancer.tcp, balancer.grpc];
  const watches = fronts.map((address) =>
    stack.use(
      new Subprocess("etcdctl", {
        args: [
          ...[
            `--endpoints=https://${address}`,
            `--cacert=${ca}`,
            "--dial-timeout=30s",
          ],
          ...[`--user=root:${LOGIN.password}`, "watch", "go", "--rev=1"],
        ],
      }),
    )
  );
  await admin.put("go", "before");
  for (const watch of watches) await watch.waitForLine("before", 60_000);
  const token = await addTokenUser(cluster);
  const options = { args: [`https://${balancer.denoKv}`], ca, token };
  const watcher = stack.use(start("watcher.js", options));
  await watcher.printed("[null,null]");
  return async () => {
    const put = ["put", "go", "after", "--user", "root", "--timeout", "30s"];
    const { code, err } = await run(put, {
      env: {
        DKV_ENDPOINTS: balancer.grpc,
        DKV_CA: ca,
        DKV_PASSWORD: LOGIN.password,
      },
    });
    assertEquals(code, 0, err);
    for (const watch of watches) await watch.waitForLine("after");
    await stack.use(start("late_writer.js", options)).end();
    await watcher.printed("end");
  };
}

/** Increments a counter of each client until `disruption` has ended, and returns how often. */
async function writeDuring(
  clients: readonly Client[],
  disruption: Promise<unknown>,
): Promise<number> {
  let isOver = false;
  const over = disruption.finally(() => isOver = true);
  let increments = 0;
  for (; !isOver; increments++) {
    await Promise.all(clients.map((kv) => kv.increment("counter")));
  }
  await over;
  return increments;
}

/** A client for gRPC mode logs in with a password, and its database has shards. */
async function prepare({ cluster, balancer, stack }: Setup) {
  const options = { tls: cluster.tls, timeoutMs: TIMEOUT_MS };
  // Not through the load balancer, because these calls can outlast its short idle timeout.
  const admin = stack.use(await connect(cluster.addresses, options));
  await new Users(admin).setPassword(LOGIN.user, LOGIN.password);
  await admin.databases.create("events", { shards: 2 });
  const connectTcp = async () =>
    stack.use(await connect(balancer.tcp, options));
  const connectGrpc = async () =>
    stack.use(
      await connect(balancer.grpc, {
        ...options,
        ...LOGIN,
        tls: { ca: cluster.tls.ca },
        database: "events",
      }),
    );
  return { admin, connectTcp, connectGrpc };
}

async function checkLimits(name: Program, setup: Setup): Promise<void> {
  const { cluster, balancer } = setup;
  const { process } = balancer;
  const { admin, connectTcp, connectGrpc } = await prepare(setup);
  const tcp = await connectTcp(), grpc = await connectGrpc();
  const clients = [tcp, grpc];

  // Retries would hide these.
  const rejections: string[] = [];
  process.follow((line) => {
    if (line?.match(/too large|streams exceeded|too many/)) {
      rejections.push(line);
    }
  });
  for (const kv of clients) await exceedBodySize(kv);
  // This nginx lacks `client_max_body_size 0`, without which its gRPC mode refuses large requests.
  for (const kv of name === "nginx" ? [tcp] : clients) {
    await kv.put("largest", new Uint8Array(LIMITS.valueBytesMax));
    assertEquals((await kv.get("largest"))?.value.length, LIMITS.valueBytesMax);
  }
  await exceedCallLimits(grpc);
  assertEquals(rejections.slice(0, 3), []);
  if (name === "nginx") {
    await assertRejects(
      () => grpc.put("huge", new Uint8Array(1024 * 1024)),
      DkvError,
      "client_max_body_size",
    );
  }

  const checks = await Promise.all(clients.map(watchAndLock));
  checks.push(await otherClients(setup, admin));
  await balancer.reload();
  let timeouts = 0;
  process.follow((line) => timeouts += Number(TIMED_OUT[name].test(`${line}`)));
  await eventually("quiet watches time out", () => timeouts >= 6);
  const increments = await writeDuring(
    clients,
    (async () => {
      await balancer.reload();
      const leader = await cluster.leader();
      await cluster.kill(leader);
      await cluster.leader(leader);
    })(),
  );
  assert(increments > 1);
  for (const check of checks) await check(increments);
}

/** Holds a lease of each kind, and returns the check that the client still has all of them. */
async function holdLeases(kv: Keyspace, stack: AsyncDisposableStack) {
  const lock = await kv.lock("lock");
  const leadership = await kv.election("election").campaign("me");
  const lease = await kv.lease({ ttlMs: TTL_MS });
  await kv.put("alive", "", { lease: lease.id });
  const queue = kv.queue("jobs");
  await queue.enqueue("long");
  const runs: AbortSignal[] = [];
  const end = Promise.withResolvers<void>();
  stack.use(
    await queue.listen((_, { signal }) => {
      runs.push(signal);
      return end.promise;
    }, { concurrency: 2, onError() {} }),
  );
  stack.defer(end.resolve);
  await eventually("the job runs", () => runs.length > 0);
  return async () => {
    const signals = [lock.signal, leadership.signal, lease.signal, ...runs];
    assertEquals(signals.flatMap(({ reason }) => reason?.message ?? []), []);
    assert(await kv.get("alive"));
    end.resolve();
    await eventually("the job is completed", async () => {
      const { ready, running } = await queue.status();
      return ready + running === 0;
    });
    assertEquals(runs.length, 1);
  };
}

/** Waits until the store has ended a lease that nobody renews. */
async function outlastTtl(kv: Client): Promise<void> {
  const { lease } = await new LowLevel(kv).grant({ ttlMs: 2 * TTL_MS });
  await kv.put("clock", "", { lease });
  await eventually("the lease ends", async () => !await kv.get("clock"));
}

async function checkLeases(_: Program, setup: Setup): Promise<void> {
  const { cluster, balancer, stack } = setup;
  const { admin, connectTcp, connectGrpc } = await prepare(setup);
  const checks = [];
  // The leases of one client share its searches, so a single client could just be lucky.
  for (let at = 0; at < 15; at++) {
    const kv = await (at < 3 ? connectTcp() : connectGrpc());
    checks.push(await holdLeases(kv.prefix(`${at}/`), stack));
  }
  const [follower = ""] = await cluster.followers();
  cluster.freeze(follower);
  await outlastTtl(admin).finally(() => cluster.thaw(follower));
  await balancer.reload();
  await outlastTtl(admin);
  for (const check of checks) await check();
}

const CHECKS = {
  "clients outlast its limits, its timeouts, a reload and a killed leader":
    checkLimits,
  "locks, elections, leases and long jobs outlast a hung node and a reload":
    checkLeases,
};

for (const name of ["haproxy", "nginx"] as const) {
  for (const [promise, check] of Object.entries(CHECKS)) {
    programTest([name, "bash", "etcdctl"], `${name}: ${promise}`, async () => {
      await using cluster = await TestCluster.start({
        secure: true,
        kvConnect: {},
      });
      await using balancer = await startLoadBalancer(name, cluster);
      await using stack = new AsyncDisposableStack();
      await check(name, { cluster, balancer, stack }).catch((cause) => {
        const log = balancer.process.lines.slice(-15).join("\n");
        throw new Error(`The log of ${name}:\n${log}`, { cause });
      });
    });
  }
}

programTest(
  ["nginx", "bash"],
  "nginx: a lock outlasts a moment in which no node completes a connection",
  async () => {
    await using cluster = await TestCluster.start({
      secure: true,
      kvConnect: {},
    });
    await using balancer = await startLoadBalancer("nginx", cluster);
    await using stack = new AsyncDisposableStack();
    const { admin, connectGrpc } = await prepare({ cluster, balancer, stack });
    const kv = await connectGrpc(), lock = await kv.lock("lock");
    const nodes = ["node1", "node2", "node3"];
    for (const node of nodes) cluster.freeze(node);
    // More calls than nginx has idle connections to the nodes.
    const calls = times(30, () => kv.count({ prefix: "" }));
    const hasTimedOut = (address: string) =>
      balancer.process.lines.some((line) =>
        line.includes("upstream timed out") && line.includes(address)
      );
    await eventually("timeouts", () => cluster.addresses.every(hasTimedOut))
      .finally(() => nodes.forEach((node) => cluster.thaw(node)));
    await calls;
    await outlastTtl(admin);
    assertEquals(lock.signal.reason, undefined);
  },
);

needs(["read"], "haproxy: the shipped file has only mode tcp", () => {
  const text = Deno.readTextFileSync(`${ROOT}config/deploy/haproxy.cfg`);
  assertEquals(text.match(/(?<=^ *mode )\w+/gm), ["tcp"]);
});

programTest(
  ["haproxy", "etcdctl"],
  "haproxy: if its link breaks after a put, only mode http repeats it, and only for etcd's client",
  async () => {
    await using cluster = await TestCluster.start(ONE_NODE);
    await using direct = await connect(cluster.addresses);
    await using link = new Proxy(cluster.addresses[0]!);
    const [tcp = "", http = ""] = freeAddresses(2);
    Deno.writeTextFileSync(
      cluster.path("haproxy.cfg"),
      `global\n maxconn 100
      listen tcp\n mode tcp\n bind ${tcp}\n server node1 ${link.address}
      listen http\n mode http\n bind ${http} proto h2\n server node1 ${link.address} proto h2\n`,
    );
    await using _ = new Subprocess("haproxy", {
      args: ["-db", "-f", cluster.path("haproxy.cfg")],
    });
    await using kv = await connect(http, { timeoutMs: TIMEOUT_MS });
    const etcdPut = (address: string) => (key: string) =>
      runProgram("etcdctl", [`--endpoints=${address}`, "put", key, "1"]);
    const puts = {
      etcdTcp: etcdPut(tcp),
      etcdHttp: etcdPut(http),
      dkvHttp: (key: string) => kv.put(key, "1"),
    };
    const versions: Record<string, number | undefined> = {};
    for (const [key, put] of Object.entries(puts)) {
      let isBroken = false;
      link.before("back", async () => {
        if (isBroken || !await direct.get(key)) return;
        isBroken = true;
        link.drop();
      });
      await put(key);
      assert(isBroken);
      versions[key] = (await direct.get(key))?.version;
    }
    assertEquals(versions, { etcdTcp: 1, etcdHttp: 2, dkvHttp: 1 });
  },
);
