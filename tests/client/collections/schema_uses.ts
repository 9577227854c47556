/**
 * What holds for a schema of any library wherever a client uses it: in collections, transactions,
 * watches, mirrors and queues. `schema_integration_test.ts` runs these checks with Zod, and
 * `libraries.ts` with each library.
 *
 * @module
 */

import { deepStrictEqual, equal, ok, rejects } from "node:assert/strict";
import type { Keyspace } from "../../../client/keyspace.ts";
import type { Schemas } from "./schema_rules.ts";

const INVALID = { code: "VALUE_INVALID" };
const NUMBERS = [1, 2, 3];
const KEYS = NUMBERS.map(String);

function eventOf(n: number) {
  return { at: new Date(n), count: BigInt(n), bytes: Uint8Array.of(n) };
}
const EVENTS = NUMBERS.map(eventOf);

/** Returns a function that makes each event from the same object, date and buffer. */
function reusedEvent(): (n: number) => ReturnType<typeof eventOf> {
  const event = eventOf(0);
  return (n) => {
    event.at.setTime(n);
    event.count = BigInt(n);
    event.bytes[0] = n;
    return event;
  };
}

/** Starts a write for each of the `EVENTS` with one reused object, and then spoils that object. */
function writeEach<Result>(
  write: (key: string, event: unknown) => Result,
): Promise<Awaited<Result>[]> {
  const reused = reusedEvent();
  const writes = NUMBERS.map((n) => write(String(n), reused(n)));
  reused(9);
  return Promise.all(writes);
}

/** Each check gets a client with a prefix of its own. */
export const USES: Record<
  string,
  (kv: Keyspace, schemas: Schemas) => Promise<void>
> = {
  "a put takes its value at the call": async (kv, { event }) => {
    for (const method of ["put", "putIfAbsent"] as const) {
      const events = kv.collection(`${method}/`, event);
      await writeEach((key, value) => events[method](key, value));
      deepStrictEqual(await events.getMany(KEYS), EVENTS);
    }
  },

  "a put takes a value without bytes at the call, too": async (
    kv,
    { created },
  ) => {
    const records = kv.collection("record/", created), at = new Date(0);
    await Promise.all(NUMBERS.map((n) => {
      at.setTime(n);
      return records.put(String(n), { at });
    }));
    deepStrictEqual(
      await records.getMany(KEYS),
      EVENTS.map(({ at }) => ({ at })),
    );
  },

  "a put takes its options at the call": async (kv, { event }) => {
    const events = kv.collection("event/", event);
    const options: { ttlMs?: number } = {};
    const put = events.put("1", eventOf(1), options);
    options.ttlMs = 60_000;
    await put;
    equal((await events.raw.get("1"))?.expiresAtMs, null);
  },

  "a put in a transaction takes its value at the call, also behind another write":
    async (kv, { event }) => {
      const events = kv.collection("event/", event);
      await kv.transaction((tx) =>
        writeEach((key, value) =>
          Promise.all([
            events.in(tx).putIfAbsent(key, eventOf(7)),
            events.in(tx).put(key, value),
          ])
        )
      );
      deepStrictEqual(await events.getMany(KEYS), EVENTS);
    },

  "updates and migrations take a value when their function returns it": async (
    kv,
    { event },
  ) => {
    const events = kv.collection("event/", event), reused = reusedEvent();
    const updateAll = (by: number) =>
      Promise.all(
        NUMBERS.map((n) => events.update(String(n), () => reused(n + by))),
      );
    for (const by of [0, 3]) {
      const expected = NUMBERS.map((n) => eventOf(n + by));
      deepStrictEqual(await updateAll(by), expected);
      deepStrictEqual(await events.getMany(KEYS), expected);
    }
    await events.migrate((_, { key }) => reused(Number(key)));
    deepStrictEqual(await events.getMany(KEYS), EVENTS);
  },

  "watches and mirrors show valid and invalid records": async (
    kv,
    { event },
  ) => {
    const events = kv.collection("event/", event);
    const { revision } = await events.put("1", eventOf(1), { ttlMs: 600_000 });
    using mirror = await events.mirror();
    deepStrictEqual(mirror.get("1"), eventOf(1));
    await kv.transaction((tx) =>
      writeEach((key, value) =>
        events.in(tx).put(key, value, { ttlMs: 600_000 })
      )
    );
    await events.expire("2", 700_000);
    deepStrictEqual(mirror.list().map(({ value }) => value), EVENTS);
    Object.assign(Object(mirror.get("1")), { count: 9n });
    deepStrictEqual(mirror.get("1"), eventOf(1));
    await events.raw.put("4", '{"at":[]}');
    ok(mirror.list().at(-1)?.error);
    const seen = [];
    for await (const change of events.watch({ from: revision + 1 })) {
      if (change.error) break;
      seen.push(change.value);
    }
    deepStrictEqual(seen.slice(0, 3), EVENTS);
  },

  "jobs, schedules and results take their values at the call": async (
    kv,
    { event },
  ) => {
    const jobs = kv.queue("jobs", event, { result: event });
    const atomic = kv.atomic();
    await writeEach((key, value) => jobs.enqueue(value, { id: `plain${key}` }));
    await writeEach((key, value) =>
      atomic.enqueue(jobs, value, { id: `atomic${key}` })
    );
    await atomic.commit();
    await kv.transaction((tx) =>
      writeEach((key, value) => tx.enqueue(jobs, value, { id: `tx${key}` }))
    );
    const listener = await jobs.listen(({ data }, { complete }) => {
      const completed = complete(data);
      Object.assign(Object(data), { count: 9n });
      return completed;
    });
    for (const way of ["plain", "atomic", "tx"]) {
      const ends = await Promise.all(KEYS.map((key) => jobs.result(way + key)));
      deepStrictEqual(ends.map(({ result }) => result), EVENTS);
    }
    await listener.stop();

    const options = { everyMs: 0 };
    await writeEach((key, value) => {
      options.everyMs = Number(key) * 1e12;
      return jobs.schedule(key, value, options);
    });
    const schedules = await jobs.schedules();
    deepStrictEqual(schedules.map(({ everyMs }) => everyMs), [
      1e12,
      2e12,
      3e12,
    ]);
  },

  "a schedule keeps its place in the order of calls, and its value": async (
    kv,
    { event },
  ) => {
    const jobs = kv.queue("jobs", event), options = { everyMs: 1e12 };
    const [, hasExisted] = await Promise.all([
      jobs.schedule("gone", eventOf(1), options),
      jobs.unschedule("gone"),
    ]);
    ok(hasExisted);
    await rejects(jobs.schedule("invalid", { at: [] }, options), INVALID);
    await writeEach((key, value) => jobs.schedule(key, value, options));
    await jobs.runSchedule("2");
    const delivered = Promise.withResolvers();
    const listener = await jobs.listen(({ data }) => delivered.resolve(data));
    deepStrictEqual(await delivered.promise, eventOf(2));
    await listener.stop();
  },

  "a schema that stamps the time gets nothing acknowledged": async (
    kv,
    { stamped },
  ) => {
    const records = kv.collection("record/", stamped),
      jobs = kv.queue("jobs", stamped);
    for (let round = 0; round < 10; round++) {
      for (const at of [() => new Date(0), () => new Date()]) {
        await rejects(records.put("1", { at: at() }), INVALID);
        await rejects(records.update("1", () => ({ at: at() })), INVALID);
        await rejects(
          kv.transaction((tx) => records.in(tx).put("1", { at: at() })),
          INVALID,
        );
        await rejects(jobs.enqueue({ at: at() }), INVALID);
      }
    }
  },

  "a default from the clock is stored, and never made up by a read": async (
    kv,
    { created },
  ) => {
    const records = kv.collection("record/", created);
    const { value } = await records.put("new", {});
    deepStrictEqual(await records.get("new"), value);
    await records.raw.put("old", "{}");
    await rejects(records.get("old"), { ...INVALID, message: /migrate/ });
    await records.migrate();
    deepStrictEqual(await records.get("old"), await records.get("old"));
  },

  "a value that the schema turns into a missing field isn't an unknown field":
    async (kv, { clearing }) => {
      const records = kv.collection("record/", clearing);
      await records.raw.put("1", '{"colour":"red","note":""}');
      await rejects(records.get("1"), { ...INVALID, message: /note: / });
      await rejects(records.update("1", (old) => old), INVALID);
      await records.raw.put("1", '{"colour":"red","note":"a"}');
      const read = await records.get("1");
      const { value } = await records.put("1", read);
      deepStrictEqual([read, Object(read).note], [value, "a"]);
      await records.put("1", { note: "" });
      equal((await records.raw.get("1"))?.text(), "{}");
    },

  "each way to put or enqueue refuses a field that the schema strips": async (
    kv,
    { event },
  ) => {
    const events = kv.collection("event/", event);
    const jobs = kv.queue("jobs", event, { result: event });
    const value = { ...eventOf(1), cuont: 2n };
    const result = await event["~standard"].validate({ ...value });
    if (result.issues || "cuont" in Object(result.value)) return;
    const writes = [
      () => events.put("1", value),
      () => events.put("1", value, { modRevision: 1, dropUnknownFields: true }),
      () => events.putIfAbsent("1", value),
      () => events.update("1", () => value),
      () => kv.transaction((tx) => void events.in(tx).put("1", value)),
      () => kv.transaction((tx) => events.in(tx).putIfAbsent("1", value)),
      () => jobs.enqueue(value),
      () => jobs.schedule("daily", value, { everyMs: 1e12 }),
      async () => await kv.atomic().enqueue(jobs, value).commit(),
      () => kv.transaction((tx) => tx.enqueue(jobs, value)),
    ];
    for (const write of writes) {
      await rejects(write, { ...INVALID, message: /cuont: .*strips/ });
    }
    deepStrictEqual(
      [
        await events.count(),
        (await jobs.status()).ready,
        await jobs.schedules(),
      ],
      [0, 0, []],
    );

    // A refused result would repeat a job that is done.
    const listener = await jobs.listen(() => value);
    const id = await jobs.enqueue(eventOf(2), { backoffMs: [] });
    deepStrictEqual((await jobs.result(id)).result, eventOf(1));
    await listener.stop();
  },

  "a value with a version is refused before the schema can strip it": async (
    kv,
    { event },
  ) => {
    const events = kv.collection("event/", event, { upgrades: [(old) => old] });
    const value = { ...eventOf(1), $v: 0 },
      refusal = { ...INVALID, message: /\$v: .*reserved/ };
    await rejects(events.put("1", value), refusal);
    await rejects(events.update("1", () => value), refusal);
    await events.put("1", eventOf(1));
    await rejects(events.update("1", () => value), refusal);
    await rejects(
      kv.transaction((tx) => events.in(tx).put("1", value)),
      refusal,
    );
  },
};
