/** `dkv backup` in all of its forms, on real nodes with a database of each kind. */

import {
  assert,
  assertEquals,
  assertGreater,
  assertMatch,
  assertRejects,
} from "@std/assert";
import { Buffer } from "node:buffer";
import { readFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { crc32 } from "node:zlib";
import { DkvError } from "../../../base/errors.ts";
import { fetchBackup } from "../../../cli/backup.ts";
import { type Client, connect } from "../../../client/client.ts";
import { Users } from "../../../client/users.ts";
import { archiveFiles } from "../../../cluster/backup/archive.ts";
import { openBackup } from "../../../cluster/backup/open.ts";
import { FULL_BACKUP } from "../../../cluster/backup/request.ts";
import { saveBackup } from "../../../cluster/backup/save.ts";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../../harness/cluster.ts";
import {
  endpoints,
  OutputReader,
  run,
  runOn,
  runRaw,
  start,
} from "../../harness/dkv.ts";
import { ETCD_API, GrpcClient } from "../../harness/grpc_client.ts";
import { createDatabase, createKinds } from "../../harness/kinds.ts";
import { liveKeys, savedKeys } from "./contents.ts";

/** A client for each kind, and for `lonely`, of whose shards each node lacks some. */
async function clientsOf(cluster: TestCluster, stack: AsyncDisposableStack) {
  const lonely = { name: "lonely", shards: 3, replicas: 1 };
  const all = [
    ...await createKinds(cluster),
    await createDatabase(cluster, lonely),
  ];
  const clients = new Map<string, Client>();
  for (const one of all) clients.set(one.name, stack.use(await one.connect()));
  return clients;
}

/** Changes every database, and returns the keys with a time at which they were current. */
async function change(clients: ReadonlyMap<string, Client>) {
  const text = crypto.randomUUID();
  await Promise.all(
    clients.values().map(async (kv) => {
      await Promise.all([..."abcdefgh"].map((key) => kv.put(key, text)));
      await kv.put(text, text, { ttlMs: 3_600_000 });
      await kv.put("b", text, { ttlMs: 3_600_000 });
      await kv.delete("a");
    }),
  );
  const atMs = Date.now();
  const keys = await liveKeys(clients);
  await eventually("the next millisecond", () => Date.now() > atMs);
  return { atMs, keys };
}

/** Saves a backup through one node, and calls `meanwhile` in the middle of the large values. */
async function saveInterrupted(
  cluster: TestCluster,
  { node, meanwhile }: { node: string; meanwhile(): Promise<unknown> },
) {
  await using kv = await cluster.connectTo(node, { timeoutMs: 30_000 });
  async function* chunks() {
    let large = 0;
    for await (const chunk of fetchBackup(kv, { request: FULL_BACKUP })) {
      if (chunk.length > 100_000 && ++large === 2) await meanwhile();
      yield chunk;
    }
    assertGreater(large, 2);
  }
  const path = cluster.path("interrupted.backup");
  await saveBackup(chunks(), { path });
  return await savedKeys(path);
}

function checksums(directory: string) {
  return [...Deno.readDirSync(directory)].map(({ name }) =>
    `${name} ${crc32(Deno.readFileSync(`${directory}/${name}`))}`
  ).sort();
}

/** A backup goes through a pipe, and the command fails if the reader closes the pipe. */
async function checkPipes(env: Record<string, string>): Promise<void> {
  const { out: input } = await runRaw(["backup", "-"], { env });
  const verified = await run(["backup", "--verify", "-", "--json"], {
    input,
  });
  assertEquals(JSON.parse(verified.out).users, 1);
  const piped = start(["backup", "-"], { env });
  await Promise.all([
    piped.stdout.cancel(),
    new OutputReader(piped.stderr).rest(),
  ]);
  assertEquals((await piped.status).code, 4);
}

async function disableAuth(cluster: TestCluster): Promise<void> {
  await using root = await connect(cluster.addresses, {
    user: "root",
    password: "secret",
    timeoutMs: 30_000,
  });
  await new Users(root).disableAuth();
}

clusterTest(
  "backup: has all databases, whichever node serves it, or names the missing one",
  { nodes: 4 },
  async (cluster) => {
    await using stack = new AsyncDisposableStack();
    const clients = await clientsOf(cluster, stack);
    const [main, plain] = [clients.get("default")!, clients.get("plain")!];
    // More than all buffers between a replica and the client.
    for (let at = 0; at < 24; at++) {
      await plain.put(`large${at}`, new Uint8Array(2 ** 20).fill(at));
    }
    const { databases } = await main.databases.list();
    const { nodes } = databases.find(({ name }) => name === "plain")!
      .shards[0]!;
    const node = cluster.ids.find((id) => !nodes.includes(id))!;
    const { keys } = await change(clients);

    const users = new Users(main);
    await users.add("root", "secret");
    await users.grantRole("root", "root");
    await users.enableAuth();
    const env = {
      DKV_ENDPOINTS: cluster.address(node),
      DKV_USER: "root",
      DKV_PASSWORD: "secret",
    };
    const path = cluster.path("all.backup");
    assertEquals((await run(["backup", path], { env })).err, "");
    assertEquals(await savedKeys(path), keys);
    assertEquals(Deno.statSync(path).mode! & 0o777, 0o600);
    await checkPipes(env);
    await disableAuth(cluster);
    await cluster.agreed();

    // The section starts over, here because its rows are gone, and next on another replica.
    const compacted = await saveInterrupted(cluster, {
      node: nodes[0]!,
      async meanwhile() {
        const { revision } = await plain.delete("large23");
        using etcd = await GrpcClient.open(
          cluster.address(nodes[0]!),
          ETCD_API,
        );
        await etcd.unary(
          "KV.Compact",
          { revision, physical: true },
          { metadata: { "dkv-database": "plain" } },
        );
      },
    });
    assertEquals(compacted, await liveKeys(clients));
    const survived = await saveInterrupted(cluster, {
      node,
      meanwhile: async () => {
        await cluster.kill(nodes[0]!);
        await cluster.restart(nodes[0]!);
      },
    });
    assertEquals(survived, compacted);
    await cluster.ready(nodes[0]!);

    await cluster.kill(
      databases.find(({ name }) => name === "lonely")!.shards[0]!.nodes[0]!,
    );
    await cluster.leader();
    const failed = await runOn(cluster, "backup", path);
    assertMatch(failed.err, /lonely#0.*BACKUP_INCOMPLETE/);
    assertEquals(await savedKeys(path), keys);
    const files = [...Deno.readDirSync(cluster.path("."))];
    assert(!files.some(({ name }) => name.endsWith(".partial")));
  },
);

clusterTest(
  "backup --data: takes the newest copies, and salvages damaged directories",
  {},
  async (cluster) => {
    await using stack = new AsyncDisposableStack();
    const clients = await clientsOf(cluster, stack);
    const { keys: { lonely } } = await change(clients);
    await cluster.agreed();
    await cluster.stop("node1");
    clients.delete("lonely");
    const { keys } = await change(clients);
    await cluster.killAll();
    const all = cluster.ids.map((id) => cluster.dataDir(id));
    const [stale, second, third] = all as [string, string, string];
    const path = cluster.path("all.backup");
    const save = (...args: string[]) =>
      run(["backup", path, "--data", ...args]);

    const before = all.map(checksums);
    assertEquals((await save(stale, second, "--data", third)).err, "");
    assertEquals(await savedKeys(path), { ...keys, lonely: lonely! });
    assertEquals(all.map(checksums), before);

    const alone = await save(third);
    assertMatch(alone.err, /plain may lack writes[^]*lacks lonely#/);
    assertEquals(alone.code, 4);
    assertEquals({ ...await savedKeys(path), lonely }, { ...keys, lonely });
    assertMatch(
      (await openBackup(path)).warnings.join(),
      /lonely#\d are missing/,
    );

    // The journal of a young cluster still has every entry.
    Deno.writeTextFileSync(`${third}/default.db`, "damage".repeat(1000));
    Deno.removeSync(`${third}/default.db-wal`);
    assertMatch((await save(third)).err, /default.db is damaged/);
    assertEquals({ ...await savedKeys(path), lonely }, { ...keys, lonely });

    await save(stale);
    const { plain } = await savedKeys(path);
    const damage = (name: string, find: (bytes: Buffer) => number) => {
      const bytes = readFileSync(`${stale}/${name}`);
      bytes[find(bytes)]! ^= 1;
      Deno.writeFileSync(`${stale}/${name}`, bytes);
    };
    damage("default.db-log.1", () => 100);
    damage(
      "default.db",
      (bytes) => bytes.toString("latin1").search(/\w{8}(-\w{4}){3}/),
    );
    assertMatch((await save(stale)).err, /lacks default/);
    assertEquals((await savedKeys(path))["plain"], plain);
    damage("default.db", () => 0);
    assertMatch((await save(stale)).err, /recovered-g\d/);
    assert(
      Object.values(await savedKeys(path)).some((one) =>
        isDeepStrictEqual(one, plain)
      ),
    );
  },
);

/** Starts `--follow`, and waits until it has caught up. */
async function startFollower(cluster: TestCluster, ...args: string[]) {
  const child = start(
    ["backup", cluster.path("archive"), "--follow", ...args],
    { env: endpoints(cluster) },
  );
  const log = new OutputReader(child.stderr);
  await log.until(/following/);
  return Object.assign(child, { log });
}

type Moment = Awaited<ReturnType<typeof change>>;

/** The archive says that the database `lonely` was deleted, and has it only for earlier times. */
async function checkDeletedDatabase(
  cluster: TestCluster,
  path: string,
): Promise<void> {
  assertMatch(
    (await runOn(cluster, "backup", "--verify", path)).out,
    /lonely#0 .* deleted/,
  );
  await assertRejects(
    () => openBackup(path, { database: "lonely" }),
    DkvError,
    "--at",
  );
}

/** The archive has the keys of each moment, and from the fourth moment on also a user. */
async function checkMoments(
  path: string,
  moments: readonly Moment[],
): Promise<void> {
  for (const [at, { atMs, keys }] of moments.entries()) {
    assertEquals(await savedKeys(path, { atMs }), keys, `moment ${at}`);
    assertEquals(
      (await openBackup(path, { atMs })).users.length,
      Number(at > 2),
    );
  }
}

/** Times outside the archive or in the gap of `default` are refused. `plain` has no gap. */
async function checkGap(path: string, lost: Moment): Promise<void> {
  for (const atMs of [1, lost.atMs, Date.now()]) {
    await assertRejects(
      () => openBackup(path, { atMs }),
      DkvError,
      "only from",
    );
  }
  const plain = await savedKeys(path, { atMs: lost.atMs, database: "plain" });
  assertEquals(plain, { plain: lost.keys["plain"]! });
}

/** Follows with a short retention, and calls `write` until the follower has deleted old files. */
async function checkRetention(
  cluster: TestCluster,
  { path, moments, write }: {
    path: string;
    moments: Moment[];
    write: () => Promise<Moment>;
  },
): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const { number } = archiveFiles(path).at(-1)!;
  const follower = stack.use(await startFollower(cluster, "--retain", "2s"));
  // The start takes one number, and each of two new bases takes another.
  while (archiveFiles(path)[0]!.number < number + 3) {
    moments.push(await write());
    await delay(200); // Limits the number of moments, each of which is restored below.
  }
  await follower[Symbol.asyncDispose]();
  const horizonMs = Deno.statSync(archiveFiles(path)[0]!.path).mtime!
    .getTime();
  assertGreater(Date.now() - horizonMs, 2000);
  for (
    const { atMs, keys } of moments.filter(({ atMs }) => atMs > horizonMs + 10)
  ) {
    assertEquals(await savedKeys(path, { atMs }), keys);
  }
}

clusterTest(
  "backup --follow: covers interruptions, reports gaps, and keeps its retention",
  { settings: { catchUpEntries: 10 } },
  async (cluster) => {
    await using stack = new AsyncDisposableStack();
    const path = cluster.path("archive");
    const first = stack.use(await startFollower(cluster));
    assertMatch(
      (await runOn(cluster, "backup", path, "--follow")).err,
      /Another/,
    );
    const clients = await clientsOf(cluster, stack);
    const main = clients.get("default")!;
    const moments = [await change(clients)];
    const leader = await cluster.leader();
    await cluster.kill(leader);
    await cluster.restart(leader);
    moments.push(await change(clients));
    const covered = () => {
      const atMs = Date.now();
      return eventually("the follower", () => openBackup(path, { atMs }));
    };
    await covered();
    await main.databases.delete("lonely");
    clients.delete("lonely");
    await first.log.until(/lonely#0 was deleted/);
    await checkDeletedDatabase(cluster, path);

    first.kill("SIGKILL");
    await first.status;
    Deno.writeTextFileSync(archiveFiles(path).at(-1)!.path, "dkv ba", {
      append: true,
    });
    moments.push(await change(clients));
    await new Users(main).add("ann", "secret");
    clients.set(
      "late",
      stack.use(
        await (await createDatabase(cluster, { name: "late" })).connect(),
      ),
    );
    moments.push(await change(clients), await change(clients));
    const second = stack.use(await startFollower(cluster));
    // Compacting to the current revision leaves no gap while the follower runs.
    moments.push(await change(clients));
    await compact(cluster);
    second.kill("SIGTERM");
    assertEquals((await second.status).code, 0);

    const lost = await change(clients);
    await change(clients);
    await compact(cluster);
    const third = stack.use(await startFollower(cluster));
    assertMatch(third.log.text, /gap: .* default/);
    moments.push(await change(clients));
    await third[Symbol.asyncDispose]();
    await checkMoments(path, moments);
    await checkGap(path, lost);

    const write = () => change(clients);
    await checkRetention(cluster, { path, moments, write });
    Deno.removeSync(archiveFiles(path)[1]!.path);
    await assertRejects(
      () => openBackup(path),
      DkvError,
      "missing or truncated",
    );
  },
);

/** Returns when every node has removed the history of `default`. */
async function compact(cluster: TestCluster): Promise<void> {
  for (const address of cluster.addresses) {
    using etcd = await GrpcClient.open(address, ETCD_API);
    const { header: { revision } } = await etcd.unary<
      { header: { revision: string } }
    >("KV.Put", { key: Buffer.from("c") });
    await etcd.unary("KV.Compact", { revision, physical: true });
  }
}
