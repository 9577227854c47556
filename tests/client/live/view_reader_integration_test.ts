/**
 * Which reads live views share, keep and send again. `same_revision_e2e_test.ts` compares their
 * results with fresh runs.
 */

import { assertEquals, assertGreater } from "@std/assert";
import { z } from "zod";
import { delay } from "../../../base/time/timer.ts";
import { Admin } from "../../../client/admin.ts";
import { nameOf } from "../../../client/calls/keys.ts";
import {
  type Client,
  connect,
  type Tx,
  type TxFunction,
} from "../../../client/client.ts";
import { Requests } from "../../../client/keys/requests.ts";
import { ShardWatch } from "../../../client/keys/shard_watch.ts";
import { SharedSnapshot } from "../../../client/live/snapshots.ts";
import { Endpoints } from "../../../client/transport/endpoints.ts";
import { Users } from "../../../client/users.ts";
import { INDEXES_SCAN } from "../../../proto/generated/kvstore_client.ts";
import { Expiry } from "../../../store/deletes/expiry.ts";
import { observe, wrap } from "../../costs/counters.ts";
import { eventually } from "../../harness/cluster.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { asUserOf, clientSteps, rejectsWith } from "../helpers.ts";
import { textOf, Viewer } from "./helpers.ts";
import { lagWatches } from "./lagging_watches.ts";

const KIB = 1024;
const times = <Item>(length: number, make: (at: number) => Item) =>
  Array.from({ length }, (_, at) => make(at));
const textsOf = (keys: string[]) => async (tx: Tx) =>
  (await tx.getMany(keys)).map((entry) => entry?.text());

/** The kinds of the reads that are sent during `run`, besides the choice of a revision. */
async function readsDuring(run: () => Promise<unknown>): Promise<string[]> {
  const sent: string[] = [];
  using stack = new DisposableStack();
  for (const name of ["get", "count", "list", "query"] as const) {
    stack.use(wrap(Requests.prototype, name, (send, args) => {
      sent.push(name);
      return Reflect.apply(send, undefined, args);
    }));
  }
  stack.use(wrap(Endpoints.prototype, "call", (call, args) => {
    if (args[0] === INDEXES_SCAN) sent.push("scan");
    return call(...args);
  }));
  await run();
  return sent;
}

/**
 * Makes each watch ask until its node confirms that it is up to date. On a busy machine, a watch
 * can fall behind or open again at any time, and its views would then send all their reads.
 */
function awaitConfirmations(): Disposable {
  return wrap(
    ShardWatch.prototype,
    "confirm",
    (confirm, _, { signal }) =>
      eventually(
        "a confirmation",
        async () => signal.aborted ? null : await confirm() ?? false,
      ),
  );
}

/** Views that first read the key `step/n`, which {@linkcode Steps.next} changes. */
class Steps<Result> implements AsyncDisposable {
  results: Result[] = [];
  readonly #kv: Client;
  readonly #views: (AsyncIterator<[string | null, Result]> & AsyncDisposable)[];
  readonly #wrappers = new DisposableStack();
  #step = 0;

  constructor(kv: Client, reads: TxFunction<Result>[]) {
    this.#kv = kv;
    this.#views = reads.map((read) =>
      kv.live(async (
        tx,
      ): Promise<[string | null, Result]> => [
        await textOf("step/n")(tx),
        await read(tx),
      ])
    );
  }

  /**
   * Changes a key that all views read, in one transaction with `write`, and waits for their next
   * results. Returns the reads that the views have sent to the node for these results.
   */
  async next(write?: (tx: Tx) => unknown): Promise<string[]> {
    const step = `${++this.#step}`;
    let heard = 0;
    using _heard = observe(ShardWatch.prototype, "take", (_, change) => {
      if (change?.key === "step/n") heard = change.revision;
    });
    await this.#kv.transaction(async (tx) => {
      tx.put("step/n", step);
      await write?.(tx);
    });
    if (write !== undefined) {
      // A view that heard of `write` first would choose its revision without reading `step/n`, and
      // send that read separately.
      const { modRevision } = (await this.#kv.get("step/n"))!;
      await eventually("the change of step/n", () => heard === modRevision);
    }
    return await readsDuring(async () => {
      const all = await Promise.all(this.#views.map((view) => view.next()));
      assertEquals(all.filter(({ value }) => value[0] !== step), []);
      this.results = all.map(({ value }) => value[1]);
    });
  }

  /** Makes the views run until their watches are open, and only `count` reads are sent. */
  async settle(count = 0): Promise<void> {
    let sent: string[] = [];
    await eventually(
      () => `${count} reads, not ${sent}`,
      async () => (sent = await this.next()).length === count,
    );
    this.#wrappers.use(awaitConfirmations());
  }

  async [Symbol.asyncDispose](): Promise<void> {
    using _wrappers = this.#wrappers;
    for (const view of this.#views) await view[Symbol.asyncDispose]();
  }
}

/** Runs `body` while a view is held after its read, so that its revision stays shared. */
async function besideRun(
  kv: Client,
  read: (tx: Tx) => Promise<unknown>,
  body: () => Promise<void>,
): Promise<void> {
  const [hasRead, mayEnd] = times(2, () => Promise.withResolvers<void>());
  await using view = kv.live(async (tx) => {
    await read(tx);
    hasRead!.resolve();
    await mayEnd!.promise;
  });
  const result = view.next();
  await hasRead!.promise;
  await body().finally(mayEnd!.resolve);
  await result;
}

async function sendsOnlyTouchedReads(kv: Client): Promise<void> {
  const Task = z.object({ owner: z.string(), minutes: z.number() });
  const tasks = kv.collection("task/", Task, { indexes: { owner: {} } });
  await tasks.put("1", { owner: "ann", minutes: 1 });
  const read = async (tx: Tx) => [
    await textOf("user/ann")(tx),
    await tx.count({ prefix: "user/" }),
    (await tx.list({ prefix: "note/" }).toArray()).length,
    await tasks.in(tx).by("owner").count({ equals: "ann" }),
    (await tasks.in(tx).totals({ where: { owner: "ann" }, of: "minutes" }))[0]!
      .sum,
  ];
  await using steps = new Steps(kv, times(5, () => read));
  await steps.settle();
  const put = (key: string, owner: string, minutes: number) => (tx: Tx) =>
    tasks.in(tx).put(key, { owner, minutes });
  assertEquals(await steps.next(put("2", "bob", 5)), []);
  assertEquals(await steps.next(put("1", "ann", 2)), ["scan"]);
  assertEquals(await steps.next(put("2", "ann", 5)), ["query", "scan"]);
  assertEquals(await steps.next((tx) => tx.put("note/1", "")), ["list"]);
  assertEquals(await steps.next((tx) => tx.put("user/ann", "a")), [
    "get",
    "count",
  ]);
  assertEquals(await steps.next((tx) => tx.put("user/ann", "b")), ["get"]);
  assertEquals(steps.results, times(5, () => ["b", 1, 1, 2, 7]));
}

clientSteps("live reads", {
  "equal reads are sent once, and only after a change": sendsOnlyTouchedReads,

  async "the same holds over fetch"(_, cluster) {
    await using web = await connect(`http://${cluster.addresses[0]}`, {
      timeoutMs: 60_000,
    });
    await sendsOnlyTouchedReads(web);
  },

  async "scans are equal only with the same filter, search, schema and upgrades"(
    kv,
  ) {
    await kv.put("job/1", '{"text":"red","at":{"$date":5}}');
    await kv.put("job/2", '{"text":"blue","n":0.1,"at":{"$date":9}}');
    const [One, Two] = [0.2, 2].map((n) =>
      z.object({ text: z.string(), n: z.number().default(n), at: z.date() })
    );
    const indexes = { text: { words: ["text"] } } as const;
    const jobs = (schema = One!, n?: number) =>
      kv.collection("job/", schema, {
        indexes,
        upgrades: [(old) => n ? { ...old, n } : old],
      });
    const sumOf =
      (all: ReturnType<typeof jobs>, options = {}) => async (tx: Tx) =>
        (await all.in(tx).totals({ of: "n", ...options }))[0]!.sum;
    const usual = jobs();
    const reads: ((tx: Tx) => Promise<unknown>)[] = [
      sumOf(usual),
      sumOf(jobs(Two)),
      sumOf(jobs(One, 3)),
      sumOf(usual, { where: { text: "red" } }),
      async (tx) => (await usual.in(tx).totals({ of: "at" }))[0]!.max,
      ...["red", "green"].flatMap((search) => [
        (tx: Tx) => usual.in(tx).by("text").count({ search }),
        async (tx: Tx) =>
          (await usual.in(tx).by("text").page({ search })).entries.length,
      ]),
    ];
    await usual.ready();
    await using steps = new Steps(kv, [...reads, ...reads]);
    assertEquals((await steps.next()).length, reads.length);
    const expected = [0.3, 2.1, 6, 0.2, new Date(9), 1, 1, 0, 0];
    assertEquals(steps.results, [...expected, ...expected]);
    await steps.settle(2);
    assertEquals(steps.results, [...expected, ...expected]);
  },

  async "a kept answer waits for its lagging watch"(kv) {
    let held = Promise.resolve(), opened = 0;
    // The view opens its watch of `other/` second.
    using _lag = lagWatches(() => ++opened === 2 ? () => held : () => {});
    await using steps = new Steps(kv, [textOf("other/1")]);
    await steps.settle();
    const { promise, resolve } = Promise.withResolvers<void>();
    held = promise;
    let questions = 0;
    using _asked = wrap(ShardWatch.prototype, "confirm", (confirm) => {
      questions++;
      resolve();
      return confirm();
    });
    await steps.next((tx) => tx.put("other/1", "new")).finally(resolve);
    assertEquals([steps.results, questions], [["new"], 1]);
  },

  async "a kept answer ends with its permission"(_, cluster) {
    const keys = { prefix: "step/" }, readable = { prefix: "bob/" };
    await asUserOf(
      { cluster, database: "default", keys, readable },
      async (ann) => {
        await using root = await connect(cluster.addresses, {
          user: "root",
          password: "secret",
        });
        await using steps = new Steps(ann, [textOf("bob/1")]);
        await steps.settle();
        await new Users(root).revokePermission("ann", readable);
        await rejectsWith("PERMISSION_DENIED", steps.next());
      },
    );
  },

  async "a later run, and a new view, show a renewed TTL"(kv) {
    await kv.put("login/ann", "", { ttlMs: 60_000 });
    const read = async (tx: Tx) =>
      (await tx.getMany(["login/bob", "login/ann"]))[1]!.expiresAtMs;
    const renew = async (ttlMs: number) => {
      await kv.expire("login/ann", ttlMs);
      return (await kv.get("login/ann"))!.expiresAtMs;
    };
    await using steps = new Steps(kv, [read]);
    await steps.settle(1);
    const renewed = await renew(600_000);
    await steps.next();
    assertEquals(steps.results, [renewed]);
    await besideRun(kv, read, async () => {
      const renewed = await renew(900_000);
      await using view = kv.live(read);
      assertEquals((await view.next()).value, renewed);
    });
  },

  async "a new view has each earlier write, although another view reads an older revision"(
    kv,
  ) {
    const read = textsOf(["a/1", "a/2"]);
    await besideRun(kv, read, async () => {
      await kv.put("a/2", "new");
      await using view = kv.live(read);
      assertEquals((await view.next()).value, [undefined, "new"]);
    });
  },

  async "a later run hides the keys that await their delete"(kv) {
    using _limits = smallerLimits({ expiryBatchWork: 10 });
    using _stalled = wrap(Expiry.prototype, "advance", () => [].values());
    const putAll = (ttlMs: number) => (tx: Tx) => {
      for (let n = 0; n < 300; n++) {
        tx.put(`a/${n < 290 ? "other" : "visit"}/${n}`, "", { ttlMs });
      }
    };
    await kv.transaction(putAll(600_000));
    await using steps = new Steps(kv, [
      (tx) => tx.count({ prefix: "a/visit/" }),
    ]);
    await steps.settle();
    await steps.next(putAll(1000));
    await eventually(
      "the expiry",
      async () => await kv.count({ prefix: "a/" }) === 0,
    );
    await steps.next();
    assertEquals(steps.results, [0]);
  },

  async "a view that ends takes no answer from the others"(kv) {
    const leaving = new AbortController(), read = textsOf(["a/1", "b/1"]);
    const first = kv.live(read, { signal: leaving.signal });
    await using second = kv.live(read);
    await Promise.all([first.next(), second.next()]);
    await kv.put("b/1", "new");
    const [isSent, isAwaited] = times(2, () => Promise.withResolvers<void>());
    let gets = 0;
    using _abort = wrap(Requests.prototype, "get", async (get, args) => {
      if (nameOf(args[0]) !== "b/1" || gets++ > 0) return await get(...args);
      isSent!.resolve();
      await isAwaited!.promise;
      leaving.abort();
      throw leaving.signal.reason;
    });
    first.next().catch(() => {});
    // The rests of the views differ, so the second would otherwise send the read at times.
    await isSent!.promise;
    using _join = wrap(SharedSnapshot.prototype, "answer", (answer, args) => {
      if (args[0] === "get b/1") isAwaited!.resolve();
      return answer(...args);
    });
    assertEquals((await second.next()).value, [undefined, "new"]);
    assertEquals(gets, 2);
  },

  async "a long list is shared in parts, in both directions"(kv) {
    await kv.transaction((tx) => {
      for (let n = 0; n < 1500; n++) tx.put(`a/${n}`, "x".repeat(n));
    });
    const lists = [
      { prefix: "a/" },
      { prefix: "a/", reverse: true },
      { range: { gte: "a/1", lte: "a/998" }, keysOnly: true },
      { range: { gte: "a/7", lte: "a/7" }, limit: 1 },
    ];
    for (const options of lists) {
      const read = (tx: Tx) => tx.list(options).toArray();
      await using steps = new Steps(kv, [read, read, read]);
      assertEquals(await steps.next(), ["list"]);
      await steps.next((tx) => tx.put("a/5", "changed"));
      const fresh = await kv.transaction(read);
      assertEquals(steps.results, [fresh, fresh, fresh]);
    }
  },

  async "a view keeps 1 MiB, and a client 32 MiB, until its views end"(kv) {
    const keys = times(5, (at) => `large/${at}`);
    for (const key of keys) await kv.put(key, new Uint8Array(300 * KIB));
    const sizeOf = (keys: string[]) => async (tx: Tx) => {
      let bytes = 0;
      for (const key of keys) bytes += (await tx.get(key))!.value.length;
      return bytes;
    };
    {
      await using one = new Steps(kv, [sizeOf(keys)]);
      await one.settle(2);
      assertEquals(one.results, [1500 * KIB]);
    }
    // 36 views fit, with 900 KiB each.
    const many = (views: number) =>
      new Steps(kv, times(views, () => sizeOf(keys.slice(0, 3))));
    for (const [views, resent] of [[38, 3], [36, 0]] as const) {
      await using steps = many(views);
      await steps.settle(resent);
      assertEquals(await steps.next(), times(resent, () => "get"));
    }
  },

  async "the views at one revision share 8 MiB"(kv) {
    const keys = times(10, (at) => `large/${at}`);
    for (const key of keys) await kv.put(key, new Uint8Array(1000 * KIB));
    const read = async (tx: Tx) => {
      for (const key of ["small", ...keys]) await tx.get(key);
    };
    const readsOfNewView = async () => {
      await using view = kv.live(read);
      return (await readsDuring(() => view.next())).length;
    };
    await besideRun(
      kv,
      read,
      async () => assertEquals(await readsOfNewView(), 2),
    );
    assertEquals(await readsOfNewView(), 10);
  },

  async "a view rests for as long as its last run took"(kv) {
    const runs: { startMs: number; endMs: number }[] = [];
    await using viewer = new Viewer(kv, async (tx) => {
      const startMs = performance.now(), text = await textOf("a/1")(tx);
      if (text === null) {
        await kv.outsideTransaction(() => kv.put("a/1", "new")).then(() =>
          delay(200)
        );
      }
      runs.push({ startMs, endMs: performance.now() });
      return text;
    });
    await viewer.shows("new");
    const [first, second] = runs as [typeof runs[0], typeof runs[0]];
    // A timer can be a little early.
    assertGreater(
      second.startMs - first.endMs,
      first.endMs - first.startMs - 20,
    );
  },

  async "a late read of an abandoned run doesn't end the view"(kv) {
    await kv.transaction((tx) => {
      for (let n = 0; n < 2500; n++) tx.put(`a/${n}`, "");
    });
    let abandoned: AsyncIterableIterator<unknown> | undefined;
    await using view = kv.live(async (tx) => {
      if (abandoned !== undefined) {
        await rejectsWith("REVISION_COMPACTED", Array.fromAsync(abandoned));
        return await textOf("b/1")(tx);
      }
      await (abandoned = tx.list({ prefix: "a/" })).next();
      await kv.outsideTransaction(() => kv.put("b/1", "new"));
      await new Admin(kv).compactAll();
      return await textOf("b/1")(tx);
    });
    assertEquals((await view.next()).value, "new");
  },
});
