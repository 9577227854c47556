import { Buffer } from "node:buffer";
import { assert, assertEquals, assertLessOrEqual } from "@std/assert";
import fc from "fast-check";
import "../harness/seed.ts";
import { KIB, MIB } from "../../base/limits.ts";
import { SqliteRows } from "../../cluster/disk/sqlite.ts";
import { IndexMemory, MemoryShare } from "../../store/lsm/memory.ts";
import { type CachedValues, ValueCache } from "../../store/value_cache.ts";
import { versionAt } from "../cluster/disk/sqlite_rows.ts";

const VALUE = new Uint8Array(1000);

function positions(first: number, length: number): number[] {
  return Array.from({ length }, (_, at) => first + at);
}

function countCached(file: CachedValues, among: number[]): number {
  return among.filter((position) => file.get(position)).length;
}

/** A file with `count` versions of `VALUE`. */
function rowsWith(count: number, indexMemory: IndexMemory): SqliteRows {
  const rows = new SqliteRows({ path: ":memory:", indexMemory });
  for (const at of positions(1, count)) {
    rows.appendVersion(versionAt(at, VALUE));
  }
  return rows;
}

Deno.test("value cache: a file gets only its own values, within the limit", () => {
  const step = fc.record({
    action: fc.constantFrom("add", "add", "add", "offer", "delete", "clear"),
    file: fc.nat(1),
    // Positions that are 4096 apart share a slot.
    position: fc.tuple(fc.nat(5), fc.nat(2)).map(([a, b]) => a + 4096 * b),
    length: fc.constantFrom(0, 1, 9000, 16 * KIB, 16 * KIB + 1),
  });
  const steps = fc.array(step, { maxLength: 100, size: "max" });
  fc.assert(
    fc.property(steps, (steps) => {
      const cache = new ValueCache(96 * KIB);
      const files = [cache.forFile(), cache.forFile()];
      const stored = files.map(() => new Map<number, Uint8Array>());
      const returned: [Uint8Array, Uint8Array][] = [];
      for (const [at, { action, file, position, length }] of steps.entries()) {
        const cached = files[file]!, values = stored[file]!;
        if (action === "clear") values.clear();
        else if (action === "delete") values.delete(position);
        const value = values.get(position) ?? new Uint8Array(length).fill(at);
        if (action === "add" || action === "offer") values.set(position, value);
        cached[action](position, value);
        if (action === "add") {
          assertEquals(!!cached.get(position), value.length <= 16 * KIB);
        }
        for (const { file, position } of steps) {
          const found = files[file]!.get(position);
          if (found) returned.push([found, stored[file]!.get(position)!]);
        }
        assertLessOrEqual(cache.bytes, 128 * KIB);
      }
      // Readers may keep a value after the cache has dropped it.
      assert(
        returned.every(([found, right]) => Buffer.compare(found, right) === 0),
      );
    }),
    { numRuns: 40 },
  );
});

Deno.test("value cache: a full cache drops only its oldest values", () => {
  const file = new ValueCache(MIB).forFile();
  for (const position of positions(1, 3000)) file.add(position, VALUE);
  assertEquals(countCached(file, positions(1, 1900)), 0);
  assertEquals(countCached(file, positions(2100, 901)), 901);
});

Deno.test("value cache: it takes repeated values, but none of a large scan", () => {
  const cachedAfterTwoReads = (count: number) => {
    const file = new ValueCache(MIB).forFile(), all = positions(1, count);
    for (const position of [...all, ...all]) file.offer(position, VALUE);
    return countCached(file, all);
  };
  assertEquals(cachedAfterTwoReads(500), 500);
  assertEquals(cachedAfterTwoReads(40_000), 0);
});

Deno.test("value cache: a scan fills free memory, and displaces nothing", () => {
  const memory = new IndexMemory(MIB);
  const hot = memory.values.forFile();
  for (const position of positions(1, 100)) hot.add(position, VALUE);
  const rows = rowsWith(3500, memory);
  for (let at = 1; at < 3500; at += 100) rows.readValues(positions(at, 100));
  assertEquals(hot.hasRoom(), false);
  // A few may have lost their slots to other values.
  assertLessOrEqual(90, countCached(hot, positions(1, 100)));
  rows.close();
});

Deno.test("value cache: it gives way to keys, and shrinks at once when memory is short", () => {
  const memory = new IndexMemory(64 * MIB), file = memory.values.forFile();
  const value = new Uint8Array(16_000);
  const mibWhenFull = () => {
    for (const position of positions(1, 6000)) file.add(position, value);
    return Math.floor(memory.values.bytes / MIB);
  };
  assertEquals(mibWhenFull(), 88);
  memory.report(new MemoryShare(memory), 60 * MIB);
  assertLessOrEqual(memory.values.bytes, 29 * MIB);
  assertEquals(mibWhenFull(), 28);
  memory.isTight = true;
  memory.shrinkCache();
  assertLessOrEqual(memory.values.bytes, 4 * MIB);
});

Deno.test("value cache: removed versions and closed files take no memory", () => {
  const memory = new IndexMemory(8 * MIB), all = positions(1, 2000);
  for (const end of ["remove", "clearKeys", "close"]) {
    const rows = rowsWith(all.length, memory);
    rows.readValues(all);
    assertLessOrEqual(MIB, memory.values.bytes);
    if (end === "clearKeys") rows.clearKeys();
    else if (end === "close") rows.close();
    else {for (let at = 0; at < all.length;) {
        at += rows.removeVersions(all.slice(at));
      }}
    assertLessOrEqual(memory.values.bytes, 200 * KIB, end);
    if (end !== "close") rows.close();
  }
});

Deno.test("value cache: replicas and reused positions get their own values", () => {
  const indexMemory = new IndexMemory();
  const files = [0, 1].map(() =>
    new SqliteRows({ path: ":memory:", indexMemory })
  );
  for (let byte = 0; byte < 4; byte++) {
    const rows = files[byte % 2]!;
    rows.clearKeys();
    // Enough versions to leave the buffer.
    for (const at of positions(1, 300)) {
      rows.appendVersion(versionAt(at, Uint8Array.of(byte)));
    }
    for (let read = 0; read < 3; read++) {
      assertEquals([...rows.readValues([1])[0]!], [byte]);
    }
  }
  for (const rows of files) rows.close();
});
