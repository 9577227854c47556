/**
 * `deno task torture restart`: restarts all nodes one by one, under load from the client library,
 * `etcdctl` and `Deno.openKv`. No request may fail. Then it upgrades a cluster to the next release,
 * goes back, upgrades again and finalizes. No acknowledged write may be lost.
 *
 *     deno task torture restart --rounds 10 --nodes 4
 *
 * With more than three nodes, some have no replica of a database, and pass its calls on.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { Users } from "../../client/users.ts";
import { lastLine, start } from "../service/denokv/process.ts";
import { eventually, TestCluster } from "../harness/cluster.ts";
import { createKinds, type TestDatabase } from "../harness/kinds.ts";
import { tempDir } from "../harness/needs.ts";
import { outputOf } from "../harness/outcome.ts";
import { writeNextRelease } from "../versions/releases.ts";
import { createCertificate } from "../../base/tls/issuer.ts";
import { optionsOf } from "../harness/options.ts";

/** The options of a cluster for {@linkcode underLoad}. */
export const LOADED = { secure: true, kvConnect: {} } as const;

/**
 * Between the requests of a writer, so that a starting node gets some CPU time. Each request of
 * `etcdctl` costs a process and several TLS handshakes.
 */
const PAUSES_MS = { client: 50, etcdctl: 200 };
/** Under this load, a node takes longer to catch up. */
const READY_MS_MAX = 90_000;
/**
 * The same as for the client library. The defaults, 2 and 5 seconds, are too short for a busy
 * machine.
 */
const ETCDCTL_TIMEOUTS = ["--dial-timeout=20s", "--command-timeout=20s"];

interface Writer {
  readonly name: string;
  readonly database: TestDatabase;
  readonly pauseMs: number;
  put(key: string): Promise<unknown>;
}

/** `etcdctl` for a new user, whose certificate chooses the database. */
async function etcdctlWriter(
  cluster: TestCluster,
  database: TestDatabase,
): Promise<Writer> {
  const name = `etcdctl-${database.name}`;
  await using root = await database.connect({ database: "default" });
  await new Users(root).add(name, undefined, { database: database.name });
  await new Users(root).grantRole(name, "root");
  const pair = await createCertificate(
    { type: "user", name },
    cluster.authority!,
  );
  const env = {
    ETCDCTL_ENDPOINTS: cluster.addresses.map((one) => `https://${one}`).join(),
    ETCDCTL_CACERT: cluster.path("data/certs/ca/ca.crt"),
    ETCDCTL_CERT: cluster.path(`${name}.crt`),
    ETCDCTL_KEY: cluster.path(`${name}.key`),
  };
  await Deno.writeTextFile(env.ETCDCTL_CERT, pair.certificate);
  await Deno.writeTextFile(env.ETCDCTL_KEY, pair.key);
  const put = (key: string) =>
    outputOf(["put", key, "x", ...ETCDCTL_TIMEOUTS], {
      command: "etcdctl",
      env,
    });
  return { name, database, pauseMs: PAUSES_MS.etcdctl, put };
}

/**
 * Writes new keys until `signal` is aborted, and checks that each acknowledged one was written
 * once.
 */
async function write(
  { name, database, pauseMs, put }: Writer,
  { signal, failures }: { signal: AbortSignal; failures: string[] },
): Promise<string> {
  const keys = new Set<string>();
  for (let n = 0; !signal.aborted; n++) {
    await delay(pauseMs);
    const key = `${n}/${name}`;
    await put(key).then(
      () => keys.add(key),
      (error) => failures.push(`${new Date().toISOString()} ${name}: ${error}`),
    );
  }
  const { size } = keys;
  assert(size > 0, `${name} has written nothing: ${failures[0]}`);
  await using kv = await database.connect();
  for await (const { key, version } of kv.list({ prefix: "" })) {
    if (version === 1) keys.delete(key);
  }
  assertEquals([...keys], [], `${name} has lost or repeated writes`);
  return `${name} ${size}`;
}

/**
 * Runs `action` while all kinds of clients write. Returns their failed requests and their counts.
 */
export async function underLoad(
  cluster: TestCluster,
  action: () => Promise<void>,
): Promise<{ failures: string[]; counts: string[] }> {
  await using stack = new AsyncDisposableStack();
  const databases = await createKinds(cluster);
  const writers: Writer[] = [];
  for (const database of databases) {
    const kv = stack.use(await database.connect());
    writers.push({
      name: `client-${database.name}`,
      database,
      pauseMs: PAUSES_MS.client,
      put: (key) => kv.put(key, "x"),
    });
    if (database.parts.length === 1) {
      writers.push(await etcdctlWriter(cluster, database));
    }
  }
  const root = stack.use(await databases[0]!.connect());
  const token = await new Users(root).addTokenUser("app", {
    database: "plain",
  });
  const ca = cluster.path("data/certs/ca/ca.crt");
  const counters = cluster.ids.map((id) =>
    stack.use(start("counter.js", { args: [cluster.httpUrl(id)], token, ca }))
  );
  await Promise.all(counters.map((one) => one.printed("running")));
  const end = new AbortController();
  const failures: string[] = [];
  const [, ...counts] = await Promise.all([
    action().finally(() => end.abort()),
    ...writers.map((one) => write(one, { signal: end.signal, failures })),
  ]);
  await Promise.all(counters.map((one) => one.end()));
  for (const counter of counters) {
    counts.push(`Deno.openKv ${lastLine(await counter.output)}`);
  }
  await cluster.agreed();
  return { failures, counts };
}

/** Restarts each node when the previous one is ready. */
export async function rollingRestart(cluster: TestCluster): Promise<void> {
  for (const id of cluster.ids) {
    assertEquals(await cluster.stop(id), { code: 0, signal: null });
    await cluster.restart(id);
    await eventually(
      `${id} is ready`,
      async () => (await cluster.status(id)).notReady === "",
      READY_MS_MAX,
    );
  }
}

/** Fails if a request fails during `action`. */
async function report(
  what: string,
  cluster: TestCluster,
  action: () => Promise<void>,
): Promise<void> {
  const { failures, counts } = await underLoad(cluster, action);
  const written = counts.join(", ");
  console.log(
    `${what}: none lost, ${failures.length} failed requests: ${written}`,
  );
  assertEquals(failures, []);
}

async function restarts(nodes: number, rounds: number): Promise<void> {
  await using cluster = await TestCluster.start({ ...LOADED, nodes });
  await report(`${rounds} rolling restarts`, cluster, async () => {
    for (let round = 0; round < rounds; round++) await rollingRestart(cluster);
  });
}

async function upgrades(): Promise<void> {
  await using next = await tempDir();
  writeNextRelease(next.path);
  let checkout: string | undefined;
  await using cluster = await TestCluster.start({
    ...LOADED,
    checkout: () => checkout,
  });
  await report("upgrade, rollback, upgrade, finalize", cluster, async () => {
    for (checkout of [next.path, undefined, next.path]) {
      await rollingRestart(cluster);
    }
    await eventually(
      "finalize",
      () => cluster.call("node1", "Cluster.FinalizeUpgrade", {}),
    );
    await rollingRestart(cluster);
  });
}

if (import.meta.main) {
  const { rounds, nodes } = optionsOf({ rounds: 10, nodes: 4 });
  if (rounds > 0) await restarts(nodes, rounds);
  await upgrades();
}
