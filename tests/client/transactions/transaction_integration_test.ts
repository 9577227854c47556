/**
 * Transactions as functions, and collections with indexes. `tests/torture/transactions.ts` adds
 * faults.
 */

import {
  assert,
  assertEquals,
  assertLess,
  assertMatch,
  assertRejects,
  assertThrows,
} from "@std/assert";
import { z } from "zod";
import { DkvError } from "../../../base/errors.ts";
import { type Client, connect, type Tx } from "../../../client/client.ts";
import { toRange } from "../../../client/calls/keys.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { Users } from "../../../client/users.ts";
import { HISTORY_METHODS } from "../../../proto/generated/kvstore_client.ts";
import { eventually } from "../../harness/cluster.ts";
import { endpoints, runHere } from "../../harness/dkv.ts";
import { rawCalls } from "../../harness/raw_calls.ts";
import { clientSteps, create, rejectsWith } from "../helpers.ts";

const HOUR_MS = 3_600_000;
const User = z.object({
  email: z.string(),
  score: z.number().default(0),
  born: z.date().optional(),
});
const INDEXES = { email: { unique: true }, score: {}, born: {} };
const usersOf = (kv: Pick<Client, "collection">) =>
  kv.collection("user/", User, { indexes: INDEXES });
const keysOf = (items: AsyncIterable<{ key: string }>) =>
  Array.fromAsync(items, ({ key }) => key);
const times = <Result>(length: number, run: (at: number) => Promise<Result>) =>
  Promise.all(Array.from({ length }, (_, at) => run(at)));

/** The number of attempts of a transaction that writes, if `disturb` runs after its first reads. */
async function attemptsOf(
  kv: Client,
  { read, disturb }: {
    read: (tx: Tx) => Promise<unknown>;
    disturb: () => Promise<unknown>;
  },
): Promise<number> {
  let attempts = 0;
  await kv.transaction(async (tx) => {
    await read(tx);
    if (++attempts === 1) await kv.outsideTransaction(disturb);
    tx.put("result", "");
  });
  return attempts;
}

clientSteps("transactions", {
  "a transaction sees its writes, and the last write of a key counts": async (
    all,
  ) => {
    const kv = all.prefix("app/");
    await times(4, (at) => kv.put(`k/${at}`, "old"));
    const seen = await kv.transaction(async (tx) => {
      tx.put("k/9", "gone");
      tx.deleteRange({ range: { start: "k/1" } });
      tx.put("k/2", "new");
      tx.delete("k/5");
      tx.put("k/5", "new");
      assertEquals(await tx.get("k/1"), null);
      assertEquals(await keysOf(tx.list({ reverse: true, limit: 2 })), [
        "k/5",
        "k/2",
      ]);
      return await keysOf(tx.list());
    });
    assertEquals(seen, ["k/0", "k/2", "k/5"]);
    assertEquals(await keysOf(kv.list()), seen);
    await kv.atomic().delete("k/0").put("k/0", "again").commit();
    assertEquals((await kv.get("k/0"))?.text(), "again");
  },

  "changes in the seen part of a range are conflicts, and no others": async (
    kv,
  ) => {
    const expire = async () => {
      await kv.expire("r/4", 1);
      await eventually("the expiry", async () => await kv.get("r/4") === null);
    };
    const cases: [() => Promise<unknown>, number][] = [
      [() => kv.put("r/3", ""), 2],
      [() => kv.put("r/2", ""), 2],
      [() => kv.delete("r/2"), 2],
      [() => kv.rename("r/2", "r/1"), 2],
      [expire, 2],
      [() => kv.put("r/5", ""), 1],
    ];
    for (const [disturb, attempts] of cases) {
      await kv.deleteRange({ prefix: "r/" });
      await times(3, (at) => kv.put(`r/${2 + 2 * at}`, "", { ttlMs: HOUR_MS }));
      const read = (tx: Tx) => keysOf(tx.list({ prefix: "r/", limit: 2 }));
      assertEquals(
        await attemptsOf(kv, { read, disturb }),
        attempts,
        `${disturb}`,
      );
    }
    const read = (tx: Tx) => tx.count({ prefix: "empty/" });
    assertEquals(
      await attemptsOf(kv, { read, disturb: () => kv.put("empty/a", "") }),
      2,
    );
  },

  "no attempt sees two states, even if it catches errors": async (kv) => {
    let state = 0;
    const next = () =>
      kv.atomic().put("a", `${++state}`).put("b", `${state}`).put(
        "c",
        `${state}`,
      ).commit();
    await next();
    const seen = await kv.transaction(async (tx) => {
      const a = await tx.get("a");
      if (state === 1) await kv.outsideTransaction(next);
      const b = await tx.get("b").catch(() => null);
      if (b !== null) await kv.outsideTransaction(next);
      const c = await tx.get("c").catch(() => null);
      return [a, b, c].map((one) => one?.text());
    });
    assertEquals(seen, ["1", "1", "1"]);
  },

  "no attempt sees a key that has expired before it began": async (kv) => {
    for (let round = 0; round < 5; round++) {
      const { results: [, read] } = await new LowLevel(kv).transact({
        then: [
          { type: "put", key: "code", value: "", ttlMs: 1 },
          { type: "get", key: "code" },
        ],
      });
      assert(read?.type === "get");
      // Without a pause, in which a tick of the node would delete the key.
      while (Date.now() <= read.entry!.expiresAtMs!);
      await kv.transaction(async (tx) => {
        const entries = await Promise.all(
          ["a", "b", "code"].map((key) => tx.get(key)),
        );
        assertEquals(entries, [null, null, null]);
      });
    }
  },

  "a write of a collection fails its transaction, unless the function has the error":
    async (kv) => {
      const users = usersOf(kv);
      await users.put("ann", { email: "a" });
      const invalid = { email: "e", score: NaN };
      const forgetful = kv.transaction((tx) => {
        void users.in(tx).put("eve", invalid);
        void users.in(tx).put("bob", { email: "b" });
      });
      await rejectsWith("VALUE_INVALID", forgetful);
      assertEquals(await keysOf(users.list()), ["ann"]);
      await kv.transaction(async (tx) => {
        try {
          await users.in(tx).put("eve", invalid);
        } catch {
          void users.in(tx).update("eve", () => ({ email: "e" }));
        }
      });
      assertEquals(await keysOf(users.list()), ["ann", "eve"]);
    },

  "a collection refuses the options that it would ignore": async (kv) => {
    const users = usersOf(kv);
    const refuses = (name: string, call: (options: never) => unknown) =>
      assertRejects(
        async () => await call({ [name]: 1 } as never),
        TypeError,
        `Unknown option ${name}`,
      );
    await refuses("keysOnly", (options) => users.list(options).next());
    await refuses("cursor", (options) => users.by("score").list(options));
    await refuses("limit", (options) => users.by("score").count(options));
    await refuses("limit", (options) => users.deleteRange(options));
    await refuses("commit", (options) => kv.transaction(() => {}, options));
    await kv.transaction(async (tx) => {
      const collection = users.in(tx);
      await refuses("revision", (options) => collection.get("a", options));
      await refuses(
        "revision",
        (options) => collection.by("email").get("a", options),
      );
      await refuses(
        "timeoutMs",
        (options) => collection.by("score").page(options),
      );
      await refuses("limit", (options) => tx.count(options));
    });
  },

  "contended transactions take few attempts, and have one deadline": async (
    kv,
    cluster,
  ) => {
    let attempts = 0;
    await times(50, () =>
      kv.transaction(async (tx) => {
        attempts++;
        tx.put("n", `${Number((await tx.get("n"))?.text() ?? 0) + 1}`);
      }));
    assertEquals((await kv.get("n"))?.text(), "50");
    assertLess(attempts, 101);
    // A write of the same client would end the transaction at once, as a slip.
    await using other = await connect(cluster.addresses, { timeoutMs: 60_000 });
    const busy = kv.transaction(async (tx) => {
      await tx.get("n");
      await other.increment("n");
      tx.put("never", "");
    }, { timeoutMs: 100 });
    // The outcome is unknown if the deadline passes while a commit is on its way.
    const { code } = await assertRejects(() => busy, DkvError);
    assertMatch(code, /^(DEADLINE_EXCEEDED|OUTCOME_UNKNOWN)$/);
    await rejectsWith(
      "DEADLINE_EXCEEDED",
      kv.transaction(() => new Promise(() => {}), { timeoutMs: 10 }),
    );
    assertEquals(await kv.get("never"), null);
  },

  "transactions that conflict over overlapping ranges take turns": async (
    kv,
  ) => {
    const rangesOf = {
      same: () => ({ prefix: "" }),
      overlapping: (at: number) => ({ range: { end: `z${at}` } }),
    };
    for (const [name, rangeOf] of Object.entries(rangesOf)) {
      let attempts = 0;
      const taken = await times(
        30,
        (at) =>
          kv.prefix(`${name}/`).transaction(async (tx) => {
            attempts++;
            const count = await tx.count(rangeOf(at));
            tx.put(`guest ${at}`, "");
            return count;
          }),
      );
      assertEquals(new Set(taken).size, 30);
      assertLess(attempts, 61, name);
    }
  },

  "transactions that conflict over a range of an index take turns": async (
    kv,
  ) => {
    const Guest = z.object({ room: z.number() });
    const guests = kv.collection("guest/", Guest, { indexes: { room: {} } });
    assertEquals(await guests.by("room").count(), 0);
    let attempts = 0;
    const taken = await times(30, (at) =>
      kv.transaction(async (tx) => {
        attempts++;
        const count = await guests.in(tx).by("room").count({ equals: 7 });
        await guests.in(tx).put(`${at}`, { room: 7 });
        return count;
      }));
    assertEquals(new Set(taken).size, 30);
    assertLess(attempts, 61);
  },

  "an increment is a conflict only if the transaction reads its key": async (
    kv,
  ) => {
    const disturb = () => kv.increment("n", { by: 10 });
    const blind = (tx: Tx) => Promise.resolve(tx.increment("n"));
    assertEquals(await attemptsOf(kv, { read: blind, disturb }), 1);
    const read = (tx: Tx) => (tx.increment("n"), tx.get("n"));
    assertEquals(await attemptsOf(kv, { read, disturb }), 2);
    assertEquals((await kv.get("n"))?.text(), "22");

    await kv.put("text", "ann");
    const addToText = (tx: Tx) => (tx.put("never", ""), tx.increment("text"));
    await rejectsWith("VALUE_INVALID", kv.transaction(addToText));
    await rejectsWith(
      "VALUE_INVALID",
      kv.transaction((tx) => (tx.put("never", "ann"), tx.increment("never"))),
    );
    assertEquals(await kv.get("never"), null);
  },

  "any three writes of a key have the same effect in a transaction as outside":
    async (kv) => {
      type Writer = Pick<Tx, "put" | "delete" | "deleteRange" | "increment">;
      const writes: ((writer: Writer) => unknown)[] = [
        (writer) => writer.put("n", "5"),
        (writer) => writer.delete("n"),
        (writer) => writer.deleteRange({ prefix: "" }),
        (writer) => writer.increment("n", { by: -2 }),
        (writer) => writer.increment("n", { by: 30n, ttlMs: HOUR_MS }),
      ];
      const { length } = writes;
      await times(2 * length ** 3, async (at) => {
        const [inside, outside] = [kv.prefix(`i${at}/`), kv.prefix(`o${at}/`)];
        const chosen = [1, length, length ** 2]
          .map((place) => writes[Math.floor(at / place) % length]!);
        if (at >= length ** 3) {
          await Promise.all([inside.put("n", "700"), outside.put("n", "700")]);
        }
        for (const write of chosen) await write(outside);
        const expected = await outside.get("n");
        await inside.transaction(async (tx) => {
          for (const write of chosen) write(tx);
          const listed = await Array.fromAsync(tx.list(), (n) => n.text());
          assertEquals(listed, expected ? [expected.text()] : [], `${chosen}`);
          assertEquals(await tx.count(), listed.length);
          assertEquals((await tx.get("n"))?.text(), expected?.text());
          const expiry = await tx.expiryOf("n");
          assertEquals(!!expiry?.ttlMs, !!expected?.lease, `${chosen}`);
        });
        const stored = await inside.get("n");
        assertEquals(stored?.text(), expected?.text(), `${chosen}`);
        assertEquals(!!stored?.lease, !!expected?.lease, `${chosen}`);
      });
    },

  "a transaction gets many keys, and puts a key only if it is absent": async (
    all,
  ) => {
    const kv = all.prefix("app/");
    await kv.put("old", "stored");
    const entries = await kv.transaction(async (tx) => {
      const puts = ["old", "new", "new"]
        .map((key, at) => tx.putIfAbsent(key, `put ${at}`));
      assertEquals(await Promise.all(puts), [false, true, false]);
      return await tx.getMany(["new", "none", "old", "new"]);
    });
    assertEquals(
      entries.map((entry) => entry && entry.text()),
      ["put 1", null, "stored", "put 1"],
    );
    const claim = () => kv.transaction((tx) => tx.putIfAbsent("seat", ""));
    assertEquals((await times(5, claim)).filter(Boolean).length, 1);
  },

  "a collection gets many records, and puts a record only if it is absent":
    async (
      kv,
    ) => {
      const Seat = z.object({ row: z.number() });
      const slow = Seat.refine(() => Promise.resolve(true));
      for (const [at, schema] of [Seat, slow].entries()) {
        const seats = kv.collection(`seat${at}/`, schema);
        const puts = times(3, (row) => seats.putIfAbsent("a", { row }));
        assertEquals(await seats.getMany(["b", "a"]), [null, { row: 0 }]);
        assertEquals(await puts, [true, false, false]);
        const invalid = seats.putIfAbsent("a", { row: "1" as never });
        await rejectsWith("VALUE_INVALID", invalid);
        const seen = await kv.transaction(async (tx) => {
          const puts = ["a", "b", "b"]
            .map((key, row) => seats.in(tx).putIfAbsent(key, { row }));
          assertEquals(await Promise.all(puts), [false, true, false]);
          return await seats.in(tx).getMany(["b", "c", "a"]);
        });
        assertEquals(seen, [{ row: 1 }, null, { row: 0 }]);
        assertEquals(await seats.getMany(["b", "c", "a"]), seen);
      }
    },

  "a collection's put and delete in a transaction need no await": async (
    kv,
  ) => {
    const Seat = z.object({ row: z.number() });
    const seats = kv.collection("seat/", Seat, { indexes: { row: {} } });
    // The first round also creates the index.
    for (const row of [1, 2]) {
      const seen = await kv.transaction((tx) => {
        for (const key of ["a", "b", "c"]) seats.in(tx).put(key, { row });
        seats.in(tx).delete("b");
        tx.delete("seat/c");
        return Promise.all([
          seats.in(tx).getMany(["a", "b", "c"]),
          seats.in(tx).by("row").count({ equals: row }),
        ]);
      });
      assertEquals(seen, [[{ row }, null, null], 1]);
      assertEquals(await keysOf(seats.list()), ["a"]);
    }
  },

  "a transaction that conflicts until its timeout names the key": async (
    kv,
  ) => {
    await Promise.all(["a", "b", "c"].map((key) => kv.put(`own/${key}`, "")));
    await Promise.all([false, true].map(async (lists) => {
      let runs = 0;
      const conflicting = kv.transaction(async (tx) => {
        if (lists) await Array.fromAsync(tx.list({ prefix: "own/" }));
        else await tx.getMany(["own/a", "own/b", "own/c"]);
        await kv.outsideTransaction(() =>
          kv.put("own/b", "outside of the transaction")
        );
        tx.put("order", "");
        // After two conflicts, the function only waits for the timeout.
        if (++runs > 2) await new Promise(() => {});
      }, { timeoutMs: 3000 });
      const { message } = await rejectsWith("DEADLINE_EXCEEDED", conflicting);
      assertMatch(message, /"own\/b"/);
    }));
  },

  "a transaction that fails changes nothing": async (kv, cluster) => {
    const { message } = await rejectsWith(
      "TOO_MANY_OPERATIONS",
      kv.transaction(async (tx) => {
        await tx.getMany(Array.from({ length: 10_001 }, (_, at) => `${at}`));
        tx.put("read", "");
      }),
    );
    assertMatch(
      message,
      /reads.*10001, at most 10000.*transactionOperationsMax/,
    );
    await rejectsWith(
      "TOO_MANY_OPERATIONS",
      kv.transaction((tx) => {
        for (let at = 0; at <= 10_000; at++) tx.put(`${at}`, "");
      }),
    );
    const lock = await kv.lock("job");
    await kv.transaction((tx) => (tx.guard(lock), tx.put("held", "")));
    await lock[Symbol.asyncDispose]();
    await rejectsWith(
      "LEASE_NOT_FOUND",
      kv.transaction((tx) => (tx.guard(lock), tx.put("lost", ""))),
    );
    assertEquals(await keysOf(kv.list()), ["held"]);
    await using sharded = await create(cluster, "sharded", { shards: 2 });
    await rejectsWith(
      "CROSS_SHARD",
      sharded.transaction(async (tx) => {
        tx.put("ann/a", "");
        await tx.get("bob/a");
      }),
    );
    assertEquals(await sharded.count(), 0);
    assertThrows(
      () => sharded.collection("user:", User, { indexes: INDEXES }),
      Error,
      "shard",
    );
    const users = usersOf(sharded.prefix("ann/"));
    await users.put("a", { email: "a" });
    assertEquals((await users.by("email").get("a"))?.score, 0);
    const watch = sharded.watch({ withCurrent: true });
    let handled = 0;
    const loop = Array.fromAsync(
      watch,
      async () => (await kv.get("a"), handled++),
    );
    await watch.synced();
    assertEquals(handled, await sharded.count());
    await watch.return();
    await loop;
  },

  "the transaction of a handler can complete its message": async (all) => {
    const kv = all.prefix("app/");
    const [users, queue] = [
      usersOf(kv),
      kv.queue("welcome", z.object({ id: z.string() })),
    ];
    await kv.transaction((tx) => tx.enqueue(queue, { id: "ann" }));
    const handled = Promise.withResolvers<number>();
    await using _ = await queue.listen(({ data }, { transaction }) =>
      transaction((tx) => {
        tx.complete();
        return users.in(tx).put(data.id, { email: "a" });
      })
        .then(
          async () => handled.resolve((await queue.status()).running),
          handled.reject,
        )
    );
    assertEquals(await handled.promise, 0);
    assertEquals(await keysOf(users.by("email").list()), ["ann"]);
    // A range without an end stops before the keys of the queue.
    const read = (tx: Tx) => tx.count();
    const disturb = () =>
      all.outsideTransaction(() => all.queue("other").enqueue(""));
    assertEquals(await attemptsOf(all, { read, disturb }), 1);
  },

  "indexes sort numbers and dates, and stay out of the collection": async (
    kv,
  ) => {
    const users = usersOf(kv);
    const scores = [-1e9, -2.5, -0.5, 0, 2, 10, 1e21];
    const born = (at: number) =>
      new Date(Date.UTC([-200, -100, 1969, 1970, 2000, 9999, 12_000][at]!));
    await times(
      7,
      (at) =>
        users.put(`${6 - at}`, {
          email: `${at}`,
          score: scores[at]!,
          born: born(at),
        }),
    );
    const sorted = [..."6543210"];
    assertEquals(await keysOf(users.by("score").list()), sorted);
    assertEquals(await keysOf(users.by("born").list()), sorted);
    assertEquals(
      await keysOf(
        users.by("born").list({ range: { start: born(1), end: born(3) } }),
      ),
      ["5", "4"],
    );
    const { cursor } = await users.by("score").page({
      limit: 5,
      reverse: true,
    });
    const { entries } = await users.by("score").page({ cursor, reverse: true });
    assertEquals(entries.map(({ key }) => key), ["5", "6"]);
    using mirror = await users.mirror();
    assertEquals(
      [
        await users.count(),
        (await users.page()).entries.length,
        mirror.list().length,
      ],
      [7, 7, 7],
    );
    assertEquals(mirror.get("6")?.born, born(0));
    await users.deleteRange({ prefix: "" });
    assertEquals(await kv.count(), 0);
  },

  "a unique value is normalized by the schema": async (kv) => {
    const Buyer = z.object({
      email: z.string().toLowerCase(),
      price: z.number(),
    });
    for (const schema of [Buyer, Buyer.refine(() => Promise.resolve(true))]) {
      const buyers = kv.collection("buyer/", schema, {
        indexes: { email: { unique: true } },
      });
      await buyers.put("ann", { email: "Ann", price: 2 });
      const twin = buyers.put("eve", { email: "ANN", price: 3 });
      await rejectsWith("UNIQUE_VIOLATION", twin);
      assertEquals((await buyers.by("email").get("ann"))?.price, 2);
    }
  },

  "a unique value has one owner": async (kv) => {
    const users = usersOf(kv);
    const puts = await times(
      8,
      (at) =>
        users.put(`${at}`, { email: "a" }).then(() => "ok", ({ code }) => code),
    );
    assertEquals(puts.sort(), [...Array(7).fill("UNIQUE_VIOLATION"), "ok"]);
    await rejectsWith(
      "UNIQUE_VIOLATION",
      kv.transaction((tx) =>
        times(2, (at) => users.in(tx).put(`x${at}`, { email: "x" }))
      ),
    );
    await users.put("bob", { email: "b" });
    const add = () =>
      users.update("bob", (old) => ({ ...old!, score: old!.score + 1 }));
    const steal = () =>
      rejectsWith(
        "UNIQUE_VIOLATION",
        users.update("bob", (old) => ({ ...old!, email: "a" })),
      );
    await Promise.all([add(), steal(), add()]);
    // Puts and transactions that conflict must not wait for each other.
    const eve = { email: "e" };
    await times(8, async () => {
      await kv.transaction((tx) => users.in(tx).put("eve", eve));
      await users.put("eve", eve);
    });
    const { revision } = await kv.put("before", "");
    await times(100, add);
    assertEquals((await kv.put("after", "")).revision, revision + 101);
    assertEquals((await users.by("score").page({ equals: 102 })).entries, [{
      key: "bob",
      value: { email: "b", score: 102 },
    }]);
  },

  "a record keeps its TTL in an update, and leaves its indexes when it expires":
    async (
      kv,
    ) => {
      const users = usersOf(kv);
      await users.put("ann", { email: "a" }, { ttlMs: HOUR_MS });
      await users.expire("ann", 2 * HOUR_MS);
      let isRenewed = false;
      await kv.transaction(async (tx) => {
        await users.in(tx).patch("ann", { email: "b" });
        isRenewed ||= await kv.outsideTransaction(() =>
          kv.expire("user/ann", 3 * HOUR_MS)
        );
      });
      const ends = await Array.fromAsync(
        kv.list(),
        ({ expiresAtMs }) => Math.round((expiresAtMs! - Date.now()) / HOUR_MS),
      );
      assertEquals(ends, [3]);
      const { revision: from } = await users.put("bob", { email: "c" });
      await users.delete("bob");
      await using live = users.watch({ noPuts: true });
      await live.synced();
      await users.expire("ann", 1);
      assert((await live.next()).value?.isExpired);
      await using past = users.watch({ from, noPuts: true });
      const changes = [await past.next(), await past.next()];
      assertEquals(changes.map(({ value }) => [value?.key, value?.isExpired]), [
        [
          "bob",
          false,
        ],
        ["ann", true],
      ]);
      assertEquals(await users.by("email").count(), 0);
      assertEquals(await kv.count(), 0);
    },

  async "refuses the queue of another client, and changes nothing"(
    kv,
    cluster,
  ) {
    await using other = await create(cluster, "with-queue");
    const queue = other.queue("mail");
    const enqueue = { type: "enqueue", queue, value: "" } as const;
    const refused = (commit: Promise<unknown>) =>
      assertRejects(() => commit, TypeError);
    await refused(kv.atomic().put("a", "").enqueue(queue, "").commit());
    await refused(
      kv.transaction((tx) => (tx.put("a", ""), tx.enqueue(queue, ""))),
    );
    await refused(new LowLevel(kv).transact({ else: [enqueue] }));
    const handled = Promise.withResolvers<unknown>();
    await kv.queue("jobs").enqueue("");
    await using _ = await kv.queue("jobs").listen(async (_, { atomic }) => {
      handled.resolve(refused(atomic().enqueue(queue, "").complete().commit()));
      await handled.promise;
    });
    await handled.promise;
    assertEquals(await keysOf(kv.list()), []);
    assertEquals((await kv.queue("mail").status()).ready, 0);
    await other.prefix("a/").atomic().enqueue(queue, "").commit();
    assertEquals((await queue.status()).ready, 1);
  },

  "a collection stores the output of its schema, in the order of the calls":
    async (
      kv,
    ) => {
      const id = z.string().default(() => crypto.randomUUID());
      for (
        const price of [
          z.number(),
          z.number().transform(Math.round),
        ]
      ) {
        const collection = kv.collection(
          "item/",
          z.object({ id, price }).refine(() => Promise.resolve(true)),
        );
        await rejectsWith(
          "VALUE_INVALID",
          collection.update("a", () => ({ price: 2, secret: "" })),
        );
        const created = await collection.update("a", () => ({ price: 2 }));
        assertEquals(await collection.get("a"), created);
        assertEquals((await kv.get("item/a"))?.json(), {
          id: created.id,
          price: 2,
        });
        const [, read] = await Promise.all([
          collection.put("b", { price: 0 }),
          collection.get("b"),
          kv.delete("item/b"),
        ]);
        assertEquals([read?.price, await collection.get("b")], [0, null]);
        await collection.delete("a");
      }
      const users = usersOf(kv);
      const [, read] = await Promise.all([
        users.put("a", { email: "a" }),
        users.get("a"),
        users.delete("a"),
      ]);
      assertEquals([read?.email, await users.count()], ["a", 0]);
    },

  "indexes follow a revert, a restore and a role for their prefix": async (
    kv,
    cluster,
  ) => {
    const users = usersOf(kv);
    const { revision } = await users.put("ann", { email: "a" });
    await users.put("ann", { email: "b" });
    const last = await users.put("eve", { email: "a" });
    await rawCalls(kv).call(
      HISTORY_METHODS.Revert,
      {
        range: toRange({ prefix: "user/" }),
        fromRevision: revision,
        toRevision: last.revision,
      },
      { write: true },
    );
    await using source = await create(cluster, "source");
    await usersOf(source).put("ann", { email: "a" }, { ttlMs: HOUR_MS });
    const file = `${cluster.dataDir("node1")}.backup`;
    for (
      const args of [
        ["backup", file],
        ["restore", file, "--database", "source", "--as", "copy"],
      ]
    ) {
      const { code, err } = await runHere(args, { env: endpoints(cluster) });
      assertEquals(code, 0, err);
    }
    const admin = new Users(kv);
    await admin.addRole("app");
    await admin.grantPermission("app", "readWrite", { prefix: "user/" });
    await admin.add("app", "secret");
    await admin.grantRole("app", "app");
    await admin.add("root", "secret");
    await admin.enableAuth();
    const logIn = (user: string, database: string) =>
      connect(cluster.addresses, { user, password: "secret", database });
    await using app = await logIn("app", "default");
    await using copy = await logIn("root", "copy");
    for (const collection of [usersOf(app), usersOf(copy)]) {
      await rejectsWith(
        "UNIQUE_VIOLATION",
        collection.put("bob", { email: "a" }),
      );
      await collection.put("bob", { email: "b" });
      assertEquals(await keysOf(collection.by("email").list()), ["ann", "bob"]);
    }
    await new Users(copy).disableAuth();
  },
});

/** Never runs: the type check of the tests fails if one of these mistakes compiles. */
export async function mistakes(kv: Client, tx: Tx): Promise<unknown> {
  const users = kv.collection("user/", User, { indexes: { score: {} } });
  // @ts-expect-error: The schema has no such field.
  kv.collection("user/", User, { indexes: { mail: {} } });
  // @ts-expect-error: The field has no index.
  users.by("email");
  // @ts-expect-error: The field is a number.
  await users.in(tx).by("score").count({ equals: "7" });
  // @ts-expect-error: The field is misspelled.
  await users.in(tx).put("ann", { mail: "a" });
  // @ts-expect-error: The transaction chooses the revision.
  await users.in(tx).get("ann", { revision: 1 });
  // @ts-expect-error: The message has another type.
  tx.enqueue(kv.queue("mail", z.object({ to: z.string() })), { to: 7 });
  // @ts-expect-error: The records have no such field.
  return (await users.watch().next()).value?.value?.mail;
}
