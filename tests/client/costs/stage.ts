/**
 * The database that the calls of `reads.ts` read. It has a few things that the calls ask for, and
 * `size` others of each kind, as near to them as possible: in the same collection, index or queue.
 *
 * The database has a past of the same size, and all its keys are in runs, the oldest first:
 *
 * 1. the first versions
 * 2. deletes, overwrites and renewals whose history has ended
 * 3. deletes, overwrites and renewals that are still in the history
 *
 * @module
 */

import {
  type Client,
  type Keyspace,
  unchecked,
} from "../../../client/client.ts";
import { Kv } from "../../../client/denokv/kv.ts";
import { defaultSerializer } from "../../../client/denokv/serializer.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { Users } from "../../../client/users.ts";
import { requestsOf } from "../../../client/key_reader.ts";
import { contestOf } from "../../../client/recipes/candidate.ts";
import type { Flusher } from "../../costs/flusher.ts";
import { times } from "../../costs/scenario.ts";
import { ETCD_API, GrpcClient } from "../../harness/grpc_client.ts";
import { passedMoment } from "../helpers.ts";

/** Nothing expires or is renewed during the test. */
export const ttlMs = 3_600_000;
/** The keys of the users who live in Oslo. They sort into the middle of the other users. */
export const FEW = ["m1", "m2", "m3"];
/** Queues, schedules, indexes and the like are expensive, so there is one for this many keys. */
const KEYS_PER_OBJECT = 20;
/** Even the small size exceeds the entries that the query of an index reads ahead. */
export const SIZES = { small: 40, large: 4000 } as const;

/** The deleted keys that this many reads pass outweigh a merge of the large database. */
const POLLS = 400;

export type Stage = Awaited<ReturnType<typeof buildStage>>;

export function userNamed(key: string) {
  const city = FEW.includes(key) ? "Oslo" : "Rome";
  return { email: `${key}@example.com`, city, tags: ["a", city] };
}

function usersIn(kv: Keyspace) {
  return kv.collection("user/", unchecked<ReturnType<typeof userNamed>>(), {
    indexes: { email: { unique: true }, city: {}, tags: {} },
  });
}

function denoKvOf(client: Client): Kv {
  const serializer = defaultSerializer();
  return new Kv(client, { name: "deno", serializer, concurrency: 1 });
}

/** Names of equal length. One half sorts before `FEW`, and the other half after them. */
function otherNames(count: number): string[] {
  return times(count, (at) => (at % 2 ? "a" : "z") + `${at}`.padStart(5, "0"));
}

/** Names that sort before, between and after `FEW`. */
function formerNames(count: number): string[] {
  return times(count, (at) => `m${at % 4}-${at}`);
}

/** What a stage is built with. */
interface Site extends Record<"client" | "sharded", Client> {
  readonly flusher: Flusher;
}

/** Fills the databases of two clients. Everything that runs ends when the clients close. */
export async function buildStage(site: Site, size: number) {
  const { client, sharded, flusher } = site;
  const kv = client.prefix("app/");
  const objects = otherNames(size / KEYS_PER_OBJECT);
  await addKeys(site, size);
  await addQueues(client, objects);
  const lease = await addLeases(kv, objects);
  const removeFormer = await addFormer(client, { size, lease });
  flusher.flush();
  await removeFormer();
  await renewHits(kv, { objects, ttlMs: 2 * ttlMs });
  await endHistory(client);
  flusher.flush();
  await pollAmongFormer(kv, lease);
  flusher.flush();
  const { revision: firstRevision } = await kv.put("old", "1");
  await addRecentPast(site, size);
  await kv.put("leased", "1", { lease });
  const time = await passedMoment(client);
  // The last change, for the calls that read the history.
  const { revision } = await kv.put(
    "user/m1",
    JSON.stringify(userNamed("m1"), null, 1),
  );
  flusher.flush();
  return {
    client,
    sharded,
    kv,
    users: usersIn(kv),
    denoKv: denoKvOf(client),
    lease,
    time,
    firstRevision,
    revision,
    userCount: FEW.length + size,
    hitCount: FEW.length + objects.length,
  };
}

async function addKeys({ client, sharded }: Site, size: number): Promise<void> {
  const kv = client.prefix("app/"), users = usersIn(kv);
  const denoKv = denoKvOf(client);
  const names = [...FEW, ...otherNames(size)];
  await kv.transaction((tx) => {
    for (const name of names) users.in(tx).put(name, userNamed(name));
  });
  await kv.transaction((tx) => {
    for (const name of names) tx.put(`gone/${name}`, "1");
    for (const name of FEW) tx.put(`few/:${name}`, "{}");
  });
  const objects = otherNames(size / KEYS_PER_OBJECT);
  await Promise.all([...FEW, ...objects].flatMap((name) => [
    denoKv.set([name], name),
    kv.put(`hits/:${name}`, "1", { ttlMs }),
    kv.indexes.create({ prefix: `indexed/${name}/`, name: "n" }),
    new Users(client).addRole(name),
    new Users(client).add(name),
  ]));
  // All but one of these keys have no tenant.
  await Promise.all(
    ["app/few/1", ...otherNames(size / 2)].map((key) => sharded.put(key, "1")),
  );
}

/**
 * Adds keys, index entries, tenants, candidates and messages next to the targets of the calls.
 * Returns a function that removes these additions.
 */
async function addFormer(
  client: Client,
  { size, lease }: { size: number; lease: bigint },
): Promise<() => Promise<void>> {
  const kv = client.prefix("app/"), users = usersIn(kv);
  const denoKv = denoKvOf(client), mail = kv.queue("mail");
  const names = formerNames(size / KEYS_PER_OBJECT);
  const movers = otherNames(names.length);
  const { candidates } = contestOf(requestsOf(kv), "calm");
  const keys = names.flatMap((name) => [
    `app/ended/${name}`,
    `app/few/:${name}`,
    `a${name}/key`,
  ]);
  await Promise.all([
    ...keys.map((key) => client.put(key, "{}")),
    ...movers.map((name) =>
      users.put(name, { ...userNamed(name), city: "Oslo" })
    ),
    ...names.flatMap((name) => [
      users.put(name, { ...userNamed(name), city: "Paris" }),
      denoKv.set([name], name),
      kv.put(`hits/:${name}`, "1", { ttlMs }),
      kv.put(`leased/${name}`, "1", { lease }),
      candidates.put(name, ""),
      mail.enqueue("", { id: name }),
    ]),
    ...FEW.map((name) => kv.put(`ended/${name}`, "1")),
  ]);
  return async () => {
    await Promise.all([
      ...keys.map((key) => client.delete(key)),
      ...movers.map((name) => users.put(name, userNamed(name))),
      ...names.flatMap((name) => [
        users.delete(name),
        denoKv.delete([name]),
        kv.delete(`hits/:${name}`),
        kv.delete(`leased/${name}`),
        candidates.delete(name),
        mail.cancel(name),
        kv.put("busy", name),
      ]),
    ]);
  };
}

/** Reads past the deleted keys of both trees, often enough to make their merges due. */
async function pollAmongFormer(kv: Keyspace, lease: bigint): Promise<void> {
  await Promise.all(
    times(POLLS, () => [
      Array.fromAsync(kv.list({ prefix: "ended/" })),
      new LowLevel(kv).timeToLive(lease, { withKeys: true }),
    ]).flat(),
  );
}

/** Deletes, overwrites and renews keys. */
async function addRecentPast({ client }: Site, size: number): Promise<void> {
  const kv = client.prefix("app/");
  const objects = otherNames(size / KEYS_PER_OBJECT);
  await kv.deleteRange({ prefix: "gone/" });
  await Promise.all([
    ...FEW.map((name) => kv.put(`gone/${name}`, "1")),
    ...objects.map((name) => kv.put("busy", name)),
    renewHits(kv, { objects, ttlMs: 3 * ttlMs }),
  ]);
}

async function renewHits(
  kv: Keyspace,
  { objects, ttlMs }: { objects: string[]; ttlMs: number },
): Promise<void> {
  await Promise.all(
    [...FEW, ...objects].map((name) => kv.expire(`hits/:${name}`, ttlMs)),
  );
}

/** Compacts the whole history. Only etcd's API can wait until the rows are removed. */
async function endHistory(client: Client): Promise<void> {
  // A compaction keeps the deletes of its own revision.
  const { revision } = await client.put("app/busy", "");
  using etcd = await GrpcClient.open(client.endpoints[0]!, ETCD_API);
  await etcd.unary(
    "KV.Compact",
    { revision, physical: true },
    { timeoutMs: 60_000 },
  );
}

async function addQueues(client: Client, others: string[]): Promise<void> {
  const all = client.tenants.queue("mail"), mail = all.of("app");
  {
    await using _ = await all.listen(({ id }) => {
      if (id === "dead") throw new Error("Failed for the test");
      return "sent";
    }, { onError() {} });
    for (const id of ["dead", "done"]) {
      await mail.result(await mail.enqueue("", { id, backoffMs: [] })).catch(
        () => {},
      );
    }
  }
  await all.pause();
  const idle = client.prefix("app/idle/").queue("idle");
  const rarely = { cron: "0 0 29 2 *" };
  await idle.schedule("m1", "", rarely);
  for (const queue of [all, mail]) {
    await queue.listen(() => {}, { leaseTtlMs: ttlMs });
  }
  await Promise.all(others.flatMap((id) => [
    mail.enqueue("", { id }),
    mail.schedule(id, "", rarely),
    all.of(id).enqueue(""),
    client.tenants.queue("later").of(id).enqueue("", { delayMs: ttlMs }),
    idle.listen(() => {}, { leaseTtlMs: ttlMs }),
  ]));
  await client.tenants.queue("later").pause();
  await client.tenants.queue("later").of("app").enqueue("");
}

/** Returns a lease without keys. */
async function addLeases(kv: Keyspace, others: string[]): Promise<bigint> {
  const grant = async () => (await new LowLevel(kv).grant({ ttlMs })).lease;
  for (const name of ["calm", "crowded"]) {
    await kv.election(name).campaign("ann", { ttlMs });
  }
  // Real candidates would keep polling, and so disturb the meter.
  const { candidates } = contestOf(requestsOf(kv), "crowded");
  await Promise.all(
    others.map(async (name) =>
      candidates.put(name, "", { lease: await grant() })
    ),
  );
  // A node searches candidates without a lease like the others, but nobody must wait for them.
  const abandoned = contestOf(requestsOf(kv), "abandoned").candidates;
  await Promise.all(others.map((name) => abandoned.put(name, "")));
  return await grant();
}
