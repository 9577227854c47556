/**
 * Uses every feature of the client once, to find what a runtime lacks. The module imports nothing
 * and is ECMAScript 2023, so that each supported runtime can load it.
 *
 * @module
 */

/**
 * Throws unless all features work. `kv` is a client that is connected to the default database, and
 * `classes` has the exports of the entry points that `entries.js` lists.
 */
export async function useEveryFeature(kv, classes) {
  const name = `runtime-${Math.random().toString(36).slice(2)}`;
  for (const use of FEATURES) {
    await use(kv.prefix(`${name}/${use.name}/`), classes);
  }
  await administration(kv, name);
  await entryPoints(kv, classes);
}

const FEATURES = [
  keys,
  transactions,
  watches,
  leases,
  locks,
  elections,
  collections,
  liveViews,
  copies,
  queues,
  failedJobs,
  history,
  rateLimits,
];

async function keys(kv, { LowLevel }) {
  await kv.put(new TextEncoder().encode("é"), Uint8Array.of(0, 255));
  expect([...(await kv.get("é")).value], [0, 255]);
  await kv.put("large", new Uint8Array(300_000));
  expect((await kv.get("large")).value.length, 300_000);
  await new LowLevel(kv).batch(
    ["a", "b"].map((key) => ({ type: "put", key, value: key })),
  );
  await kv.putIfAbsent("a", "ignored");
  await kv.append("a", "!");
  await kv.rename("b", "c");
  const entries = await kv.getMany(["a", "b", "c"]);
  expect(entries.map((entry) => entry?.text()), ["a!", null, "b"]);
  expect(
    [await kv.increment("n"), await kv.max("n", 5), await kv.min("n", 3)],
    [1, 5, 3],
  );
  await kv.expire("n", 600_000);
  expect(await kv.ttl("n") > 0, true);
  const { cursor } = await kv.page({ limit: 2 });
  expect((await kv.page({ cursor })).entries.length, 3);
  await kv.deleteMany(["large", "é"]);
  expect((await all(kv.list())).map(({ key }) => key), ["a", "c", "n"]);
  expect(await kv.count(), 3);
  expect(
    await codeOf(kv.put("a", new Uint8Array(8 * 1024 * 1024 + 1))),
    "VALUE_TOO_LARGE",
  );
}

async function transactions(kv, { LowLevel }) {
  expect((await kv.atomic().check("a", null).put("a", "1").commit()).ok, true);
  await new LowLevel(kv).transact({
    compares: [{ key: "a", version: 1 }],
    then: [{ type: "put", key: "b", value: "2" }],
  });
  await Promise.all(
    [1, 2].map(() => kv.update("a", (bytes) => Uint8Array.of(...bytes, 43))),
  );
  await kv.transaction(async (tx) => {
    tx.put("c", "3");
    tx.put("all", (await all(tx.list())).map((entry) => entry.text()).join());
  });
  expect((await kv.get("all")).text(), "1++,2,3");
}

async function watches(kv) {
  const watch = kv.watch({ key: "a" });
  await watch.started();
  await kv.put("a", "changed");
  expect((await first(watch)).entry.text(), "changed");
}

async function leases(kv, { LowLevel }) {
  const lease = await kv.lease({ ttlMs: 60_000 });
  await kv.put("a", "", { lease: lease.id });
  await new LowLevel(kv).keepAlive(lease.id);
  // What `await using` calls, natively or as esbuild and Babel translate it.
  await lease[Symbol.asyncDispose ?? Symbol.for("Symbol.asyncDispose")]();
  expect(await kv.get("a"), null);
}

async function locks(kv, { LowLevel }) {
  const stop = new AbortController();
  const lock = await kv.lock("a", { signal: stop.signal, ttlMs: 60_000 });
  expect(await kv.tryLock("a"), null);
  expect(await codeOf(kv.lock("a", { waitMs: 50 })), "DEADLINE_EXCEEDED");
  const waiting = codeOf(kv.lock("a", { signal: stop.signal }));
  stop.abort({ code: "STOPPED" });
  expect([await waiting, lock.signal.aborted], ["STOPPED", false]);
  const lost = new Promise((resolve) =>
    lock.signal.addEventListener("abort", resolve)
  );
  await new LowLevel(kv).revoke(lock.lease);
  await lost;
  expect(lock.signal.reason.code, "LEASE_NOT_FOUND");
  await lock.release();
}

async function elections(kv) {
  const election = kv.election("a");
  const leadership = await election.campaign("ann", { ttlMs: 60_000 });
  expect((await first(election.observe())).text(), "ann");
  await leadership.resign();
  expect(await election.leader(), null);
}

async function collections(kv) {
  const users = kv.collection("users/", undefined, { indexes: { age: {} } });
  const photo = new TextEncoder().encode("photo");
  await users.put("ann", { age: 30, born: new Date(5), id: 7n, photo });
  await users.update("ann", (user) => ({ ...user, age: 31 }));
  await users.migrate((user) => ({ ...user, age: user.age + 1 }));
  await kv.transaction(async (tx) => {
    users.in(tx).put("bob", { age: 32 });
    expect((await all(users.in(tx).by("age").list({ equals: 32 }))).length, 2);
  });
  const [{ value }] = await all(users.by("age").list({ equals: 32 }));
  expect(
    [value.born.getTime(), `${value.id}`, value.photo.length],
    [5, "7", 5],
  );
  expect((await kv.indexes.list()).length, 1);
}

async function liveViews(kv) {
  const cars = kv.collection("car/", undefined, { indexes: { seats: {} } });
  const counts = [];
  const view = kv.live((tx) => cars.in(tx).by("seats").count({ equals: 5 }));
  for await (const count of view) {
    if (counts.push(count) === 2) break;
    await cars.put("1", { seats: 5 });
  }
  expect(counts, [0, 1]);
  // Each later run keeps the answers of the other two keys, whose watches must confirm that.
  const keys = ["a/1", "b/1", "c/1"], shown = [];
  const readAll = (tx) => tx.getMany(keys);
  for await (const entries of kv.live(readAll)) {
    const { length } = entries.filter(Boolean);
    if (shown.push(length) === 4) break;
    await kv.put(keys[length], "");
  }
  expect(shown, [0, 1, 2, 3]);
}

async function copies(kv) {
  const cache = kv.cache("");
  // A put waits for the mirror only this long, and the default is too short for a busy machine.
  const mirror = await kv.mirror("", { staleMsMax: 60_000 });
  expect(await cache.get("a"), null);
  await kv.put("a", "new");
  expect(
    [(await cache.get("a")).text(), mirror.get("a").text()],
    ["new", "new"],
  );
  cache.close();
  mirror.close();
}

async function queues(kv) {
  const queue = kv.queue("videos");
  await queue.configure({ keep: { ageMs: 600_000, bytes: 100_000 } });
  const listener = await queue.listen(async (job, { progress, complete }) => {
    await progress("50%");
    await complete(`${job.text()}.webm`);
  });
  const { signal } = new AbortController();
  const done = await queue.result(await queue.enqueue("cat"), { signal });
  expect(done.text("result"), "cat.webm");
  await listener.stop();
  await queue.schedule("daily", "", { cron: "30 7 * * *" });
  expect((await queue.schedules()).length, 1);
  await queue.unschedule("daily");
  expect((await all(kv.queues())).length, 1);
}

async function failedJobs(kv) {
  const queue = kv.queue("scans");
  await queue.configure({ keep: { ageMs: 600_000, bytes: 100_000 } });
  const untilAborted = (_, { signal }) =>
    new Promise((_, reject) => {
      if (signal.aborted) reject(signal.reason);
      signal.addEventListener("abort", () => reject(signal.reason));
    });
  const listener = await queue.listen(untilAborted, { onError() {} });
  const id = await queue.enqueue("", { timeLimitMs: 50, backoffMs: [] });
  expect(await codeOf(queue.result(id)), "MESSAGE_FAILED");
  await listener.stop();
  const [{ error }] = await all(queue.messages("dead"));
  expect(error.name, "TimeoutError");
}

async function history(kv, { History }) {
  await kv.put("a", "kept");
  const { revision } = await kv.delete("a");
  await new History(kv).undo({ key: "a", revision });
  expect((await kv.get("a")).text(), "kept");
}

async function rateLimits(kv, { DkvRateLimitStore }) {
  const store = new DkvRateLimitStore({ client: kv });
  store.init({ windowMs: 600_000 });
  await store.increment("ann");
  expect((await store.increment("ann")).totalHits, 2);
  // An empty name is stored as its hash. Every server can compute one, but jsdom can't.
  if (crypto.subtle) expect((await store.increment("")).totalHits, 1);
}

async function administration(kv, name) {
  expect((await kv.status()).leader !== "", true);
  await kv.databases.create(name);
  await kv.databases.delete(name);
}

/** The other entry points accept the client, and throw the errors of the main entry point. */
async function entryPoints(kv, { Admin, DkvError, Users }) {
  const error = await new Admin(kv).compact(2 ** 40).catch((error) => error);
  expect(error instanceof DkvError, true);
  expect((await new Users(kv).list()).users, []);
}

function expect(actual, expected) {
  const [got, wanted] = [JSON.stringify(actual), JSON.stringify(expected)];
  if (got !== wanted) throw new Error(`Expected ${wanted}, got ${got}`);
}

/** The code of the error with which a promise is rejected, or the text of an error without one. */
function codeOf(promise) {
  return promise.then(() => "no error", (error) => error.code ?? `${error}`);
}

async function all(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

async function first(iterable) {
  for await (const item of iterable) return item;
}
