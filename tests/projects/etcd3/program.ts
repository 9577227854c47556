/**
 * A program for etcd that uses the npm package etcd3: keys, transactions, leases, watches, locks
 * and elections. `tests/service/etcd/etcd3_interop_test.ts` runs it on etcd and on dkv, where it
 * must print the same lines.
 *
 *     deno run -A --config tests/projects/etcd3/deno.json tests/projects/etcd3/program.ts
 *     HOST:PORT,… [failover]
 *
 * With `failover` it then prints the request to kill the leader, waits for a line on its standard
 * input, and goes on.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { type Election, Etcd3, type IKeyValue, type Watcher } from "etcd3";

const FAILOVER_PUTS = 30;
/** How long the client may wait for a new leader. */
const FAILOVER_MS_MAX = 20_000;
const RETRY_MS = 50;

/** How long to wait for news of an observer before opening another one. */
const OBSERVE_MS = 2000;
const [hosts = "", mode = ""] = Deno.args;
const client = new Etcd3({
  hosts: hosts.split(",").map((host) => `http://${host}`),
});

function print(name: string, value: unknown): void {
  console.log(`${name}: ${JSON.stringify(value)}`);
}

/** The result of a promise, or the class and message of its error. */
async function outcome(promise: PromiseLike<unknown>): Promise<unknown> {
  try {
    return await promise;
  } catch (error) {
    return `${(error as Error).constructor.name}: ${(error as Error).message}`;
  }
}

/** An entry without its revisions, which depend on earlier writes. */
function entryOf({ key, value, version }: IKeyValue): string[] {
  return [key.toString(), value.toString(), version];
}

async function keys(): Promise<void> {
  for (const name of ["a", "b", "c", "d"]) {
    await client.put(`key/${name}`).value(`${name}1`);
  }
  print("get", await client.get("key/a").string());
  print("missing", await client.get("key/nothing").string());
  const bytes = Uint8Array.from({ length: 256 }, (_, at) => at);
  await client.put("bytes").value(Buffer.from(bytes));
  print("bytes", await client.get("bytes").buffer());
  const previous = await client.put("key/a").value("a2").getPrevious();
  print("previous", entryOf(previous));
  print("all", await client.getAll().prefix("key/").strings());
  print("keys", await client.getAll().prefix("key/").keys());
  print("count", await client.getAll().prefix("key/").count());
  const sorted = client.getAll().prefix("key/").sort("Mod", "Descend");
  print("newest", await sorted.limit(2).keys());
  const range = client.getAll().inRange({ start: "key/b", end: "key/d" });
  print("range", await range.strings());
  const old = await client.getAll().prefix("key/").exec();
  await client.put("key/b").value("b2");
  const { revision } = old.header;
  print("past", await client.get("key/b").revision(revision).string());
  const { prev_kvs } = await client.delete().key("key/b").getPrevious()
    .then((entries) => ({ prev_kvs: entries.map(entryOf) }));
  print("deleted", prev_kvs);
  print("delete all", (await client.delete().prefix("key/")).deleted);
  const inside = client.namespace("inside/");
  await inside.put("x").value(1);
  print("namespace", [
    await inside.get("x").number(),
    await client.get("inside/x").string(),
  ]);
}

async function transactions(): Promise<void> {
  const create = () =>
    client.if("txn", "Version", "==", 0)
      .then(client.put("txn").value("made"))
      .else(client.get("txn"))
      .commit();
  print("create", (await create()).succeeded);
  const again = await create();
  const found = again.responses[0]?.response_range?.kvs[0];
  print("create again", [again.succeeded, found?.value.toString()]);
  const many = await client.if("txn", "Value", "==", "made")
    .and("txn", "Lease", "==", 0).and("none", "Create", "==", 0)
    .then(
      client.put("txn").value("changed"),
      client.delete().key("none"),
      client.get("txn"),
    ).commit();
  print("then", [
    many.succeeded,
    many.responses.map((response) =>
      (response as unknown as { response: string }).response
    ),
    many.responses[2]?.response_range.kvs.map(entryOf),
  ]);
  const twice = client.if("txn", "Version", ">", 0)
    .then(client.put("txn").value(1), client.put("txn").value(2)).commit();
  print("twice", await outcome(twice));
  await client.put("counter").value(0);
  const increment = () =>
    client.stm({ retries: 50 }).transact(async (tx) => {
      const value = await tx.get("counter").number() ?? 0;
      await tx.put("counter").value(value + 1);
    });
  await Promise.all(Array.from({ length: 5 }, increment));
  print("counter", await client.get("counter").number());
}

async function leases(): Promise<void> {
  const lease = client.lease(30);
  await lease.put("leased/1").value("x");
  await lease.put("leased/2").value("y");
  const ID = await lease.grant();
  await lease.keepaliveOnce();
  const left = await client.leaseClient.leaseTimeToLive({ ID, keys: true });
  print("time to live", [left.grantedTTL, left.keys.map(String).sort()]);
  await lease.revoke();
  print("revoked", await client.getAll().prefix("leased/").keys());
  print("revoke again", await outcome(client.leaseClient.leaseRevoke({ ID })));
  const put = client.put("leased/3").value("z").lease("12345");
  print("no lease", await outcome(put.exec()));
  const short = client.lease(2, { autoKeepAlive: false });
  await short.put("leased/short").value("x");
  while (await client.get("leased/short").string() !== null) {
    await sleep(100);
  }
  print("expired", true);
}

async function watches(): Promise<void> {
  const { header } = await client.put("watch/before").value(0);
  const events: unknown[] = [];
  const watcher = await client.watch().prefix("watch/").withPreviousKV()
    .create();
  follow(watcher, events);
  await client.put("watch/a").value(1);
  await client.put("watch/a").value(2);
  await client.delete().key("watch/a");
  await until(() => events.length === 3);
  print("watch", events);
  await watcher.cancel();
  await client.put("watch/after").value(3);
  const past: unknown[] = [];
  // `watcher` returns before it is connected, so that no event arrives before there are listeners.
  const late = client.watch().prefix("watch/")
    .startRevision(header.revision).watcher();
  follow(late, past);
  await until(() => past.length === 5);
  print("watch the past", past);
  await late.cancel();
}

function follow(watcher: Watcher, events: unknown[]): void {
  watcher.on("put", (entry, previous) => {
    events.push(["put", ...entryOf(entry), previous?.value.toString()]);
  });
  watcher.on("delete", (entry, previous) => {
    events.push(["delete", entry.key.toString(), previous?.value.toString()]);
  });
}

async function coordination(): Promise<void> {
  const lock = client.lock("mutex").ttl(10);
  await lock.acquire();
  print("second", await outcome(client.lock("mutex").ttl(10).acquire()));
  await lock.release();
  print("do", await client.lock("mutex").do(() => Promise.resolve("done")));
  const elections = ["one", "two"].map((name) => ({
    name,
    election: client.election("post", 10),
  }));
  const [one, two] = elections.map(({ name, election }) => {
    const campaign = election.campaign(name);
    const elected = new Promise<void>((resolve, reject) => {
      campaign.on("elected", resolve);
      campaign.on("error", reject);
    });
    return { campaign, elected, election };
  });
  if (one === undefined || two === undefined) throw new Error("No candidates");
  await Promise.race([one.elected, two.elected]);
  const leader = await one.election.leader();
  print("leader is a candidate", ["one", "two"].includes(leader ?? ""));
  const [winner, other] = leader === "one" ? [one, two] : [two, one];
  await winner.campaign.proclaim("proclaimed");
  print("proclaimed", await observed(other.election, "proclaimed"));
  await winner.campaign.resign();
  await other.elected;
  print("the other leads", await one.election.leader() !== "proclaimed");
  await other.campaign.resign();
}

/** Waits until an observer sees a leader. Opens another one if etcd3 has missed the event. */
async function observed(election: Election, name: string): Promise<string> {
  while (true) {
    const observer = await election.observe();
    const end = performance.now() + OBSERVE_MS;
    while (observer.leader() !== name && performance.now() < end) {
      await new Promise((resolve) => setTimeout(resolve, 20));
    }
    const value = observer.leader();
    await observer.cancel();
    if (value === name) return value;
  }
}

/** After the death of the leader no acknowledged write is lost, and watches and leases go on. */
async function failover(): Promise<void> {
  const lease = client.lease(5);
  lease.on("lost", () => print("lease", "lost"));
  await lease.put("failover/leased").value("x");
  const events: unknown[] = [];
  const watcher = await client.watch().prefix("failover/put/").create();
  watcher.on("put", ({ key }) => events.push(key.toString()));
  const lock = client.lock("failover").ttl(10);
  await lock.acquire();
  console.log("kill the leader");
  await Deno.stdin.read(new Uint8Array(1));
  const startMs = performance.now();
  const expected: string[] = [];
  for (let at = 0; at < FAILOVER_PUTS; at++) {
    const key = `failover/put/${String(at).padStart(2, "0")}`;
    expected.push(key);
    // Repeating a put is harmless; the watch may deliver both.
    await retried(() => client.put(key).value(at));
  }
  print("served again in time", performance.now() - startMs < FAILOVER_MS_MAX);
  const found = await retried(() =>
    client.getAll().prefix("failover/put/").keys()
  );
  print("nothing is lost", same(found.sort(), expected));
  await until(() => new Set(events).size === FAILOVER_PUTS);
  print("watched in order", same([...new Set(events)], expected));
  print("leased", await retried(() => client.get("failover/leased").string()));
  await retried(() => lock.release());
  await retried(() =>
    client.lock("failover").ttl(10).do(() => Promise.resolve())
  );
  print("lock", "released and taken");
  await retried(() => lease.revoke());
  await watcher.cancel();
}

async function retried<T>(call: () => PromiseLike<T>): Promise<T> {
  const endMs = performance.now() + FAILOVER_MS_MAX;
  for (;;) {
    try {
      return await call();
    } catch (error) {
      if (performance.now() > endMs) throw error;
      await sleep(RETRY_MS);
    }
  }
}

async function until(isTrue: () => boolean): Promise<void> {
  const endMs = performance.now() + FAILOVER_MS_MAX;
  while (!isTrue()) {
    if (performance.now() > endMs) throw new Error("Timed out");
    await sleep(10);
  }
}

function same(left: unknown, right: unknown): boolean {
  return JSON.stringify(left) === JSON.stringify(right);
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

await keys();
await transactions();
await Promise.all([leases(), watches().then(coordination)]);
if (mode === "failover") await failover();
client.close();
// etcd3 keeps trying to connect to the dead node, which keeps the process alive.
Deno.exit(0);
