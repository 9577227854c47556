/**
 * `deno task torture recovery`: point-in-time recovery against a model. Takes about three minutes.
 *
 *     deno task torture recovery --moments 10 --steps 300 --seed 7
 *
 * Clients run transactions, TTLs and leases on every kind of database, while nodes,
 * `backup --follow` and `backup FILE` are killed. Random moments are then restored into new
 * clusters, where the first attempt or a node is killed. Fails if a file or a database is ever
 * visible with other contents than the model's.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { existsSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { hasCode } from "../../base/errors.ts";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { type Client, connect } from "../../client/client.ts";
import { LowLevel } from "../../client/low_level.ts";
import { isOutage } from "../../client/transport/retry.ts";
import { liveKeys, savedKeys } from "../cluster/backup/contents.ts";
import {
  eventually,
  eventuallyMatches,
  TestCluster,
} from "../harness/cluster.ts";
import { denoArgs } from "../harness/dkv.ts";
import { createKinds, KINDS } from "../harness/kinds.ts";
import { tempDir } from "../harness/needs.ts";
import { Random } from "../sim/random.ts";
import { NEW_SEED, optionsOf } from "../harness/options.ts";

const timeoutMs = 60_000;
/** Longer than a run, so that nothing expires at a moment that the model doesn't know. */
const ttlMs = 3_600_000;
/** Each is a shard key with one writer. */
const OWNERS = ["ann", "bob", "eve", "joe"];
const STEPS_PER_FAULT = 20;

interface Modelled {
  readonly value: string;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  /** The id of a lease, which is small, or a TTL. */
  readonly lease: bigint | "ttl";
}

/** By database and key. */
type Model = Record<string, Record<string, Modelled>>;

interface Moment {
  readonly atMs: number;
  readonly model: Model;
}

const options = optionsOf({ moments: 10, steps: 300, seed: NEW_SEED });
const { seed } = options;
const random = new Random(seed);
let lastLease = 0n;

function dkv({ addresses }: TestCluster, ...args: string[]): Subprocess {
  return new Subprocess(Deno.execPath(), {
    args: denoArgs([...args, `--endpoints=${addresses}`]),
  });
}

/** Makes one random change to an owner's keys, in the database and in its model. */
async function change(
  kv: Client,
  { owner, keys, hasLeases }: {
    owner: string;
    keys: Model[string];
    hasLeases: boolean;
  },
): Promise<void> {
  const [first = "", second = "", gone = ""] = random.sample([..."abcdefgh"], 3)
    .map((name) => `${owner}/${name}`);
  const value = random.hex(8);
  const held = keys[first]?.lease ?? 0n;
  if (held !== "ttl" && held !== 0n && random.chance(400)) {
    await new LowLevel(kv).revoke(held);
    for (const key in keys) if (keys[key]!.lease === held) delete keys[key];
    return;
  }
  const lease = random.pick([0n, "ttl", hasLeases ? ++lastLease : 0n] as const);
  if (lease !== "ttl" && lease !== 0n) {
    await new LowLevel(kv).grant({ lease, ttlMs });
  }
  const expiry = lease === "ttl" ? { ttlMs } : lease === 0n ? {} : { lease };
  const { succeeded, revision } = await new LowLevel(kv).transact({
    compares: [{ key: first, modRevision: keys[first]?.modRevision ?? 0 }],
    then: [
      { type: "put", key: first, value, ...expiry },
      { type: "put", key: second, value, ...expiry },
      { type: "delete", key: gone },
    ],
  });
  assert(succeeded && revision !== undefined);
  delete keys[gone];
  for (const key of [first, second]) {
    const { createRevision = revision, version = 0 } = keys[key] ?? {};
    keys[key] = {
      value,
      createRevision,
      modRevision: revision,
      version: version + 1,
      lease,
    };
  }
}

async function restartNode(cluster: TestCluster): Promise<void> {
  const id = random.pick(cluster.ids);
  await cluster.kill(id);
  await cluster.restart(id);
}

/** Kills a command or a node, at a random point after the command has begun its work. */
async function interrupt(
  command: Subprocess,
  { cluster, hasBegun, withinMs }: {
    cluster: TestCluster;
    hasBegun(): boolean | Promise<boolean>;
    withinMs: number;
  },
): Promise<void> {
  await eventually(
    "the command",
    () => command.exit !== null || hasBegun(),
    timeoutMs,
  );
  await delay(random.below(withinMs));
  if (random.chance(500)) command.kill("SIGKILL");
  else await restartNode(cluster);
}

async function interruptBackup(
  cluster: TestCluster,
  clients: ReadonlyMap<string, Client>,
): Promise<void> {
  await using dir = await tempDir();
  const path = `${dir.path}/file`;
  await using backup = dkv(cluster, "backup", path);
  const hasBegun = () => [...Deno.readDirSync(dir.path)].length > 0;
  await interrupt(backup, { cluster, hasBegun, withinMs: 50 });
  const isVisible = (await backup.exited).code === 0 || existsSync(path);
  if (isVisible) assertEquals(await savedKeys(path), await liveKeys(clients));
  console.log(`interrupted backup: ${isVisible ? "complete" : "no file"}`);
}

async function record(archive: string, steps: number): Promise<Moment[]> {
  await using stack = new AsyncDisposableStack();
  const cluster = stack.use(await TestCluster.start());
  const follow = () => stack.use(dkv(cluster, "backup", archive, "--follow"));
  let follower = follow();
  const following = () =>
    eventuallyMatches(() => follower.output, /following\s*$/);
  await following();
  const model: Model = {};
  const clients = new Map<string, Client>();
  for (const { name, connect } of await createKinds(cluster)) {
    clients.set(name, stack.use(await connect({ timeoutMs })));
    model[name] = {};
  }
  const moments: Moment[] = [];
  for (let step = 1; step <= steps; step++) {
    const fault = step % STEPS_PER_FAULT === 0
      ? ["backup", "follower", "node"][step / STEPS_PER_FAULT % 3]
      : null;
    if (fault === "backup") await interruptBackup(cluster, clients);
    if (fault === "follower") {
      follower.kill("SIGKILL");
      await follower.exited;
      follower = follow();
    }
    const changes = [...clients].flatMap(([name, kv]) =>
      OWNERS.map((owner) =>
        change(kv, { owner, keys: model[name]!, hasLeases: name !== "sharded" })
      )
    );
    await Promise.all([...changes, fault === "node" && restartNode(cluster)]);
    const atMs = Date.now();
    moments.push({ atMs, model: structuredClone(model) });
    await eventually("the next millisecond", () => Date.now() > atMs);
  }
  await following();
  await follower.stop();
  return moments;
}

/** The keys of a database; null while clients can't see any. */
async function visible(
  { addresses }: TestCluster,
  { database, timeoutMs }: { database: string; timeoutMs: number },
): Promise<Model[string] | null> {
  try {
    await using kv = await connect(addresses, { database, timeoutMs });
    const keys: Model[string] = {};
    for await (const entry of kv.list({ prefix: "" })) {
      const { key, createRevision, modRevision, version } = entry;
      const lease = entry.lease > lastLease ? "ttl" : entry.lease;
      keys[key] = {
        value: entry.text(),
        createRevision,
        modRevision,
        version,
        lease,
      };
      if (lease === 0n) continue;
      const leftMs = await kv.ttl(key) ?? 0;
      assert(leftMs > 0 && leftMs <= ttlMs, `${key} has ${leftMs} ms left`);
    }
    return Object.keys(keys).length === 0 ? null : keys;
  } catch (error) {
    if (hasCode(error, "DATABASE_NOT_FOUND")) return null;
    if (isOutage(error)) return null;
    throw error;
  }
}

async function recover(archive: string, { atMs, model }: Moment) {
  await using cluster = await TestCluster.start();
  await using admin = await connect(cluster.addresses, { timeoutMs });
  const at = new Date(atMs).toISOString();
  await using first = dkv(cluster, "restore", archive, "--at", at);
  const hasBegun = async () => "restoring" in await admin.databases.list();
  await interrupt(first, { cluster, hasBegun, withinMs: 500 });
  await Promise.all(KINDS.map(async ({ name: database }) => {
    const keys = await visible(cluster, { database, timeoutMs: 1000 });
    if (keys !== null) {
      assertEquals(keys, model[database], `part of ${database}`);
    }
  }));
  let outcome = "the first attempt finished";
  if ((await first.exited).code !== 0) {
    // It is refused if the first one was killed after its commit.
    await using second = dkv(cluster, "restore", archive, "--at", at);
    await second.exited;
    outcome = `repeated: ${second.output.trim()}`;
  }
  for (const { name: database } of KINDS) {
    const keys = await visible(cluster, { database, timeoutMs });
    assertEquals(keys, model[database], `${database} at ${at}; ${outcome}`);
  }
  console.log(`${at} matches the model; ${outcome}`);
}

console.log(`seed ${seed}`);
await using archive = await tempDir();
const moments = await record(archive.path, options.steps);
for (const moment of random.sample(moments, options.moments)) {
  await recover(archive.path, moment);
}
