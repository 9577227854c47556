/** Live views on a real node. `model.ts` compares them with fresh reads. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { z } from "zod";
import { Admin } from "../../../client/admin.ts";
import {
  connect,
  type Keyspace,
  type Tx,
  unchecked,
} from "../../../client/client.ts";
import { eventually, type TestCluster } from "../../harness/cluster.ts";
import { endpoints, runHere } from "../../harness/dkv.ts";
import { Proxy } from "../../harness/proxy.ts";
import {
  asUserOf,
  clientSteps,
  create,
  inEachKind,
  rejectsWith,
} from "../helpers.ts";
import { textOf, Viewer } from "./helpers.ts";

const LARGE_BYTES = 200_000;
const timeoutMs = 60_000;

function ticketsOf(kv: Keyspace) {
  const schema = unchecked<{ owner: string; text?: string }>();
  return kv.collection("ticket/", schema, { indexes: { owner: {} } });
}

/** A function that reads the keys of an owner's tickets. */
function inboxOf(kv: Keyspace, equals: string) {
  const tickets = ticketsOf(kv);
  return async (tx: Tx) => {
    const { entries } = await tickets.in(tx).by("owner").page({ equals });
    return entries.map(({ key }) => key);
  };
}

/** Waits until the node has this many watches of `default`. */
async function untilWatchers(cluster: TestCluster, count: number) {
  let last = NaN;
  await eventually(() => `${count} watchers, not ${last}`, async () => {
    const { text } = await cluster.page("node1", "/metrics");
    last = Number(text.match(/^dkv_watchers\S* (\d+)$/m)?.[1]);
    return last === count;
  });
}

/** A client whose `received` counts the bytes that it has got from the node. */
async function meteredClient(cluster: TestCluster) {
  const stack = new AsyncDisposableStack();
  const proxy = stack.use(new Proxy(cluster.addresses[0]!));
  const options = { timeoutMs, followMembers: false };
  const kv = stack.use(await connect(proxy.address, options));
  const client = Object.assign(stack, { kv, proxy, received: 0 });
  proxy.before("back", (chunk) => {
    client.received += chunk.length;
    return Promise.resolve();
  });
  return client;
}

clientSteps("live", {
  async "with 1,000 views, an edit reruns one, and arrives once"(kv, cluster) {
    await ticketsOf(kv).ready();
    await using client = await meteredClient(cluster);
    await using stack = new AsyncDisposableStack();
    const viewers = Array.from(
      { length: 1000 },
      (_, at) => stack.use(new Viewer(client.kv, inboxOf(client.kv, `${at}`))),
    );
    await eventually("the views", () => viewers.every((one) => one.results[0]));
    await untilWatchers(cluster, 1);
    client.received = 0;
    const text = "x".repeat(LARGE_BYTES);
    await ticketsOf(kv).put("large", { owner: "nobody", text });
    await ticketsOf(kv).put("1", { owner: "7" });
    await viewers[7]!.shows(["1"]);
    await ticketsOf(kv).put("1", { owner: "8" });
    await Promise.all([viewers[7]!.shows([]), viewers[8]!.shows(["1"])]);
    assertEquals(viewers.flatMap(({ results }) => results).length, 1000 + 3);
    assertEquals(Math.floor(client.received / LARGE_BYTES), 1);
    await stack.disposeAsync();
    await untilWatchers(cluster, 0);
  },

  async "values arrive only while a query needs them"(kv, cluster) {
    await using client = await meteredClient(cluster);
    await using single = new Viewer(client.kv, textOf("ticket/1"));
    await using count = new Viewer(client.kv, (tx) => tx.count());
    await Promise.all([single.shows(null), count.shows(0)]);
    {
      await using inbox = new Viewer(client.kv, inboxOf(client.kv, "ann"));
      await inbox.shows([]);
      await ticketsOf(kv).put("2", { owner: "ann" });
      await inbox.shows(["2"]);
      await kv.put("file/1", new Uint8Array(LARGE_BYTES));
    }
    // Once this change has arrived, the node has ended the watch with values.
    await kv.put("ticket/1", "first");
    await single.shows("first");
    await kv.put("ticket/large", new Uint8Array(LARGE_BYTES));
    await kv.put("ticket/1", "second");
    await Promise.all([single.shows("second"), count.shows(4)]);
    assert(client.received < LARGE_BYTES, `${client.received} bytes`);
    assertEquals(single.results, [null, "first", "second"]);
  },

  async "a page ignores what follows it, as long as something does"(kv) {
    const tickets = ticketsOf(kv), owner = "ann";
    const pages = [
      (tx: Tx) => tickets.in(tx).page({ limit: 1 }),
      (tx: Tx) => tickets.in(tx).by("owner").page({ equals: owner, limit: 1 }),
    ];
    for (const read of pages) {
      for (const key of ["1", "3"]) await tickets.put(key, { owner });
      await using page = new Viewer(
        kv,
        async (tx) => (await read(tx)).cursor !== null,
      );
      await using witness = new Viewer(kv, textOf("ticket/4"));
      await Promise.all([page.shows(true), witness.shows(null)]);
      await tickets.put("3", { owner, text: "edited" });
      for (const key of ["2", "4"]) await tickets.put(key, { owner });
      await witness.shows('{"owner":"ann"}');
      await tickets.deleteMany(["2", "3", "4"]);
      await page.shows(false);
      assertEquals(page.results, [true, false]);
    }
  },

  async "filters and totals run only for a change of their result"(
    kv,
    cluster,
  ) {
    const schema = z.object({
      owner: z.string(),
      state: z.string().default("open"),
      minutes: z.number().default(1),
    });
    const tasks = kv.collection("task/", schema);
    const put = (key: string, task: object) =>
      kv.put(`task/${key}`, JSON.stringify(task));
    await put("1", { owner: "ann" });
    await put("5", { owner: "ann" });
    await using page = new Viewer(kv, async (tx) => {
      const first = { where: { state: "open" }, range: { gte: "1" }, limit: 1 };
      const { entries } = await tasks.in(tx).page(first);
      return entries.map(({ key }) => key);
    });
    await using sum = new Viewer(kv, async (tx) => {
      const [all] = await tasks.in(tx).totals({
        where: { state: "open" },
        of: "minutes",
      });
      return all!.sum;
    });
    await Promise.all([page.shows(["1"]), sum.shows(2)]);
    await untilWatchers(cluster, 1);
    await put("2", { owner: "ann", state: "done" });
    await put("5", { owner: "bob", minutes: 1 });
    await put("3", { owner: "bob", minutes: 10 });
    await sum.shows(12);
    await put("1", { owner: "ann", state: "done" });
    await Promise.all([page.shows(["3"]), sum.shows(11)]);
    assertEquals([page.results, sum.results], [[["1"], ["3"]], [2, 12, 11]]);
  },

  async "a view never hides a record that has made its index stale"(kv) {
    const plain = z.object({ state: z.string().default("open") });
    const slow = plain.refine(() => Promise.resolve(true));
    for (const [at, schema] of [plain, slow].entries()) {
      const jobs = kv.collection(`job${at}/`, schema, {
        indexes: { state: {} },
      });
      await using open = new Viewer(
        kv,
        (tx) => jobs.in(tx).by("state").count({ equals: "open" }),
      );
      await open.shows(0);
      await jobs.put("1", { state: "done" });
      await jobs.raw.put("2", '{"state":404}');
      await jobs.raw.put("3", "{}");
      await rejectsWith("INDEX_STALE", open.shows(1));
      assertEquals(open.results, [0]);
    }
  },

  async "a slow reader gets only the latest result"(kv) {
    let runs = 0;
    await using view = kv.live((tx) => (runs++, textOf("n")(tx)));
    assertEquals((await view.next()).value, null);
    for (let count = 0; count < 20; count++) await kv.increment("n");
    assertEquals([(await view.next()).value, runs], ["20", 2]);
  },

  async "a view gets the changes that a shared watch has passed during its run"(
    kv,
  ) {
    await ticketsOf(kv).ready();
    // The large values make the watch forget its recent changes.
    for (const bytes of [0, 3_000_000]) {
      const owner = `ann${bytes}`, text = "x".repeat(bytes);
      await using witness = new Viewer(kv, textOf(`ticket/after${bytes}`));
      await using other = new Viewer(kv, inboxOf(kv, "bob"));
      await Promise.all([witness.shows(null), other.shows([])]);
      await using late = new Viewer(kv, async (tx) => {
        const keys = await inboxOf(kv, owner)(tx);
        if (keys.length > 0) return keys;
        await kv.outsideTransaction(async () => {
          await kv.put(`ticket/${owner}`, JSON.stringify({ owner }));
          await kv.put("ticket/large", JSON.stringify({ text }));
          await kv.put("ticket/large", JSON.stringify({ text }));
          await kv.put(`ticket/after${bytes}`, "{}");
        });
        await witness.shows("{}");
        return keys;
      });
      await late.shows([owner]);
      assertEquals([late.results.length, other.results.length], [2, 1]);
    }
  },

  async "a view follows what its last run has read"(kv, cluster) {
    await kv.put("link/a", "first/1");
    await using viewer = new Viewer(
      kv,
      async (tx) => await textOf((await textOf("link/a")(tx))!)(tx),
    );
    await viewer.shows(null);
    await kv.put("second/1", "old");
    await kv.put("link/a", "second/1");
    await viewer.shows("old");
    await kv.put("first/1", "unread");
    await kv.put("second/1", "new", { ttlMs: timeoutMs });
    await viewer.shows("new");
    await untilWatchers(cluster, 2);
    assertEquals(viewer.results, [null, "old", "new"]);
    await kv.expire("second/1", 1);
    await viewer.shows(null);
  },

  async "a view ends with its loop, its signal, or its client"(kv, cluster) {
    await using own = await connect(cluster.addresses, { timeoutMs });
    const controller = new AbortController(), { signal } = controller;
    const returned = kv.live(textOf("a/1"));
    const aborted = kv.live(textOf("b/1"), { signal });
    const [closed, constant] = [own.live(textOf("c/1")), own.live(() => null)];
    for (const view of [returned, aborted, closed, constant]) await view.next();
    await untilWatchers(cluster, 3);
    const waiting = returned.next();
    await returned.return();
    assertEquals(await waiting, { done: true, value: undefined });
    const reason = new Error("The page was left");
    controller.abort(reason);
    await own.close();
    await untilWatchers(cluster, 0);
    assertEquals(await aborted.next().catch((error) => error), reason);
    const late = kv.live(textOf("b/1"), { signal });
    assertEquals(await late.next().catch((error) => error), reason);
    for (const view of [closed, constant, own.live(textOf("c/1"))]) {
      await rejectsWith("CANCELLED", view.next());
      assert((await view.next()).done);
    }
  },

  async "the error of a function ends only its own view"(kv) {
    await using healthy = new Viewer(kv, textOf("a/1"));
    await using failing = new Viewer(kv, async (tx) => {
      if (await tx.get("a/1")) throw new RangeError("too many");
    });
    await failing.shows(undefined);
    await kv.put("a/1", "first");
    await assertRejects(() => failing.ended, RangeError, "too many");
    await kv.put("a/1", "second");
    await healthy.shows("second");
    const hanging = kv.live(() => new Promise(() => {}), { timeoutMs: 1 });
    await rejectsWith("DEADLINE_EXCEEDED", hanging.next());
  },

  async "a function that writes is refused"(kv) {
    const writes = [
      (tx: Tx) => tx.put("a", "1"),
      (tx: Tx) => tx.enqueue("jobs", "1"),
      (tx: Tx) => ticketsOf(kv).in(tx).put("1", { owner: "ann" }),
    ];
    for (const write of writes) {
      const view = kv.live<unknown>(write);
      await assertRejects(() => view.next(), TypeError, "may only read");
    }
    assertEquals(await kv.count(), 0);
  },

  "tenants and prefixes have views": inEachKind(async (kv) => {
    const [acme, other] = [kv.tenants.of("acme"), kv.tenants.of("other")];
    await using inbox = new Viewer(acme, inboxOf(acme, "ann"));
    await using single = new Viewer(acme.prefix("ticket/"), textOf("2"));
    await using top = new Viewer(kv, textOf("user:1"));
    await Promise.all([inbox.shows([]), single.shows(null), top.shows(null)]);
    await ticketsOf(other).put("1", { owner: "ann" });
    await ticketsOf(acme).put("2", { owner: "ann" });
    await kv.put("user:1", "Ann");
    await Promise.all([single.shows('{"owner":"ann"}'), top.shows("Ann")]);
    await inbox.shows(["2"]);
    await rejectsWith("CROSS_SHARD", acme.live(inboxOf(other, "ann")).next());
    await acme.deleteRange({ prefix: "" });
    await inbox.shows([]);
    assertEquals(inbox.results, [[], ["2"], []]);
  }),

  async "a user needs only the permission for what it reads"(kv, cluster) {
    const keys = { prefix: "user/ann/" }, readable = { prefix: "user/bob/" };
    await asUserOf(
      { cluster, database: "default", keys, readable },
      async (ann) => {
        await using viewer = new Viewer(ann, async (tx) => {
          const names = await tx.getMany(["user/ann/name", "user/bob/name"]);
          return names.map((entry) => entry?.text());
        });
        await viewer.shows([undefined, undefined]);
        await ann.put("user/ann/name", "Ann");
        await viewer.shows(["Ann", undefined]);
        assertEquals(viewer.results.length, 2);
        const caught = ann.live((tx) =>
          tx.get("user/eve/name").catch(() => null)
        );
        await rejectsWith("PERMISSION_DENIED", caught.next());
      },
    );
    assertEquals(await kv.count(), 1);
  },

  async "a view outlasts an outage with a compaction"(kv, cluster) {
    await using client = await meteredClient(cluster);
    await using viewer = new Viewer(client.kv, textOf("a/1"));
    await viewer.shows(null);
    client.proxy.refuse();
    for (const value of ["1", "2", "3"]) await kv.put("a/1", value);
    await new Admin(kv).compactAll();
    client.proxy.accept();
    await viewer.shows("3");
    await kv.put("a/1", "4");
    await viewer.shows("4");
  },

  async "views wait for the quota of their database"(kv, cluster) {
    await using limited = await create(cluster, "limited");
    await kv.databases.setQuota("limited", { requestsPerSecond: 20 });
    await using stack = new AsyncDisposableStack();
    const open = () => stack.use(new Viewer(limited, textOf("a/1")));
    await Promise.all(Array.from({ length: 30 }, () => open().shows(null)));
  },

  async "a view works over fetch"(kv, cluster) {
    await using web = await connect(`http://${cluster.addresses[0]}`);
    await using viewer = new Viewer(web, inboxOf(web, "ann"));
    await viewer.shows([]);
    await ticketsOf(kv).put("1", { owner: "ann" });
    await viewer.shows(["1"]);
  },

  async "a view goes on after a restore of default, and ends with its database"(
    kv,
    cluster,
  ) {
    const dkv = async (...args: string[]) => {
      const { code, err } = await runHere(args, { env: endpoints(cluster) });
      assertEquals(code, 0, err);
    };
    await using shop = await create(cluster, "shop");
    await using deleted = new Viewer(shop, textOf("a/1"));
    // With a default, the view's query needs a check of the restored records.
    const schema = z.object({ owner: z.string().nullable().default(null) });
    const notes = kv.collection("note/", schema, { indexes: { owner: {} } });
    await kv.put("note/1", "{}");
    await ticketsOf(kv).put("1", { owner: "ann" });
    await using single = new Viewer(kv, textOf("note/2"));
    // Nobody reads this view while `default` is empty, or it would create its indexes again.
    await using queries = kv.live(async (tx) => [
      await notes.in(tx).by("owner").count(),
      await inboxOf(kv, "ann")(tx),
    ]);
    assertEquals((await queries.next()).value, [1, ["1"]]);
    await Promise.all([single.shows(null), deleted.shows(null)]);
    const file = cluster.path("live.backup");
    await dkv("backup", file);
    for (const key of ["2", "3"]) {
      await dkv("database", "clear", "default", "--yes");
      await dkv("restore", file, "--database", "default");
      await using writer = await connect(cluster.addresses, { timeoutMs });
      await ticketsOf(writer).put(key, { owner: "ann" });
      await writer.put("note/2", `{"restore":${key}}`);
      await single.shows(`{"restore":${key}}`);
      assertEquals((await queries.next()).value, [2, ["1", key]]);
    }
    await rejectsWith("DATABASE_REPLACED", kv.put("a/1", "refused"));
    await using writer = await connect(cluster.addresses, { timeoutMs });
    await writer.databases.delete("shop");
    await rejectsWith("DATABASE_NOT_FOUND", deleted.ended);
  },

  async "a view starts over after the disk was rolled back"(kv, cluster) {
    await kv.put("a/1", "old");
    const copy = cluster.path("copy"), data = cluster.dataDir("node1");
    await cluster.stop("node1");
    await cluster.copyData("node1", copy);
    await cluster.restart("node1");
    await kv.put("a/1", "lost");
    await using viewer = new Viewer(kv, textOf("a/1"));
    await viewer.shows("lost");
    await cluster.stop("node1");
    await Deno.remove(data, { recursive: true });
    await Deno.rename(copy, data);
    await cluster.restart("node1");
    await viewer.shows("old");
  },
});
