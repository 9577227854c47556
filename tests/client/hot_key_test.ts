/** Many calls of one client on one key, on one real node. */

import { assertEquals, assertLess, assertRejects } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { DkvError } from "../../base/errors.ts";
import { type Client, connect } from "../../client/client.ts";
import { clientSteps, create, rejectsWith } from "./helpers.ts";

const times = <T>(length: number, make: (at: number) => T) =>
  Array.from({ length }, (_, at) => make(at));
const numberOf = (value: Uint8Array | null) =>
  Number(new TextDecoder().decode(value ?? undefined));
const plusOne = (value: Uint8Array | null) => `${numberOf(value) + 1}`;
const indexOf = async (kv: Client) => (await kv.status()).commitIndex;

clientSteps("hot key", {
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
        kv.transact({ compares: [{ key: "k", value: `${at}` }] }),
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
        kv.transact({
          compares: ["a", "b"].map((key) => ({ key, value: `${at}` })),
        }),
      ])));
    assertEquals(seen.filter(([, , read]) => !read.succeeded), []);
    assertLess(await indexOf(kv) - before, 30);
  },

  async "a read behind a refused write sees neither it nor the next write"(kv) {
    const [, , entry] = await Promise.all([
      kv.put("k", "first"),
      rejectsWith("VALUE_TOO_LARGE", kv.put("k", new Uint8Array(2e6))),
      kv.get("k"),
      kv.put("k", "last"),
    ]);
    assertEquals(entry?.text(), "first");
  },

  async "waiting updates share writes, and none is lost"(kv, cluster) {
    await using other = await connect(cluster.addresses);
    const values = await Promise.all(
      times(200, (at) => (at % 2 ? kv : other).update("n", plusOne)),
    );
    assertEquals(
      values.map(numberOf).sort((a, b) => a - b),
      times(200, (at) => at + 1),
    );
    assertLess((await kv.get("n"))!.version, 20);
  },

  async "the next update needs no get, yet never counts on an outdated value"(
    kv,
  ) {
    const result = await kv.update("n", plusOne);
    result.fill(0);
    assertEquals(numberOf(await kv.update("n", plusOne)), 2);
    // These writes come between the last round and the next round.
    const [, next] = await Promise.all([
      kv.put("n", "10"),
      kv.update("n", plusOne),
    ]);
    assertEquals(numberOf(next), 11);
    const seen: number[] = [];
    await Promise.all([
      kv.delete("n"),
      kv.update("n", (value) => {
        seen.push(numberOf(value));
        if (value !== null) throw new Error("The key exists");
        return "new";
      }),
    ]);
    assertEquals([seen, (await kv.get("n"))?.text()], [[11, 0], "new"]);
  },

  async "later writes don't overtake an update"(kv) {
    const indexed = kv.json("user/", undefined, { indexes: { name: {} } });
    const buffer = new TextEncoder().encode("10");
    const calls = [
      kv.update("n", plusOne),
      kv.put("n", buffer),
      kv.update("n", plusOne),
      kv.increment("n"),
      kv.update("gone", plusOne),
      kv.delete("gone"),
      ...[kv.json("plain/"), indexed].flatMap((view) => [
        view.update("gone", () => Promise.resolve({ name: "ann" })),
        view.delete("gone"),
      ]),
    ];
    buffer.fill(0);
    await Promise.all(calls);
    const left = await Array.fromAsync(kv.list());
    assertEquals(left.map((one) => [one.key, one.text()]), [["n", "12"]]);
  },

  async "reads between updates don't keep them from sharing writes"(kv) {
    const calls = () => [
      kv.update("n", plusOne),
      kv.get("n"),
      kv.getMany(["n", "other"]),
    ];
    // Behind a put that waits for an update, the reads wait, too.
    const first = [kv.update("n", plusOne), kv.put("n", "0")];
    await Promise.all([...first, ...times(200, calls).flat()]);
    const entry = await kv.get("n");
    assertEquals(entry?.text(), "200");
    assertLess(entry!.version, 20);
  },

  async "a write that waits for an update has its own copy of shared memory"(
    kv,
  ) {
    const bytes = new Uint8Array(new SharedArrayBuffer(1)).fill(0x6b);
    const calls = [kv.update("k", plusOne), kv.put(bytes, bytes)];
    bytes.fill(0);
    const [entry] = await Promise.all([kv.get("k"), ...calls]);
    assertEquals(entry?.text(), "k");
  },

  async "an update that always has conflicts doesn't hold up later writes"(
    kv,
    cluster,
  ) {
    await using other = await connect(cluster.addresses);
    let isWritten = false;
    const update = kv.update("n", (value) => {
      // This put is sent before the write of the update.
      if (!isWritten) other.put("n", "1");
      return plusOne(value);
    });
    await kv.put("n", "2", { timeoutMs: 5000 }).finally(() => isWritten = true);
    await update;
  },

  async "closing a client waits for its updates"(kv, cluster) {
    const other = await connect(cluster.addresses);
    const updates = times(10, () => other.update("n", plusOne));
    await Promise.all([...updates, other.close()]);
    assertEquals((await kv.get("n"))?.text(), "10");
  },

  async "callers that go on updating don't keep a client open"(_, cluster) {
    const other = await connect(cluster.addresses);
    const updates: Promise<unknown>[] = [];
    /** Each update begins the next update, so that an update is always pending. */
    const begin = () =>
      updates.push(
        other.update("n", (value) => {
          if (updates.length < 100) begin();
          return plusOne(value);
        }).catch(({ code }) => assertEquals(code, "CANCELLED")),
      );
    begin();
    await other.close();
    await Promise.all(updates);
    assertLess(updates.length, 100);
  },

  async "a value that is too large fails only its own update"(kv) {
    const sizes = [[2e6, "VALUE_TOO_LARGE"], [
      9e6,
      "REQUEST_TOO_LARGE",
    ]] as const;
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
      rejectsWith("QUOTA_EXCEEDED", kv.update("n", () => new Uint8Array(9e5))),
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
      // The first update of a key fails, so the next two updates share a round.
      fails("shared"),
      fails("shared"),
      kv.update("shared", plusOne, patient),
      assertRejects(() =>
        kv.update("aborted", plusOne, { ...patient, signal: abort.signal })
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
    const entries = await kv.getMany(["behind", "shared", "aborted"], patient);
    assertEquals(entries.map((one) => one?.text()), ["1", "1", undefined]);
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
      await (inner ??= kv.update("n", plusOne));
      return plusOne(value);
    });
    assertEquals((await kv.get("n"))?.text(), "4");
  },

  async "after a conflict, no write begins too late to get its response"(kv) {
    const options = { timeoutMs: 3000 };
    const endMs = performance.now() + options.timeoutMs;
    const seen = new Set<string>();
    /**
     * The first attempt for a key has a conflict. The second attempt ends just before the timeout.
     */
    const change = async (key: string) => {
      if (seen.has(key)) await delay(endMs - 100 - performance.now());
      else await kv.put(key, "1");
      seen.add(key);
      return "2";
    };
    const indexed = kv.json("user/", undefined, { indexes: { name: {} } });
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
}, { nodes: 1 });
