import { assert, assertEquals, assertGreater, assertLess } from "@std/assert";
import { KIB } from "../../../base/limits.ts";
import { encoded, type EncodedKey } from "../../../store/lsm/encoded_key.ts";
import { ItemArena } from "../../../store/lsm/item_arena.ts";
import { Memtable } from "../../../store/lsm/memtable.ts";
import { type KeyVersion, NO_END } from "../../../store/range.ts";
import { observe } from "../../costs/counters.ts";
import { Random } from "../../sim/random.ts";

const ALL = { start: "", end: NO_END };

const prefixOf = (key: EncodedKey) => key.indexOf(0x2f) + 1;

function putOf(key: string, revision: number): KeyVersion {
  return {
    key,
    modRevision: revision,
    position: revision,
    version: 1,
    createRevision: 1,
    valueBytes: 0,
    lease: 0n,
  };
}

Deno.test("memtable: finds keys that all want the same slot of its hash table", () => {
  const keys: string[] = [];
  for (let at = 0; keys.length < 400; at++) {
    if (encoded(`k${at}`).hash % 1024 === 0) keys.push(`k${at}`);
  }
  const memtable = new Memtable(prefixOf);
  for (const revision of [1, 2]) {
    for (const key of keys) memtable.add(putOf(key, revision), revision > 1);
  }
  assertEquals(memtable.count(ALL), keys.length);
  for (const key of keys) {
    assertEquals(memtable.find(key)?.list().versions, [
      putOf(key, 2),
      putOf(key, 1),
    ]);
  }
});

Deno.test("memtable: finds each version of a long history", () => {
  const memtable = new Memtable(prefixOf);
  const versions = Array.from(
    { length: 1000 },
    (_, at) => putOf("k", 2 + 2 * at),
  );
  for (const [at, version] of versions.entries()) memtable.add(version, at > 0);
  const item = memtable.find("k")!;
  for (let revision = 1; revision < 2003; revision++) {
    assertEquals(
      item.at(revision),
      versions.findLast(({ modRevision }) => modRevision <= revision) ?? null,
    );
  }
  assertEquals([...item.since(1001)], versions.slice(500));
});

Deno.test("memtable: reads in order see every key, whenever it was placed", () => {
  const random = new Random(1), memtable = new Memtable(prefixOf);
  const revisions = new Map<string, number>();
  const keyOf = () =>
    Array.from({ length: random.below(9) }, () => random.pick([..."\0/a\xff"]))
      .join("");
  for (let revision = 1; revision < 30_000;) {
    for (let left = random.pick([1, 30, 6000]); left > 0; left--) {
      const key = keyOf();
      memtable.add(putOf(key, ++revision), revisions.has(key));
      revisions.set(key, revision);
    }
    const [start, end] = [keyOf(), keyOf()].sort() as [string, string];
    if (start === end) continue;
    const keys = [...revisions.keys()].filter((key) => key >= start).sort();
    const within = keys.filter((key) => key < end);
    const changedFrom = revision - random.below(100);
    const horizon = { revision: 0, deletePosition: 0 };
    const changed = { start, end, changedFrom, withPresent: false, horizon };
    random.pick([
      () => assertEquals(memtable.count({ start, end }), within.length),
      () =>
        assertEquals(
          [...memtable.iterate({ ...changed, reverse: false })].map(({ key }) =>
            key
          ),
          within.filter((key) => revisions.get(key)! >= changedFrom),
        ),
      () => {
        const cursor = memtable.cursor(start), passed = [];
        while (cursor.next()) passed.push(cursor.key.text());
        assertEquals(passed, keys);
      },
      () => {
        const tested: string[] = [];
        memtable.bisect((key) => (tested.push(key), key < end));
        assert(within.length === 0 || tested.includes(within.at(-1)!));
      },
    ])();
  }
});

for (const keyBytes of [20, 64 * KIB]) {
  Deno.test(`memtable: places few keys of ${keyBytes} bytes at a time, also for a flush`, () => {
    const memtable = new Memtable(prefixOf), byCall: number[] = [];
    let placedBytes = 0;
    using _spy = observe(
      ItemArena.prototype,
      "readKey",
      () => placedBytes += keyBytes,
    );
    for (let at = 0; at * keyBytes < 2048 * KIB; at++) {
      const key = String.fromCharCode(at % 256) + `${at}`.padEnd(keyBytes - 1);
      memtable.add(putOf(key, at + 1), false);
      if (placedBytes > 0) byCall.push(placedBytes);
      placedBytes = 0;
    }
    memtable.cursor("");
    assertGreater(byCall.length, 2);
    assertLess(Math.max(...byCall, placedBytes), 600 * KIB);
  });
}

Deno.test("memtable: knows its prefixes, and counts their memory", () => {
  const [shared, distinct] = [new Memtable(prefixOf), new Memtable(prefixOf)];
  const has = (prefix: string) =>
    distinct.mayHavePrefix(ALL, encoded(prefix).hash);
  for (let at = 1000; at < 2000; at++) {
    shared.add(putOf(`a/${at}`, at), false);
    distinct.add(putOf(`${at}/a`, at), false);
    assertEquals([has(`${at}/`), has(`${at + 1}/`)], [true, false]);
  }
  assertGreater(distinct.bytes - shared.bytes, 8 * 1000);
});
