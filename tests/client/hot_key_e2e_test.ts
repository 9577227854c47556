/** Many calls of one client on one key, on one real node. */

import { assertEquals, assertLess, assertRejects } from "@std/assert";
import { setImmediate, setTimeout as delay } from "node:timers/promises";
import { z } from "zod";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { type Client, connect } from "../../client/client.ts";
import { LowLevel } from "../../client/low_level.ts";
import { eventually } from "../harness/cluster.ts";
import { Proxy } from "../harness/proxy.ts";
import { clientSteps, create, inEachKind, rejectsWith } from "./helpers.ts";

const times = <T>(length: number, make: (at: number) => T) =>
  Array.from({ length }, (_, at) => make(at));
const numberOf = (value: Uint8Array | null) =>
  Number(new TextDecoder().decode(value ?? undefined));
const plusOne = (value: Uint8Array | null) => `${numberOf(value) + 1}`;
const indexOf = async (kv: Client) => (await kv.status()).commitIndex;

clientSteps(
  "hot key",
  {
    async "reads between writes see the write before them, and share log entries"(
      kv,
    ) {
      const before = await indexOf(kv);
      // More than a session has room for.
      const seen = await Promise.all(times(1500, (at) =>
        Promise.all([
          kv.put("k", `${at}`),
          kv.get("k"),
          kv.get("k"),
          new LowLevel(kv).transact({
            compares: [{ key: "k", value: `${at}` }],
          }),
        ])));
      assertEquals(
        seen.map(([, a, b, c]) => [a?.text(), b?.text(), c.succeeded]),
        times(1500, (at) => [`${at}`, `${at}`, true]),
      );
      assertLess(await indexOf(kv) - before, 100);
    },

    async "so do transactions that follow the writes of several keys"(kv) {
      const before = await indexOf(kv);
      const seen = await Promise.all(times(300, (at) =>
        Promise.all([
          kv.put("a", `${at}`),
          kv.put("b", `${at}`),
          new LowLevel(kv).transact({
            compares: ["a", "b"].map((key) => ({ key, value: `${at}` })),
          }),
        ])));
      assertEquals(seen.filter(([, , read]) => !read.succeeded), []);
      assertLess(await indexOf(kv) - before, 30);
    },

    async "a read behind a refused write sees neither it nor the next write"(
      kv,
    ) {
      const [, , entry] = await Promise.all([
        kv.put("k", "first"),
        rejectsWith(
          "VALUE_TOO_LARGE",
          kv.put("k", new Uint8Array(LIMITS.valueBytesMax + 1)),
        ),
        kv.get("k"),
        kv.put("k", "last"),
      ]);
      assertEquals(entry?.text(), "first");
    },

    async "calls behind refused writes of many keys succeed"(_, cluster) {
      await using kv = await create(cluster, "full", { quota: { keys: 1 } });
      await kv.put("only", "key");
      // Too short for the keys to take turns, with a growing pause for each.
      const options = { timeoutMs: 10_000 };
      const seen = await Promise.all(times(200, async (at) => {
        const [, entry, , { deleted }] = await Promise.all([
          rejectsWith("QUOTA_EXCEEDED", kv.put(`k${at}`, "first")),
          kv.get(`k${at}`, options),
          rejectsWith("QUOTA_EXCEEDED", kv.put(`k${at}`, "second")),
          kv.delete(`k${at}`, options),
        ]);
        return [entry, deleted];
      }));
      assertEquals(seen, times(200, () => [null, 0]));
    },

    async "many updates of one key all succeed, each with few attempts"(
      kv,
      cluster,
    ) {
      await using stack = new AsyncDisposableStack();
      const open = async () =>
        stack.use(await connect(cluster.addresses, { timeoutMs: 60_000 }));
      const four = await Promise.all(times(4, open));
      for (const clients of [[kv], four]) {
        await kv.delete("n");
        let attempts = 0;
        const values = await Promise.all(
          times(
            100,
            (at) =>
              clients[at % clients.length]!.update("n", async (value) => {
                attempts++;
                await setImmediate();
                return plusOne(value);
              }),
          ),
        );
        assertEquals(
          values.map(numberOf).sort((a, b) => a - b),
          times(100, (at) => at + 1),
        );
        assertEquals((await kv.get("n"))!.version, 100);
        // Each update has a first attempt. Each later success can defeat one update of each client.
        assertLess(attempts, 100 + 100 * clients.length);
      }
    },

    "updates of one client don't conflict, through prefixes and collections, and keep the TTL":
      inEachKind(async (kv) => {
        await kv.put("ann/n", "0", { ttlMs: 600_000 });
        const { expiresAtMs } = (await kv.get("ann/n"))!;
        let runs = 0;
        const change = (value: Uint8Array | null) => (runs++, plusOne(value));
        const collection = kv.collection("ann/", z.number());
        const routes = [
          () => kv.update("ann/n", change).then(numberOf),
          () =>
            kv.prefix("an", { partial: true }).update("n/n", change).then(
              numberOf,
            ),
          () => collection.update("n", (old) => (runs++, old! + 1)),
        ];
        const results = await Promise.all(times(12, (at) => routes[at % 3]!()));
        assertEquals(results, times(12, (at) => at + 1));
        const entry = (await kv.get("ann/n"))!;
        assertEquals(
          [runs, entry.version, entry.expiresAtMs],
          [12, 13, expiresAtMs],
        );
      }),

    async "an update gets no value that was replaced before its call"(
      other,
      cluster,
    ) {
      await using proxy = new Proxy(cluster.addresses[0]!);
      await using kv = await connect(proxy.address, { timeoutMs: 60_000 });
      await kv.put("n", "0");
      const first = kv.update("n", () => (proxy.pause("back"), "1"));
      await eventually(
        "the first update is committed",
        async () => (await other.get("n"))?.text() === "1",
      );
      await other.put("n", "10");
      const second = kv.update("n", (value) => {
        assertEquals(numberOf(value), 10);
        return value!;
      });
      proxy.resume();
      await Promise.all([first, second]);
    },

    async "updates without a break starve no other client, transaction or slow function"(
      kv,
      cluster,
    ) {
      await using other = await connect(cluster.addresses, {
        timeoutMs: 60_000,
      });
      let isDone = false;
      const loops = times(4, async () => {
        while (!isDone) {
          await kv.update("n", plusOne);
        }
      });
      await kv.update("n", plusOne);
      const options = { timeoutMs: 60_000 };
      try {
        await other.update("n", plusOne, options);
        await kv.update(
          "n",
          async (value) => (await other.get("n"), plusOne(value)),
          options,
        );
        for (const client of [kv, other]) {
          await client.transaction(async (tx) =>
            tx.put("n", plusOne((await tx.get("n"))!.value))
          );
        }
        await kv.transaction(async (tx) => {
          const { value } = (await tx.get("n"))!;
          // These round trips take longer than any gap between the updates.
          for (let trips = 0; trips < 10; trips++) {
            await other.put("x", value);
          }
          tx.put("copy", value);
        });
      } finally {
        isDone = true;
      }
      await Promise.all(loops);
    },

    async "an update sees the earlier writes of its key"(kv) {
      await kv.update("n", plusOne);
      const seen: number[] = [];
      const change = (value: Uint8Array | null) => {
        seen.push(numberOf(value));
        return plusOne(value);
      };
      await Promise.all([kv.put("n", "10"), kv.update("n", change)]);
      await Promise.all([kv.delete("n"), kv.update("n", change)]);
      assertEquals(seen, [10, 0]);
    },

    async "a later write doesn't wait for an update, however long it takes"(
      kv,
    ) {
      const indexed = kv.collection("v/", undefined, { indexes: { name: {} } });
      for (const collection of [kv.collection("v/"), indexed]) {
        for (const pause of [() => Promise.resolve(), () => delay(50)]) {
          await Promise.all([
            collection.update("k", () => pause().then(() => "update")),
            kv.put("v/k", '"put"'),
          ]);
          assertEquals(await collection.get("k"), "update");
        }
      }
    },

    async "a write that waits for its turn has its own copy of shared memory"(
      kv,
    ) {
      const indexed = kv.collection("v/", undefined, { indexes: { name: {} } });
      const bytes = new Uint8Array(new SharedArrayBuffer(3));
      bytes.set(new TextEncoder().encode("v/k"));
      const calls = [indexed.put("k", 1), kv.put(bytes, bytes)];
      bytes.fill(0);
      const [entry] = await Promise.all([kv.get("v/k"), ...calls]);
      assertEquals(entry?.text(), "v/k");
    },

    async "closing a client waits for the writes of collections, and cancels updates"(
      kv,
      cluster,
    ) {
      const indexes = { indexes: { name: {} } };
      const writer = await connect(cluster.addresses, { timeoutMs: 60_000 });
      const collection = writer.collection("v/", undefined, indexes);
      await Promise.all([
        collection.put("k", 1),
        collection.put("k", 2),
        writer.close(),
      ]);
      const updater = await connect(cluster.addresses);
      const calls = [
        ...times(10, () => updater.update("v/k", plusOne)),
        updater.collection("v/", undefined, indexes).update("k", () => 3),
        updater.transaction(async (tx) =>
          tx.put("v/k", `${await tx.get("v/k")}`)
        ),
      ].map((call) => rejectsWith("CANCELLED", call));
      await Promise.all([...calls, updater.close()]);
      assertEquals((await kv.get("v/k"))?.text(), "2");
    },

    async "a value that is too large fails only its own update"(kv) {
      const sizes = [
        [LIMITS.valueBytesMax + 1, "VALUE_TOO_LARGE"],
        [9e6, "REQUEST_TOO_LARGE"],
      ] as const;
      for (const [size, code] of sizes) {
        const large = () => new Uint8Array(size);
        await kv.delete("n");
        await Promise.all([
          kv.update("n", plusOne),
          kv.update("n", plusOne),
          rejectsWith(code, kv.update("n", large)),
          kv.update("n", plusOne),
          rejectsWith(code, kv.update("n", large)),
        ]);
        assertEquals((await kv.get("n"))?.text(), "3");
      }
    },

    async "a value beyond the quota fails only its own update"(_, cluster) {
      await using kv = await create(cluster, "small", {
        quota: { bytes: 400_000 },
      });
      await Promise.all([
        kv.update("n", plusOne),
        kv.update("n", plusOne),
        rejectsWith(
          "QUOTA_EXCEEDED",
          kv.update("n", () => new Uint8Array(9e5)),
        ),
      ]);
      assertEquals((await kv.get("n"))?.text(), "2");
    },

    async "during an outage, each update keeps its own timeout"(_, cluster) {
      await using kv = await connect(cluster.addresses, {
        lazy: true,
        timeoutMs: 300,
      });
      const patient = { timeoutMs: 60_000 };
      const fails = (key: string) =>
        assertRejects(() => kv.update(key, plusOne), DkvError);
      await kv.get("shared", patient);
      cluster.freeze("node1");
      const abort = new AbortController();
      const calls = [
        kv.update("behind", plusOne, patient),
        fails("shared"),
        fails("shared"),
        kv.update("shared", plusOne, patient),
        assertRejects(
          () =>
            kv.update("aborted", plusOne, { ...patient, signal: abort.signal }),
          DOMException,
          "aborted",
        ),
      ];
      try {
        await calls[2];
        abort.abort();
        await Promise.all([fails("behind"), fails("aborted")]);
      } finally {
        cluster.thaw("node1");
      }
      await Promise.all(calls);
      const entries = await kv.getMany(
        ["behind", "shared", "aborted"],
        patient,
      );
      assertEquals(entries.map((entry) => entry?.text()), [
        "1",
        "1",
        undefined,
      ]);
    },

    async "an error of an update counts, also right after another update"(kv) {
      await kv.update("n", plusOne);
      let calls = 0;
      const failsOnce = () => {
        if (calls++ === 0) throw new Error("Sold out");
        return "sold";
      };
      await assertRejects(() => kv.update("n", failsOnce), Error, "Sold out");
      assertEquals([calls, (await kv.get("n"))?.text()], [1, "1"]);
    },

    async "an update that throws, hangs or waits for another spares the others"(
      kv,
    ) {
      await Promise.all([
        kv.update("n", plusOne),
        assertRejects(() => kv.update("n", () => JSON.parse("")), SyntaxError),
        rejectsWith(
          "DEADLINE_EXCEEDED",
          kv.update("n", () => new Promise(() => {}), { timeoutMs: 100 }),
        ),
        kv.update("n", plusOne),
      ]);
      let inner: Promise<unknown>;
      await kv.update("n", async (value) => {
        await (inner ??= kv.outsideTransaction(() => kv.update("n", plusOne)));
        return plusOne(value);
      });
      assertEquals((await kv.get("n"))?.text(), "4");
    },

    async "after a conflict, no write begins too late to get its response"(kv) {
      const options = { timeoutMs: 3000 };
      const endMs = performance.now() + options.timeoutMs;
      const seen = new Set<string>();
      /**
       * The first attempt for a key has a conflict. The second attempt ends just before the
       * timeout.
       */
      const change = async (key: string) => {
        if (seen.has(key)) {
          await delay(endMs - 100 - performance.now());
        } else await kv.outsideTransaction(() => kv.put(key, "1"));
        seen.add(key);
        return "2";
      };
      const indexed = kv.collection("user/", undefined, {
        indexes: { name: {} },
      });
      const calls = [
        kv.update("a", () => change("a"), options),
        indexed.update("b", () => change("user/b"), options),
        kv.transaction(async (tx) => {
          await tx.get("c");
          tx.put("c", await change("c"));
        }, options),
      ];
      await Promise.all(
        calls.map((call) => rejectsWith("DEADLINE_EXCEEDED", call)),
      );
      const entries = await kv.getMany(["a", "user/b", "c"]);
      assertEquals(entries.map((entry) => entry?.text()), ["1", "1", "1"]);
    },
  },
  { nodes: 1 },
);
