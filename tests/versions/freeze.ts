/**
 * Writes the files that freeze the formats of this release, for `release_integration_test.ts`:
 *
 *     deno run -A --deny-sys=hostname tests/versions/freeze.ts
 *
 * It replaces the folder that is named after the release, and no other folder. Run it only while
 * you prepare the release. Later releases must read these files as they are.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { rmSync } from "node:fs";
import { fromLatin1 } from "../../base/encoding/latin1.ts";
import { RELEASE } from "../../base/version.ts";
import { fetchBackup } from "../../cli/backup.ts";
import { Admin } from "../../client/admin.ts";
import { closeTenant } from "../../client/admin/closed_tenants.ts";
import { type Client, connect } from "../../client/client.ts";
import { openKv } from "../../client/denokv/kv.ts";
import type { Keyspace } from "../../client/keyspace.ts";
import { LowLevel } from "../../client/low_level.ts";
import { Users } from "../../client/users.ts";
import { FULL_BACKUP } from "../../cluster/backup/request.ts";
import { saveBackup } from "../../cluster/backup/save.ts";
import { is, unchecked } from "../../mod.ts";
import { CommandLine } from "../cli/command_line.ts";
import { aborted } from "../client/helpers.ts";
import { tenantsBeside } from "../client/tenants/other_client.ts";
import { followInto } from "../cluster/backup/contents.ts";
import { eventually, ONE_NODE, TestCluster } from "../harness/cluster.ts";
import { ROOT } from "../harness/needs.ts";
import {
  bodyDecoder,
  filesIn,
  type RecordedCall,
  writePacked,
} from "./frozen.ts";
import { fillSecured } from "./secured_16.ts";
import { fillUpgraded } from "./upgraded_17.ts";
import { fillVersion16 } from "./version_16.ts";
import { fillVersion17, notesOf } from "./version_17.ts";

const CENTURY_MS = 100 * 365 * 86_400_000;
const DAY_MS = 86_400_000;
/** The files are dated back to this time, so that they are in the past on every machine. */
const ORIGIN_MS = Date.UTC(2025, 0);
/** In the database `events`, these shard keys end up in three different shards. */
const OWNERS = ["ann/", "bob/", "eve/", "joe/", "kim/"];

/** The error of the dead letters. Its real stack would put this machine's paths into the files. */
const FAILURE = Object.assign(new Error("failed"), { stack: "Error: failed" });

/** Gives a shard key one of each kind of state. */
async function fill(
  root: Client,
  { prefix, stack }: { prefix: string; stack: AsyncDisposableStack },
) {
  const kv = root.prefix(prefix);
  await kv.put("key", "old");
  await kv.put("key", prefix);
  await kv.put("expiring", "", { ttlMs: CENTURY_MS });
  await kv.put("renewed", "", { ttlMs: DAY_MS });
  await kv.expire("renewed", 2 * CENTURY_MS);
  await kv.put("deleted", "");
  await kv.delete("deleted");
  const lease = stack.use(await kv.lease({ ttlMs: DAY_MS }));
  await kv.put("leased", "", { lease: lease.id });
  stack.use(await kv.lock("lock", { ttlMs: DAY_MS }));
  stack.use(await kv.election("chair").campaign("ann", { ttlMs: DAY_MS }));
  await kv.indexes.create({ prefix: "user/", name: "email", unique: true });
  await kv.put("user/1", '{"email":"a@b.c"}');
  await kv.put("fare/1", "200");
  await fillScores(kv);
  await fillQueues(kv, stack);
}

/**
 * Adds an index with a descending field, and deletes through it. That puts the bounds `$gt` and
 * `$lte` into a log entry. The scores 1 and 4 remain.
 */
async function fillScores(kv: Keyspace) {
  const scores = scoresOf(kv);
  for (const score of [1, 2, 3, 4]) await scores.put(`${score}`, { score });
  await scores.by("best").delete({ range: { gt: 1, lte: 3 } });
}

function scoresOf(kv: Keyspace) {
  return kv.collection("score/", unchecked<{ score: number }>(), {
    indexes: { best: { fields: ["-score"] } },
  });
}

/** Adds a message in each state, a kept id and a schedule. */
async function fillQueues(kv: Keyspace, stack: AsyncDisposableStack) {
  const mail = kv.queue("mail");
  await mail.configure({ defaults: { priority: 2 } });
  await mail.enqueue("dead", { id: "dead", backoffMs: [] });
  {
    await using _ = await mail.listen(
      () => Promise.reject(FAILURE),
      { onError() {} },
    );
    await eventually(
      "a dead letter",
      async () => (await mail.status()).dead === 1,
    );
  }
  await mail.enqueue("ready", { id: "ready", orderingKey: "order" });
  await mail.enqueue("blocked", { id: "blocked", orderingKey: "order" });
  await mail.enqueue("delayed", { id: "delayed", delayMs: CENTURY_MS });
  await kv.queue("reports").schedule("rare", "sales", { everyMs: CENTURY_MS });

  const videos = kv.queue("videos");
  await videos.configure({ keep: { ageMs: CENTURY_MS, bytes: 1_000_000 } });
  await videos.enqueue("cat", { id: "completed", keepIdMs: CENTURY_MS });
  {
    await using _ = await videos.listen((_, { complete }) => complete("done"));
    await videos.result("completed");
  }

  const scans = kv.queue("scans");
  await scans.enqueue("running", { id: "running" });
  const started = Promise.withResolvers<void>();
  const ended = Promise.withResolvers<void>();
  const handler = () => {
    started.resolve();
    return ended.promise;
  };
  stack.use(await scans.listen(handler, { leaseTtlMs: DAY_MS }));
  stack.defer(ended.resolve);
  await started.promise;
}

/** Writes the state of all databases, and splits `events` afterwards. */
async function fillCluster(
  cluster: TestCluster,
  stack: AsyncDisposableStack,
): Promise<void> {
  const admin = stack.use(await connect(cluster.addresses));
  await admin.databases.create("events", {
    shards: 1,
    quota: { keys: 10_000 },
  });
  const events = stack.use(
    await connect(cluster.addresses, { database: "events" }),
  );
  await fill(admin, { prefix: "ann/", stack });
  for (const prefix of OWNERS) await fill(events, { prefix, stack });
  const staff = tenantsBeside(events).collection(
    "staff/",
    unchecked<{ email: string }>(),
    {
      indexes: { email: { unique: true } },
    },
  );
  await staff.of("ann").put("1", { email: "d@e.f" });
  await events.tenants.queue("welcome").of("ann").enqueue("hi", { id: "hi" });
  await using denoKv = await openKv(cluster.addresses);
  await denoKv.set(["date"], new Date(7));
  await denoKv.set(["expiring"], 1, { expireIn: CENTURY_MS });
  await denoKv.enqueue("work");
  const users = new Users(admin);
  await users.add("ann", "correct horse battery staple");
  await users.addRole("reader");
  await users.grantPermission("reader", "read", { prefix: "ann/" });
  await users.grantRole("ann", "reader");
  await admin.databases.split("events", { shards: 3 });
  await admin.databases.setShardsMax("events", 8);
  await admin.databases.setReplicas("events", 5);
  for (const prefix of OWNERS) {
    await events.put(`${prefix}late`, "after the split");
  }
}

/**
 * Deletes keys in batches: a prefix in all shards and a tenant in `orders`, and all of `scratch`.
 */
async function deleteInBatches(cluster: TestCluster): Promise<void> {
  await using root = await connect(cluster.addresses);
  const create = async (database: string, prefixOf: (at: number) => string) => {
    await root.databases.create(database, { shards: 2 });
    const kv = await connect(cluster.addresses, {
      database,
      timeoutMs: 60_000,
    });
    await Promise.all(
      Array.from({ length: 3600 }, (_, at) => kv.put(prefixOf(at) + at, "")),
    );
    return kv;
  };
  await using orders = await create(
    "orders",
    (at) => at < 1100 ? "erased/" : `old${at}/`,
  );
  await orders.put("kept/1", "before");
  await orders.deleteRange({ prefix: "old", partial: true });
  await orders.tenants.erase("erased");
  await orders.put("old2000/2000", "after");
  await using scratch = await create("scratch", (at) => `${at}/`);
  await new Admin(scratch).clear();
  await scratch.put("7/7", "after");
}

/** Calls that need nothing but the frozen directory, and the calls before them. */
async function makeReplayableCalls(events: Client): Promise<void> {
  const kv = events.prefix("bob/");
  await kv.put("new/put", "value", { ttlMs: CENTURY_MS });
  await kv.increment("new/count", { by: 5 });
  await kv.append("new/log", "line");
  await kv.getMany(["key", "absent"]);
  await kv.transaction(async (tx) => {
    tx.put("new/copy", (await tx.get("key"))!.value);
  });
  await kv.delete("late");
  await kv.put("user/2", '{"email":"a@b.c"}').catch(() => {});
  await kv.queue("new").enqueue("work", { id: "job", priority: 3 });
  await kv.queue("mail").status();
  await new LowLevel(kv).keepAlive((await kv.get("leased"))!.lease);
  await kv.tryLock("lock");
  await Array.fromAsync(
    new LowLevel(kv).indexes.query(
      { prefix: "user/", name: "email" },
      { equals: ["a@b.c"] },
    ),
  );
  await scoresOf(kv).by("best").count({ range: { gt: 1, lte: 4 } });
  await scoresOf(kv).page({ where: { score: is({ gte: 2 }) } });
  await scoresOf(kv).by("best").totals({ of: "score", groupBy: "score" });
  await notesOf(kv).put("1", { text: "Wi-Fi" });
  await notesOf(kv).by("text").count({ search: "wifi" });
  await kv.queue("mail").cancel("dead");
  await closeTenant(events, fromLatin1("closed/"));
  await Array.fromAsync(events.list());
  await events.count();
  await events.databases.list();
}

/** Calls that keep a stream open. */
async function makeStreamingCalls(
  events: Client,
  other: Client,
): Promise<void> {
  const kv = events.prefix("bob/");
  await using watch = kv.watch({ prefix: "watched", partial: true });
  await watch.started();
  await kv.put("watched", "");
  await watch.next();
  const queue = kv.queue("new");
  await using _ = await queue.listen(() => {});
  await eventually(
    "a finished job",
    async () => await queue.get("job") === null,
  );
  const cancelled = kv.queue("cancelled");
  const heard = Promise.withResolvers<void>();
  await cancelled.enqueue("");
  await using _listener = await cancelled.listen(async ({ id }, { signal }) => {
    // Another client cancels the job, so the node must tell the listener on its stream.
    await other.prefix("bob/").queue("cancelled").cancel(id);
    await aborted(signal);
    heard.resolve();
  });
  await heard.promise;
}

/** Records what the client library sends over `fetch`, and what the node responds. */
async function recordCalls(cluster: TestCluster): Promise<RecordedCall[]> {
  const posts: (
    & Pick<RecordedCall, "path" | "headers" | "isReplayable">
    & Record<"request" | "response", Uint8Array[]>
  )[] = [];
  let isReplayable = true;
  const { fetch } = globalThis;
  globalThis.fetch = async (url, init) => {
    const request = new Request(url, init);
    const post = {
      path: new URL(request.url).pathname,
      headers: Object.fromEntries(request.headers),
      isReplayable,
      request: [await request.bytes()],
      response: [] as Uint8Array[],
    };
    posts.push(post);
    const response = await fetch(url, init);
    const copying = new TransformStream<Uint8Array, Uint8Array>({
      transform(chunk, queue) {
        post.response.push(chunk.slice());
        queue.enqueue(chunk);
      },
    });
    return new Response(response.body?.pipeThrough(copying), response);
  };
  {
    await using events = await connect(`http://${cluster.addresses[0]}`, {
      database: "events",
      timeoutMs: 60_000,
    });
    await makeReplayableCalls(events);
    isReplayable = false;
    await using other = await connect(cluster.addresses, {
      database: "events",
    });
    await makeStreamingCalls(events, other);
  }
  globalThis.fetch = fetch;
  const decode = await bodyDecoder();
  return posts.map((post) => {
    const bodyOf = (side: "request" | "response") => {
      const body = Buffer.concat(post[side]);
      return {
        base64: body.toString("base64"),
        messages: decode(post.path, side, body),
      };
    };
    return {
      ...post,
      // The client cancels a call whose answer it no longer needs, which leaves no status to
      // compare.
      isReplayable: post.isReplayable &&
        Buffer.concat(post.response).includes("grpc-status"),
      request: bodyOf("request"),
      response: bodyOf("response"),
    };
  });
}

/**
 * The node runs in this process, and is idle. So this is what a kill would leave: the last writes
 * are only in the journal. The reserve has no contents.
 */
function packDirectory(cluster: TestCluster, folder: string): void {
  const { "groups.reserve": _, ...files } = filesIn(cluster.dataDir("node1"));
  writePacked(`${folder}/directory.json.br`, { files });
}

async function freezeSecured(folder: string): Promise<void> {
  Deno.mkdirSync(folder);
  await using cluster = await TestCluster.start(ONE_NODE);
  await fillSecured(cluster);
  packDirectory(cluster, folder);
}

async function freezeUpgraded(folder: string): Promise<void> {
  Deno.mkdirSync(folder);
  await using cluster = await TestCluster.start({
    ...ONE_NODE,
    hasOldVersion: true,
  });
  await fillUpgraded(cluster);
  packDirectory(cluster, folder);
  await using client = await connect(cluster.addresses);
  await saveBackup(fetchBackup(client, { request: FULL_BACKUP }), {
    path: `${folder}/all.backup`,
  });
}

async function freeze(folder: string): Promise<void> {
  rmSync(folder, { recursive: true, force: true });
  Deno.mkdirSync(folder);
  await using cluster = await TestCluster.start(ONE_NODE);
  await using client = await connect(cluster.addresses);
  // Holds the leases and locks until all files are written.
  await using stack = new AsyncDisposableStack();
  {
    const based = Promise.withResolvers<void>();
    await using _ = followInto(`${folder}/followed`, {
      client,
      log: () => based.resolve(),
    });
    await based.promise;
    await fillCluster(cluster, stack);
    await deleteInBatches(cluster);
    await fillVersion16(cluster);
    await fillVersion17(cluster, stack);
  }
  Deno.removeSync(`${folder}/followed/lock`);
  await saveBackup(fetchBackup(client, { request: FULL_BACKUP }), {
    path: `${folder}/all.backup`,
  });
  const { code, err } = await new CommandLine(cluster).run(
    `export --file '${folder}/export.jsonl'`,
  );
  assertEquals(code, 0, err);
  packDirectory(cluster, folder);
  writePacked(`${folder}/calls.json.br`, await recordCalls(cluster));
}

const { now } = Date;
const shiftMs = ORIGIN_MS - now();
Date.now = () => now() + shiftMs;
const folder = `${ROOT}tests/versions/${RELEASE}`;
await freeze(folder);
await freezeSecured(`${folder}/secured`);
await freezeUpgraded(`${folder}/upgraded`);
