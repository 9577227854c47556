import { assert, assertEquals, assertThrows } from "@std/assert";
import fc from "fast-check";
import { AssertionError } from "../../../base/errors.ts";
import type { KeyRange } from "../../../store/range.ts";
import { KeyIndex } from "../../../store/key_index/key_index.ts";
import { KeyLoader } from "../../../store/key_loader.ts";
import type { VisitOptions } from "../../../store/key_index/key_order.ts";
import type { Rows, ScannedVersion } from "../../../store/rows.ts";
import { latin1, runs } from "../arbitrary.ts";
import { collidingKeys } from "./collisions.ts";
import { viewOf } from "../fake_rows.ts";

const EMPTY = new Uint8Array(0);

Deno.test("key index: a deleted key takes no bytes once its last put is compacted", () => {
  const pair = new Pair();
  for (const lease of [0n, null]) pair.append("k", { lease });
  assert(pair.keys.bytes > 0);
  pair.compact(2);
  assertEquals([pair.keys.get("k")?.version, pair.keys.bytes], [0, 0]);
});

Deno.test("key index: finds each of the many versions of a key, while the oldest ones are dropped", () => {
  const pair = new Pair();
  for (const revision of [0, 700, 3001, 3002, 8000]) {
    for (let at = 0; at < 2100; at++) {
      pair.append(at % 7 === 0 ? "b" : "a", { lease: at % 5 ? 0n : null });
    }
    pair.compact(revision);
    pair.compare(["a", "b"]);
  }
});

Deno.test("key index: both halves of a divided leaf know their changes", () => {
  const pair = new Pair();
  for (let at = 1000; at < 1512; at++) pair.append(`${at}`, { lease: 0n });
  pair.append("0", { lease: 0n });
  pair.compare([]);
});

Deno.test("key index: rejects versions out of order", () => {
  const pair = new Pair();
  const append = () => pair.append("k", { lease: 0n });
  append();
  pair.revision--;
  assertThrows(append, AssertionError, "1 after 1");
});

/** Makes the same changes to a key index and to a map with the versions of each key. */
class Pair {
  readonly keys = new KeyIndex();
  readonly model = new Map<string, ScannedVersion[]>();
  revision = 0;
  compactRevision = 0;

  /**
   * Unlike in the store, a delete doesn't reset the version number. The index doesn't depend on it.
   */
  append(key: string, { lease }: { lease: bigint | null }): void {
    const versions = this.model.get(key) ?? [];
    const revision = ++this.revision;
    const isPut = lease !== null;
    const row: ScannedVersion = {
      position: revision * 10,
      revision,
      key,
      type: isPut ? "put" : "delete",
      createRevision: isPut ? versions[0]?.revision ?? revision : 0,
      version: isPut ? versions.length + 1 : 0,
      lease: lease ?? 0n,
      valueBytes: 0,
    };
    this.keys.append({ ...row, value: EMPTY }, this.keys.get(key));
    versions.push(row);
    this.model.set(key, versions);
  }

  compact(revision: number): void {
    this.compactRevision = Math.max(this.compactRevision, revision);
    const gone: number[] = [];
    for (const [key, versions] of this.model) {
      let kept = versions.findLastIndex((row) => row.revision <= revision);
      const current = versions[kept];
      if (current?.type === "delete" && current.revision < revision) kept++;
      for (const row of versions.splice(0, kept)) gone.push(row.position);
      if (versions.length === 0) this.model.delete(key);
    }
    const dropped: number[] = [];
    while (this.keys.dropCompacted(revision, 3, (one) => dropped.push(one)));
    assertEquals(dropped.sort(), gone.sort());
  }

  compare(asked: readonly string[]): void {
    const { keys, model } = this;
    keys.assertInvariants();
    const order = [...model.keys()].sort();
    const live = new Set(
      order.filter((key) => model.get(key)!.at(-1)!.version > 0),
    );
    assertEquals(keys.live, live.size);
    assertEquals(this.#visited({ start: "", end: null }), order);
    this.#compareLeaves(order);
    for (const key of asked) this.#compareKey(key);
    const leased: [string, bigint][] = [];
    Array.from(
      keys.records.visitLeased((key, lease) => leased.push([key, lease])),
    );
    assertEquals(
      new Map(leased),
      new Map(
        order.map((key) => [key, model.get(key)!.at(-1)!.lease] as const)
          .filter(([, lease]) => lease !== 0n),
      ),
    );
    for (const start of asked.slice(0, 3)) {
      for (const end of [null, ...asked.slice(0, 3)]) {
        const inside = order.filter((key) =>
          key >= start && (end === null || key < end)
        );
        assertEquals(this.#visited({ start, end }), inside);
        const count = inside.filter((key) => live.has(key)).length;
        assertEquals(keys.order.count({ start, end }), count);
        this.#comparePositions({ start, end }, inside);
        inside.reverse();
        assertEquals(this.#visited({ start, end }, { reverse: true }), inside);
      }
    }
  }

  /**
   * Checks what each leaf of the key order knows about its keys. A check of all keys would miss a
   * change that was booked to the wrong leaf.
   */
  #compareLeaves(order: readonly string[]): void {
    const newest = (key: string) => this.model.get(key)!.at(-1)!;
    for (let at = 0; at < order.length; at += 100) {
      const inside = order.slice(at, at + 100);
      const range = { start: inside[0]!, end: order[at + 100] ?? null };
      const live = inside.filter((key) => newest(key).version > 0);
      assertEquals(this.keys.order.count(range), live.length);
      const last = inside.reduce((a, b) =>
        newest(a).revision > newest(b).revision ? a : b
      );
      const changedFrom = newest(last).revision;
      assert(this.#visited(range, { changedFrom }).includes(last), last);
    }
  }

  #comparePositions(range: KeyRange, inside: readonly string[]): void {
    const rows = inside.flatMap((key) => this.model.get(key)!)
      .sort((a, b) => a.position - b.position);
    const middle = Math.ceil((this.compactRevision + this.revision) / 2);
    for (const revision of [this.compactRevision, middle]) {
      for (const position of [0, 10 * middle + 10]) {
        const later = rows.filter((row) =>
          row.revision >= revision && row.position >= position
        );
        assertEquals(
          [...this.keys.positionsFrom(range, { revision, position, count: 5 })],
          later.slice(0, 5).map((row) => row.position),
        );
      }
    }
  }

  #compareKey(key: string): void {
    const versions = this.model.get(key);
    const record = this.keys.get(key);
    assertEquals(record === undefined, versions === undefined, key);
    if (record === undefined || versions === undefined) return;
    const { revision, position, createRevision, version, lease } = versions
      .at(-1)!;
    const valueBytes = versions.at(-1)!.valueBytes;
    const newest = {
      modRevision: revision,
      position,
      createRevision,
      version,
      lease,
      valueBytes,
    };
    assertEquals(record, { id: record.id, key, ...newest });
    const bounds = versions.flatMap((row) => [row.revision - 1, row.revision]);
    for (const at of bounds) {
      const current = versions.findLast((row) => row.revision <= at);
      const expected = current?.type === "put" ? current.position : 0;
      assertEquals(this.keys.positionAt(record.id, at), expected);
      // The index may still know a delete that is compacted.
      if (current === undefined && this.compactRevision > 0) continue;
      assertEquals(
        this.keys.records.revisionAt(record.id, at),
        current?.revision ?? 0,
      );
    }
  }

  #visited(range: KeyRange, options: VisitOptions = {}): string[] {
    const { keys } = this;
    const visited: string[] = [];
    keys.order.visit(range, (id) => {
      const key = keys.records.keys.key(id);
      const record = keys.get(key)!;
      assertEquals(keys.records.get(id), record);
      assertEquals(keys.isLive(id), record.version > 0);
      return visited.push(key) > 0;
    }, options);
    return visited;
  }
}

/** Twice as many as fit in the hash index. */
const COLLIDING = collidingKeys(7);
/** The arena keeps longer keys in two parts. */
const longKey = latin1(3).map((end) => "x".repeat(253) + end);
const anyKey = fc.oneof(latin1(2), longKey, fc.constantFrom(...COLLIDING));
const anyStep = fc.record({
  key: fc.nat({ max: 200 }),
  lease: fc.option(fc.constantFrom(0n, 0n, 1n, 2n ** 63n - 1n), { freq: 2 }),
  compacts: fc.boolean(),
  history: fc.nat({ max: 100 }),
});

Deno.test("key index: behaves like a map of lists, even if the hashes of many keys collide", () => {
  fc.assert(
    fc.property(
      fc.uniqueArray(anyKey, { minLength: 1, maxLength: 200 }),
      fc.array(anyStep, { maxLength: 400, size: "max" }),
      (names, steps) => {
        const pair = new Pair();
        // Enough for some to overflow the hash index.
        for (const key of COLLIDING) pair.append(key, { lease: 0n });
        for (const { key, lease, compacts, history } of steps) {
          const name = names[key % names.length]!;
          if (compacts) pair.compact(Math.max(0, pair.revision - history));
          else pair.append(name, { lease });
        }
        pair.compare([...names, ...COLLIDING]);
        // An index that never had the compacted versions counts the same bytes.
        pair.compact(pair.revision);
        const fresh = new KeyIndex();
        for (const row of [...pair.model.values()].flat()) {
          fresh.append({ ...row, value: EMPTY }, fresh.get(row.key));
        }
        assertEquals(pair.keys.bytes, fresh.bytes);
      },
    ),
    runs(30),
  );
});

Deno.test("key index: keeps revisions and positions beyond 32 bits, next to small ones", () => {
  const pair = new Pair();
  for (const revision of [0, 2 ** 31 - 2, 2 ** 32 - 2, 2 ** 48]) {
    pair.revision = revision;
    for (const key of ["a", "b", `at ${revision}`]) {
      pair.append(key, { lease: 0n });
    }
    pair.compare([...pair.model.keys()]);
  }
});

Deno.test("key index: keys of changing lengths take the place of removed ones", () => {
  const pair = new Pair();
  for (const [round, length] of [3, 200, 1, 300, 40].entries()) {
    const removed = [...pair.model.keys()].filter((_, at) => at % 7 !== 0);
    for (const key of removed) pair.append(key, { lease: null });
    pair.compact(++pair.revision);
    for (let at = 0; at < 1500; at++) {
      pair.append(`${at}/${round}`.padEnd(length, "\xff"), { lease: 0n });
    }
    pair.compare([...pair.model.keys(), ...removed]);
  }
});

Deno.test("key index: reuses the ids of removed keys", () => {
  const pair = new Pair();
  const name = (at: number) => `key/${at}`;
  const ids = () => [...pair.model.keys()].map((key) => pair.keys.get(key)!.id);
  // Fills more than one chunk of records.
  for (let at = 0; at < 9000; at++) pair.append(name(at), { lease: 0n });
  const first = new Set(ids());
  assertEquals(first.size, 9000);
  for (let at = 0; at < 9000; at += 2) pair.append(name(at), { lease: null });
  pair.compact(++pair.revision);
  const asked = Array.from({ length: 40 }, (_, at) => name(at * 901));
  pair.compare(asked);
  for (let at = 30_000; at < 34_500; at++) pair.append(name(at), { lease: 1n });
  pair.compare(asked);
  assertEquals(new Set(ids()), first);
});

Deno.test("key index: loading gives the same index as adding the versions one by one", () => {
  const prefix = fc.constantFrom("", "a", "a/", "x".repeat(253));
  const key = fc.tuple(prefix, latin1(3)).map((parts) => parts.join(""));
  const ALL = { start: "", end: null };
  const contentsOf = (keys: KeyIndex, changedFrom: number) => {
    keys.assertInvariants();
    const records: unknown[] = [];
    keys.order.visit(
      ALL,
      (id) => records.push(keys.get(keys.records.keys.key(id))) > 0,
    );
    const from = { revision: changedFrom, position: 0, count: 10_000 };
    return [
      records,
      keys.bytes,
      keys.order.count(ALL),
      keys.positionsFrom(ALL, from),
    ];
  };
  fc.assert(
    fc.property(
      fc.array(key, { maxLength: 2000, size: "max" }),
      fc.boolean(),
      (names, hasCollisions) => {
        const middle = hasCollisions ? COLLIDING : [];
        const rows = [...names, ...middle, ...middle, ...names.slice(0, 50)]
          .map((key, at): ScannedVersion => ({
            key,
            position: at + 1,
            revision: at + 2,
            ...at % 5 === 0
              ? { type: "delete", version: 0, createRevision: 0 }
              : { type: "put", version: 1, createRevision: at + 2 },
            lease: 0n,
            valueBytes: 0,
          }));
        const added = new KeyIndex();
        for (const row of rows) {
          added.append({ ...row, value: EMPTY }, added.get(row.key));
        }
        const loader = new KeyLoader();
        const visitVersions: Rows["visitVersions"] = (from, limit, visit) =>
          rows.slice(from - 1, from - 1 + limit).map(viewOf).every(visit);
        const messages = { heads: () => [], queues: () => [] };
        while (loader.step({ visitVersions, leases: () => [], messages }));
        assertEquals(
          contentsOf(loader.keys, rows.length - 3),
          contentsOf(added, rows.length - 3),
        );
      },
    ),
    runs(10),
  );
});
