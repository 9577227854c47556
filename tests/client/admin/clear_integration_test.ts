/** `Client.clear` and `Queue.clear`, in every kind of database. */

import { assert, assertEquals } from "@std/assert";
import { Admin } from "../../../client/admin.ts";
import { LowLevel } from "../../../client/low_level.ts";
import {
  type Client,
  connect,
  GiveUpError,
  type Queue,
  Users,
} from "../../../mod.ts";
import { clusterTest, eventually, ONE_NODE } from "../../harness/cluster.ts";
import { kindsTest } from "../../harness/kinds.ts";
import { rejectsWith } from "../helpers.ts";

const quiet = { onError: () => {} };
const HOUR_MS = 3_600_000;

/** Gives a queue more messages than one write clears, in every state but `running`. */
async function fill(queue: Queue): Promise<void> {
  const ids = Array.from({ length: 300 }, (_, at) => `done${at}`);
  await Promise.all(ids.map((id) => queue.enqueue("", { id })));
  const listener = await queue.listen((message) => {
    if (message.id === "dead") throw new GiveUpError("dead");
  }, { ...quiet, concurrency: 100 });
  const finished = (count: number) =>
    eventually("the jobs end", async () => {
      const { completedTotal, dead } = await queue.status();
      return completedTotal + dead === count;
    });
  await finished(ids.length);
  await queue.configure({ keep: { ageMs: HOUR_MS, bytes: 1e6 } });
  for (const id of ["kept", "dead"]) await queue.enqueue("", { id });
  await finished(ids.length + 2);
  await listener.stop();
  await Promise.all(
    ids.map(() => queue.enqueue("", { orderingKey: "blocks" })),
  );
  await queue.enqueue("", { delayMs: HOUR_MS });
  await queue.schedule("hourly", "", { everyMs: HOUR_MS });
  await queue.pause();
}

async function isEmpty(kv: Client): Promise<boolean> {
  return await kv.count({ prefix: "" }) === 0 &&
    (await kv.indexes.list()).length === 0 &&
    (await Array.fromAsync(kv.queues())).length === 0;
}

async function leavesNoState(kv: Client): Promise<void> {
  await new Admin(kv).clear();
  await kv.queue("only settings").pause();
  await new Admin(kv).clear();
  assert(await isEmpty(kv));

  const ann = kv.prefix("ann/");
  const users = kv.collection("users/", undefined, {
    indexes: { mail: { unique: true } },
  });
  await users.put("1", { mail: "a" });
  await kv.put(new Uint8Array([0xff, 0]), "binary");
  await kv.put("bob/expires", "", { ttlMs: HOUR_MS });
  await fill(ann.queue("mail"));
  await using lease = await ann.lease({ ttlMs: HOUR_MS });
  await using lock = await kv.lock("jobs/nightly");

  await new Admin(kv).clear();
  assert(await isEmpty(kv));
  await rejectsWith("LEASE_NOT_FOUND", new LowLevel(ann).keepAlive(lease.id));
  const guarded = kv.atomic().guard(lock.guard).put("jobs/report", "");
  assertEquals((await guarded.commit()).ok, false);
  await using again = await kv.tryLock("jobs/nightly");
  assert(again !== null);
  await ann.queue("mail").enqueue("", { id: "done7" });
  assertEquals((await ann.queue("mail").status()).ready, 1);
  await users.put("2", { mail: "a" });
  await rejectsWith("UNIQUE_VIOLATION", users.put("3", { mail: "a" }));
}

async function keepsCachesAndListeners(kv: Client): Promise<void> {
  await kv.put("prices/pear", "1");
  using cache = kv.cache("prices/");
  assertEquals((await cache.get("pear"))?.text(), "1");
  const queue = kv.queue("mail");
  const seen: string[] = [];
  const cleared = Promise.withResolvers<void>();
  await using _listener = await queue.listen(async (message) => {
    seen.push(message.text());
    await cleared.promise;
  }, quiet);
  await queue.enqueue("running", { id: "a" });
  await eventually("the job runs", () => seen.length === 1);
  await queue.enqueue("rerun", { id: "a", rerun: true });

  await new Admin(kv).clear().finally(cleared.resolve);
  assertEquals(await cache.get("pear"), null);
  const { running, blocked, ready, listeners } = await queue.status();
  assertEquals([running, blocked, ready, listeners], [0, 0, 0, 1]);
  await queue.enqueue("new", { id: "a" });
  await eventually("the next job runs", () => seen.length === 2);
  assertEquals(seen, ["running", "new"]);
}

kindsTest(
  "clear: empties a database that is in use",
  ONE_NODE,
  async (_, database) => {
    await using kv = await database.connect();
    await leavesNoState(kv);
    await keepsCachesAndListeners(kv);
  },
);

clusterTest(
  "clear: needs the permissions for all keys",
  ONE_NODE,
  async (cluster) => {
    const logIn = (user: string) =>
      connect(cluster.addresses, {
        user,
        password: "secret",
        timeoutMs: 60_000,
      });
    await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
    await kv.put("ann/key", "");
    await kv.prefix("ann/").queue("mail").enqueue("");
    await new LowLevel(kv).grant({ ttlMs: HOUR_MS });
    const admin = new Users(kv);
    await admin.addRole("app");
    await admin.grantPermission("app", "read", { prefix: "" });
    await admin.grantPermission("app", "write", { prefix: "ann/" });
    for (const user of ["app", "root"]) await admin.add(user, "secret");
    await admin.grantRole("app", "app");
    await admin.enableAuth();
    await using app = await logIn("app");
    await rejectsWith("PERMISSION_DENIED", new Admin(app).clear());
    assertEquals(await app.count({ prefix: "" }), 1);
    assertEquals((await app.prefix("ann/").queue("mail").status()).ready, 1);

    await using root = await logIn("root");
    await new Users(root).grantPermission("app", "readWrite", { prefix: "" });
    await new Admin(app).clear();
    assert(await isEmpty(root));
  },
);
