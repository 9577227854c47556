/** The largest values and transactions, with the default limits, on one real node. */

import {
  assert,
  assertEquals,
  assertMatch,
  assertRejects,
  assertThrows,
} from "@std/assert";
import { Buffer } from "node:buffer";
import { KIB, LIMITS, MIB } from "../../base/limits.ts";
import { connect } from "../../client/client.ts";
import { requestsOf } from "../../client/key_reader.ts";
import { LowLevel } from "../../client/low_level.ts";
import { isAnswer } from "../../client/transport/retry.ts";
import { runOn } from "../harness/dkv.ts";
import { ETCD_API, GrpcClient } from "../harness/grpc_client.ts";
import { clientSteps, passedMoment, rejectsWith } from "./helpers.ts";

const LARGEST = Buffer.alloc(LIMITS.valueBytesMax, "a");
const KEYS = Array.from(
  { length: LIMITS.transactionOperationsMax },
  (_, at) => `${at}`,
);
const PATIENTLY = { timeoutMs: 60_000 };

/** Unlike `assertEquals`, it doesn't try to print the difference of megabytes. */
function assertLargest(entry: { value: Uint8Array } | null | undefined): void {
  assert(entry && LARGEST.equals(entry.value), `${entry?.value.length} bytes`);
}

clientSteps("large requests", {
  async "every kind of read returns the largest value"(kv, cluster) {
    await using web = await connect(
      `http://${cluster.addresses[0]}`,
      PATIENTLY,
    );
    const { revision } = await web.put("photo", LARGEST);
    assertLargest((await web.getMany(["photo", "none"]))[0]);
    assertLargest((await Array.fromAsync(kv.list()))[0]);
    assertLargest(
      (await kv.delete("photo", { returnPrevious: true })).previous[0],
    );
    for await (
      const { entry } of kv.watch({ key: "photo", from: revision })
    ) {
      assertLargest(entry);
      break;
    }
  },

  async "a getMany that outgrows one response keeps its place among the calls"(
    kv,
  ) {
    const keys = ["first", "second"];
    const [, entries] = await Promise.all([
      Promise.all(keys.map((key) => kv.put(key, LARGEST, PATIENTLY))),
      kv.getMany(keys, PATIENTLY),
      kv.delete("second", PATIENTLY),
    ]);
    entries.forEach(assertLargest);
  },

  async "a revert and an import bring the largest value back"(kv, cluster) {
    const { revision } = await kv.put("photo", LARGEST);
    const file = cluster.path("export.jsonl");
    await runOn(cluster, "export", "--file", file);
    const commands = [
      (
        until: string,
      ) => ["revert", "photo", `--revision=${revision}`, `--until=${until}`],
      () => ["import", file],
    ];
    for (const commandOf of commands) {
      await kv.put("photo", "lost");
      const command = commandOf((await passedMoment(kv)).toJSON());
      const { code, err } = await runOn(cluster, ...command, "--timeout=60s");
      assertEquals(code, 0, err);
      assertLargest(await kv.get("photo"));
    }
  },

  async "a job can have the largest value, also in a backup"(kv, cluster) {
    await using web = await connect(
      `http://${cluster.addresses[0]}`,
      PATIENTLY,
    );
    const queue = web.queue("large");
    await queue.configure({ keep: { ageMs: 3_600_000, bytes: 32 * MIB } });
    await queue.schedule("rare", LARGEST, { everyMs: LIMITS.leaseTtlMsMax });
    await queue.runSchedule("rare");
    const id = await queue.enqueue(LARGEST);
    const ready = await Array.fromAsync(queue.messages("ready"));
    assertEquals(ready.length, 2);
    ready.forEach(assertLargest);
    const listener = await queue.listen(async (job, { progress, complete }) => {
      assertLargest(job);
      await progress(new Uint8Array(LIMITS.messageProgressBytesMax));
      await complete(new Uint8Array(LIMITS.messageResultBytesMax));
    });
    assertLargest(await kv.queue("large").result(id));
    await listener.stop();
    const file = cluster.path("jobs.backup");
    for (
      const command of [
        ["backup", file],
        ["restore", file, "--database=default", "--as=copy"],
      ]
    ) {
      const { code, err } = await runOn(cluster, ...command, "--timeout=60s");
      assertEquals(code, 0, err);
    }
    await using copy = await connect(cluster.addresses, {
      ...PATIENTLY,
      database: "copy",
    });
    const restored = await copy.queue("large").result(id);
    assertLargest(restored);
    assertEquals(restored.result?.length, LIMITS.messageResultBytesMax);
    assertEquals((await copy.queue("large").schedules()).length, 1);
  },

  async "beyond a limit, the error names it, and nothing is written"(kv) {
    const { revision } = await kv.put("photo", LARGEST);
    const refusals = [
      [
        "VALUE_TOO_LARGE",
        /requestBytesMax/,
        () => kv.put("a", new Uint8Array(LARGEST.length + 1)),
      ],
      [
        "REQUEST_TOO_LARGE",
        /requestBytesMax/,
        () =>
          kv.atomic().put("a", LARGEST).put("b", new Uint8Array(MIB)).commit(),
      ],
      [
        "KEY_TOO_LARGE",
        /keyBytesMax/,
        () => kv.rename("photo", "k".repeat(100 * KIB)),
      ],
      [
        "VALUE_TOO_LARGE",
        /messageBytesMax/,
        () => kv.queue("q").enqueue(new Uint8Array(LIMITS.messageBytesMax + 1)),
      ],
      [
        "TOO_MANY_OPERATIONS",
        /transactionOperationsMax/,
        () => kv.transaction((tx) => tx.deleteMany(["photo", ...KEYS])),
      ],
    ] as const;
    for (const [code, limit, write] of refusals) {
      assertMatch((await rejectsWith(code, write())).message, limit);
    }
    assertEquals((await kv.status()).revision, revision);
  },

  async "at ten times a limit, only that call fails, and the calls beside it go on"(
    kv,
  ) {
    const users = kv.collection("user/", undefined, { indexes: { city: {} } });
    await users.ready();
    const tenTimes = (limit: keyof typeof LIMITS) =>
      Array.from({ length: 10 * LIMITS[limit] }, (_, at) => at);
    const text = (limit: keyof typeof LIMITS) => "x".repeat(10 * LIMITS[limit]);
    const count = (anyOf: number[]) => users.by("city").count({ anyOf });
    const calls = {
      keyBytesMax: () => kv.put(text("keyBytesMax"), ""),
      "commandBytesMax, in a count": () =>
        kv.count({ prefix: text("commandBytesMax"), partial: true }),
      valueBytesMax: () => kv.put("a", text("valueBytesMax")),
      transactionOperationsMax: () =>
        kv.transaction((tx) => {
          for (const at of tenTimes("transactionOperationsMax")) {
            tx.put(`${at}`, "");
          }
        }),
      "transactionOperationsMax, in checks": () => {
        const compares = tenTimes("transactionOperationsMax").map((at) => ({
          key: `${at}`,
          version: 0,
        }));
        return new LowLevel(kv).transact({ compares });
      },
      indexQueryAlternativesMax: () =>
        count(tenTimes("indexQueryAlternativesMax")),
      messageFieldsMax: () => count(tenTimes("messageFieldsMax")),
      requestElementsMax: () => count(tenTimes("requestElementsMax")),
      indexQueryBytesMax: () =>
        users.by("city").count({ equals: text("indexQueryBytesMax") }),
      leaseTtlMsMax: () => kv.lease({ ttlMs: 10 * LIMITS.leaseTtlMsMax }),
      indexTupleBytesMax: () =>
        users.put("a", { city: text("indexTupleBytesMax") }),
      indexEntriesPerRecordMax: () =>
        users.put("a", { city: tenTimes("indexEntriesPerRecordMax") }),
      messageBytesMax: () => kv.queue("q").enqueue(text("messageBytesMax")),
      messagePriorityMax: () =>
        kv.queue("q").enqueue("", { priority: 10 * LIMITS.messagePriorityMax }),
      messageIdBytesMax: () =>
        kv.queue("q").enqueue("", { id: text("messageIdBytesMax") }),
    };
    const { session } = requestsOf(kv).shards.endpoints;
    const wrong: string[] = [];
    for (const [limit, call] of Object.entries(calls)) {
      const [, error] = await Promise.all([
        kv.increment("visits"),
        (async () => void await call())().catch((error) => error),
        kv.increment("visits"),
      ]);
      const isRefusal = error instanceof RangeError ||
        (isAnswer(error) && error.noEffect);
      if (!isRefusal) wrong.push(`${limit}: ${error}`.slice(0, 200));
    }
    assertEquals(wrong, []);
    assertEquals(
      (await kv.get("visits"))?.text(),
      `${2 * Object.keys(calls).length}`,
    );
    assertEquals(session.givenUp, undefined);
  },

  async "the errors of indexes and leases name their limits, too"(kv) {
    const notes = kv.collection("note/", undefined, {
      indexes: { tags: {} },
    });
    const putTags = (tags: string[]) => notes.put("a", { tags });
    const names = KEYS.slice(0, LIMITS.indexesPerKeyMax);
    const crowded = kv.collection("note/", undefined, {
      indexes: Object.fromEntries(names.map((name) => [`field${name}`, {}])),
    });
    const calls = {
      indexTupleBytesMax: () =>
        putTags(["a".repeat(LIMITS.indexTupleBytesMax + 1)]),
      indexEntriesPerRecordMax: () =>
        putTags(KEYS.slice(0, LIMITS.indexEntriesPerRecordMax + 1)),
      indexesPerKeyMax: () => crowded.put("a", {}),
      leaseTtlMsMin: () => kv.lease({ ttlMs: LIMITS.leaseTtlMsMin - 1 }),
    };
    for (const [limit, call] of Object.entries(calls)) {
      await assertRejects(call, Error, limit);
    }
    assertEquals(await notes.get("a"), null);
  },

  async "etcd's API keeps its limits, but reads larger values"(kv, cluster) {
    using etcd = await GrpcClient.open(cluster.addresses[0]!, ETCD_API);
    const key = Buffer.from("photo");
    await kv.put(key, LARGEST);
    const put = { key, value: LARGEST.subarray(0, 1.5 * MIB) };
    await assertRejects(() => etcd.unary("KV.Put", put), Error, "too large");
    const txn = { compare: Array(129).fill({ key }) };
    await assertRejects(
      () => etcd.unary("KV.Txn", txn),
      Error,
      "too many operations",
    );
    const { kvs } = await etcd.unary<{ kvs: { value: Buffer }[] }>("KV.Range", {
      key,
    });
    assertLargest(kvs[0]);
  },

  async "transactions read, write and delete 10,000 indexed records"(kv) {
    // If each put named these indexes, the request would be too large.
    const name = "a long name ".repeat(10);
    const unique = [..."abcdefgh"].map((
      end,
    ) => [name + end, {
      fields: ["id"],
      unique: true,
      where: { isAdmin: true },
    }]);
    const members = kv.collection("member/", undefined, {
      indexes: { team: {}, ...Object.fromEntries(unique) },
    });
    await kv.transaction(async (tx) => {
      await members.in(tx).getMany(KEYS);
      for (const id of KEYS) await members.in(tx).put(id, { id, team: "a" });
    }, PATIENTLY);
    assertEquals(await members.count(), KEYS.length);
    await kv.transaction(
      (tx) => members.in(tx).by("team").delete({ equals: "a" }),
      PATIENTLY,
    );
    assertEquals(await members.count(), 0);
  },

  async "a read in a transaction copies only the own writes that it reaches"(
    kv,
  ) {
    const lines = kv.collection("line/", undefined, { indexes: { text: {} } });
    const record = { text: "ü".repeat(100) };
    const value = JSON.stringify(record);
    await lines.put("0", record);
    let copies = 0;
    const { encode } = TextEncoder.prototype;
    using stack = new DisposableStack();
    stack.defer(() => TextEncoder.prototype.encode = encode);
    TextEncoder.prototype.encode = function (text) {
      if (text === value) copies++;
      return encode.call(this, text);
    };
    const keys = KEYS.slice(100, 200);
    const newest = { reverse: true, limit: 1 };
    await kv.transaction(async (tx) => {
      for (const key of keys) {
        tx.put(`line/${key}`, value);
        const found = [
          ...await Array.fromAsync(lines.in(tx).list(newest)),
          ...await Array.fromAsync(lines.in(tx).by("text").list(newest)),
        ];
        assertEquals(found.map(({ key }) => key), [key, key]);
      }
    }, PATIENTLY);
    assert(copies > 0 && copies < 10 * keys.length, `${copies} copies`);
  },

  async "a delete of an array is divided only if it doesn't fit into a request"(
    kv,
  ) {
    const { revision } = await kv.put(KEYS.at(-1)!, "");
    assertEquals((await kv.deleteMany(KEYS)).revision, revision + 1);
    const long = KEYS.slice(0, 9).map((key) => key.repeat(MIB));
    for (const keys of [KEYS, long]) {
      await kv.put("last", "");
      const { deleted, revision } = await kv.deleteMany([...keys, "last"]);
      assertEquals([deleted, revision], [1, undefined]);
    }
  },

  async "tx.delete deletes all keys of an array, or none"(kv) {
    const notes = kv.collection("note/");
    for (const key of "abcde") await notes.put(key, {});
    await kv.transaction(async (tx) => {
      tx.deleteMany(["note/a", "note/b", "note/a"]);
      // The delete must wait for the update, which would otherwise bring the record back.
      void notes.in(tx).update("c", () => ({}));
      await notes.in(tx).deleteMany(["c", "d"]);
      assertThrows(() => tx.deleteMany(["note/e", 1 as never]), TypeError);
      await assertRejects(
        () => notes.in(tx).deleteMany(["e", 1 as never]),
        TypeError,
      );
    });
    assertEquals(await Array.fromAsync(notes.list(), ({ key }) => key), ["e"]);
  },

  async "the count of a query conflicts only if its number changes"(kv) {
    const seats = kv.collection("seat/", undefined, { indexes: { row: {} } });
    await seats.put("a", { row: 1 });
    const counts: number[] = [];
    await kv.transaction(async (tx) => {
      counts.push(await seats.in(tx).by("row").count({ equals: 1 }));
      if (counts.length < 3) {
        await kv.outsideTransaction(() => seats.put("b", { row: 1 }));
      }
      tx.put("taken", `${counts.at(-1)}`);
    });
    assertEquals(counts, [1, 2]);
  },
});
