/** A transaction conflicts with, and waits for, only the writes that would change its answers. */

import { assertEquals, assertRejects, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import { type Client, type Tx, unchecked } from "../../../client/client.ts";
import { eventually } from "../../harness/cluster.ts";
import "../../harness/seed.ts";
import {
  clientSteps,
  create,
  inEachKind,
  keysOf,
  rejectsWith,
} from "../helpers.ts";

type Note = { id?: string; tags?: number[] };

const notesOf = (kv: Client, prefix: string) =>
  kv.collection(prefix, unchecked<Note>(), {
    indexes: { id: { unique: true }, tags: {} },
  });
type NotesTx = ReturnType<ReturnType<typeof notesOf>["in"]>;

const stepOf = <const Type extends string>(...types: Type[]) =>
  fc.record({
    type: fc.constantFrom(...types),
    key: fc.constantFrom(..."abcd"),
    width: fc.integer({ min: 1, max: 4 }),
    tags: fc.uniqueArray(fc.nat(2), { minLength: 1, maxLength: 2 }),
  }).map(({ width, ...step }) => {
    const end = String.fromCharCode(step.key.charCodeAt(0) + width);
    return { ...step, range: { start: step.key, end } };
  });
const write = stepOf("put", "put", "put", "delete", "clear");
const read = stepOf("get", "query", "count", "count", "tagged", "tagged");
const step = fc.oneof(write, read);
type Step = typeof step extends fc.Arbitrary<infer Value> ? Value : never;

async function send(
  { type, key, range, tags }: Step,
  { tx, notes }: { tx: Tx; notes: NotesTx },
) {
  switch (type) {
    case "put":
      return void await notes.put(key, { tags });
    case "delete":
      return void await notes.delete(key);
    case "clear":
      return tx.deleteRange({
        range: { start: `random/${range.start}`, end: `random/${range.end}` },
      });
    case "get":
      return (await notes.get(key))?.tags;
    case "count":
      return await notes.count({ range });
    case "tagged":
      return await notes.by("tags").count({ anyOf: tags });
    case "query": {
      const { entries } = await notes.by("tags").page({ anyOf: tags });
      return entries.map(({ key }) => key).sort();
    }
  }
}

function apply(model: Map<string, number[]>, { type, key, range, tags }: Step) {
  const keys = [...model.keys()].sort();
  const inRange = keys.filter((key) => key >= range.start && key < range.end);
  const tagged = keys.filter((key) =>
    model.get(key)!.some((tag) => tags.includes(tag))
  );
  switch (type) {
    case "put":
      return void model.set(key, tags);
    case "delete":
      return void model.delete(key);
    case "clear":
      return inRange.forEach((key) => model.delete(key));
    case "get":
      return model.get(key);
    case "count":
      return inRange.length;
    case "tagged":
      return tagged.length;
    case "query":
      return tagged;
  }
}

clientSteps("runs of transactions", {
  async "a count notices that a key which it replaces has moved"(kv) {
    const notes = notesOf(kv, "moved/");
    const counts = [
      (view: NotesTx) => view.count(),
      (view: NotesTx) => view.by("tags").count(),
    ];
    for (const count of counts) {
      await notes.delete("b");
      await notes.put("a", {});
      const seen: number[] = [];
      await kv.transaction(async (tx) => {
        await notes.in(tx).put("a", {});
        seen.push(await count(notes.in(tx)));
        if (seen.length === 1) {
          await kv.outsideTransaction(() => kv.rename("moved/a", "moved/b"));
        }
      });
      assertEquals(seen, [1, 2]);
    }
  },

  async "random transactions have the answers of their commit"(kv) {
    const notes = notesOf(kv, "random/");
    await notes.by("tags").count();
    const writes = fc.array(write, { maxLength: 6 });
    const steps = fc.array(step, { minLength: 3, maxLength: 8 });
    const property = fc.property(
      fc.record({ before: writes, others: writes, steps, at: fc.nat(7) }),
      async ({ before, others, steps, at }) => {
        const commit = (all: Step[]) =>
          kv.transaction((tx) =>
            Promise.all(
              all.map((one) => send(one, { tx, notes: notes.in(tx) })),
            )
          );
        await notes.deleteRange({ prefix: "" });
        await commit(before);
        let runs = 0;
        const answers = await kv.transaction(async (tx) => {
          const isFirst = ++runs === 1;
          const answers = [];
          for (const [number, one] of steps.entries()) {
            answers.push(await send(one, { tx, notes: notes.in(tx) }));
            if (isFirst && number === at % steps.length) {
              await kv.outsideTransaction(() => commit(others));
            }
          }
          tx.put("result", "");
          return answers;
        });
        const model = new Map<string, number[]>();
        for (const one of [...before, ...others]) apply(model, one);
        assertEquals(answers, steps.map((one) => apply(model, one)));
      },
    );
    await fc.assert(property, { numRuns: 150 });
  },

  "counts don't conflict with edits, also after own writes": inEachKind(
    async (kv) => {
      const notes = notesOf(kv, "edits/");
      for (const key of "abcd") await notes.put(key, { tags: [1] });
      await notes.by("tags").count();
      await kv.increment("edits/visits");
      const seen: number[] = [];
      await kv.transaction(async (tx) => {
        const view = notes.in(tx);
        const count = async () =>
          seen.push(
            await view.count(),
            await view.by("tags").count({ equals: 1 }),
          );
        await count();
        await view.put("new", { tags: [1] });
        await view.put("b", { tags: [2] });
        tx.deleteRange({ range: { start: "edits/c", end: "edits/e" } });
        tx.increment("edits/visits");
        await count();
        if (seen.length > 4) return;
        await kv.outsideTransaction(() => notes.put("a", { tags: [1, 2] }));
        await kv.outsideTransaction(() => kv.increment("edits/visits"));
      });
      assertEquals(seen, [5, 4, 4, 2]);
    },
  ),

  "a list with keysOnly shows own writes without their values": async (kv) => {
    await using lease = await kv.lease({ ttlMs: 60_000 });
    await kv.put("b", "700", { lease: lease.id });
    await kv.put("c", "stored");
    await kv.put("d", "deleted");
    await kv.transaction(async (tx) => {
      tx.put("a", "new", { lease: lease.id });
      tx.increment("b", { by: 3 });
      tx.delete("d");
      tx.increment("e");
      const list = (options: { keysOnly?: boolean; reverse?: boolean }) =>
        Array.fromAsync(
          tx.list(options),
          (entry) => [entry.key, entry.text(), entry.lease],
        );
      const full = [
        ["a", "new", lease.id],
        ["b", "703", lease.id],
        ["c", "stored", 0n],
        ["e", "1", 0n],
      ];
      const empty = full.map((row) => row.with(1, ""));
      assertEquals(await list({ keysOnly: true }), empty);
      assertEquals(
        await list({ keysOnly: true, reverse: true }),
        empty.toReversed(),
      );
      assertEquals(await list({}), full);
    });
  },

  "a deleteMany that refuses a tenant's key deletes none of its keys": async (
    kv,
  ) => {
    kv.tenants.collection("note/");
    await kv.put("plain", "1");
    const keys = ["plain", "acme/x"];
    for (const refuse of [
      (tx: Tx) => assertThrows(() => tx.deleteMany(keys), TypeError, "acme/"),
      (tx: Tx) =>
        assertRejects(
          () => kv.collection("").in(tx).deleteMany(keys),
          TypeError,
          "acme/",
        ),
    ]) {
      await kv.transaction<unknown>(refuse);
      assertEquals(await keysOf(kv, ""), ["plain"]);
    }
  },

  "a first call that is refused doesn't choose the shard key": async (
    kv,
    cluster,
  ) => {
    await using sharded = await create(cluster, "two", { shards: 2 });
    await sharded.transaction(async (tx) => {
      await rejectsWith("CROSS_SHARD", tx.count());
      tx.put("ann/a", "");
      assertEquals(await tx.count({ prefix: "ann/" }), 1);
      await rejectsWith("CROSS_SHARD", tx.get("bob/a"));
    });
    assertEquals(await keysOf(sharded, ""), ["ann/a"]);
    const notes = kv.tenants.collection("note/");
    await kv.tenants.of("acme").transaction(async (tx) => {
      await rejectsWith("CROSS_SHARD", notes.of("globex").in(tx).get("a"));
      tx.put("a", "");
    });
    assertEquals(await keysOf(kv, ""), ["acme/a"]);
  },

  "a first read that fails doesn't fail the other reads": inEachKind(
    async (kv) => {
      const notes = notesOf(kv, "failed/");
      await notes.put("a", {});
      await kv.transaction(async (tx) => {
        const inverted = notes.in(tx).by("id").page({
          range: { start: "b", end: "a" },
        });
        await rejectsWith("RANGE_INVERTED", inverted);
        assertEquals(await notes.in(tx).get("a"), {});
        tx.put("failed/result", "");
      });
    },
  ),

  async "a list doesn't conflict with changes in a range that the run has deleted"(
    client,
  ) {
    const kv = client.prefix("holes/");
    await Promise.all([..."abcde"].map((key) => kv.put(key, "")));
    let runs = 0;
    await kv.transaction(async (tx) => {
      tx.deleteRange({ prefix: "b", partial: true });
      tx.deleteRange({ prefix: "d", partial: true });
      tx.put("d2", "");
      const keys = (reverse: boolean) =>
        Array.fromAsync(tx.list({ reverse }), ({ key }) => key);
      assertEquals(await keys(false), ["a", "c", "d2", "e"]);
      assertEquals(await keys(true), ["e", "d2", "c", "a"]);
      if (runs++ === 0) await kv.outsideTransaction(() => kv.put("b2", ""));
    });
    assertEquals([runs, await kv.get("b2")], [1, null]);
  },

  async "a transaction that only reads runs once"(kv) {
    await kv.put("visits", "1");
    let runs = 0;
    const seen = await kv.transaction(async (tx) => {
      const visits = await tx.get("visits");
      if (++runs === 1) {
        await kv.outsideTransaction(() =>
          kv.atomic().increment("visits").put("orders", "1").commit()
        );
      }
      return [visits?.text(), await tx.get("orders"), await tx.count()];
    });
    assertEquals([runs, seen], [1, ["1", null, 1]]);
  },

  async "retries on different records don't wait for each other"(kv) {
    const notes = notesOf(kv, "retries/");
    const ids = [..."abc"];
    for (const id of ids) await notes.put(id, { id });
    await notes.by("tags").count();
    const lookups: ((view: NotesTx, id: string) => Promise<unknown>)[] = [
      (view, id) => view.by("id").get(id),
      (view, start) => view.by("id").list({ range: { start } }).next(),
      (view, start) => view.list({ range: { start } }).next(),
      (view, id) =>
        Promise.all([view.get(id), view.count(), view.by("tags").count()]),
    ];
    for (const lookUp of lookups) {
      const retrying = new Set<string>();
      await Promise.all(ids.map((id) => {
        let runs = 0;
        const edit = async (tx: Tx) => {
          await lookUp(notes.in(tx), id);
          await notes.in(tx).put(id, { id });
          if (++runs === 1) {
            return void await kv.outsideTransaction(() =>
              notes.put(id, { id })
            );
          }
          retrying.add(id);
          await eventually("all retries", () => retrying.size === ids.length);
        };
        // A retry stops waiting for other retries after half of its time.
        return kv.transaction(edit, { timeoutMs: 3_600_000 });
      }));
    }
  },

  async "retries that take the first record of a query take turns"(kv) {
    const notes = notesOf(kv, "turns/");
    const ids = [..."abcdefghij"];
    for (const id of ids) await notes.put(id, { id });
    let runs = 0;
    await Promise.all(ids.map(() =>
      kv.transaction(async (tx) => {
        runs++;
        const { value } = await notes.in(tx).by("id").list().next();
        await notes.in(tx).delete(value!.key);
      })
    ));
    assertEquals([await notes.count(), runs <= 2 * ids.length], [0, true]);
  },
});
