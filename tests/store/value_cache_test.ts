import { Buffer } from "node:buffer";
import {
  assert,
  assertEquals,
  assertLessOrEqual,
  assertThrows,
} from "@std/assert";
import * as fc from "fast-check";
import "../harness/seed.ts";
import { DkvError } from "../../base/errors.ts";
import { KIB, MIB } from "../../base/limits.ts";
import { SqliteRows } from "../../cluster/disk/sqlite.ts";
import { IndexMemory, MemoryShare } from "../../store/lsm/memory.ts";
import { type CachedValues, ValueCache } from "../../store/value_cache.ts";
import { versionAt } from "../cluster/disk/sqlite_rows.ts";
import { committedImage } from "../harness/image.ts";

const VALUE = new Uint8Array(1000);
const OLD = Uint8Array.of(1);
const NEW = Uint8Array.of(2);

function positions(first: number, length: number): number[] {
  return Array.from({ length }, (_, at) => first + at);
}

function countCached(file: CachedValues, among: number[]): number {
  return among.filter((position) => file.get(position)).length;
}

/** Adds versions with one value to the table of a file, without a commit. */
function append(rows: SqliteRows, at: number[], value: Uint8Array): SqliteRows {
  for (const position of at) rows.appendVersion(versionAt(position, value));
  rows.endBlocks();
  return rows;
}

/** A file with `count` versions of one value. */
function rowsWith(
  count: number,
  indexMemory: IndexMemory,
  value = VALUE,
): SqliteRows {
  const rows = new SqliteRows({ path: ":memory:", indexMemory });
  return append(rows, positions(1, count), value);
}

Deno.test("value cache: a file gets only its own values, within the limit", async () => {
  const step = fc.record({
    action: fc.constantFrom("add", "add", "add", "offer", "delete", "clear"),
    file: fc.nat(1),
    // Positions that are 4096 apart share a slot.
    position: fc.tuple(fc.nat(5), fc.nat(2)).map(([a, b]) => a + 4096 * b),
    length: fc.constantFrom(0, 1, 9000, 16 * KIB, 16 * KIB + 1),
  });
  const steps = fc.array(step, { maxLength: 100, size: "max" });
  await fc.assert(
    fc.property(steps, (steps) => {
      const cache = new ValueCache(MIB);
      cache.resize(96 * KIB);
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
  assertLessOrEqual(MIB, memory.values.bytes);
  assertEquals(countCached(hot, positions(1, 100)), 100);
  rows.close();
});

Deno.test("value cache: a scan of small values takes the slot of no other value", () => {
  const memory = new IndexMemory(MIB);
  const hot = memory.values.forFile();
  for (const position of positions(1, 100)) hot.add(position, VALUE);
  // The values are more than the slots, but far less than the memory.
  const rows = rowsWith(10_000, memory, new Uint8Array(10));
  for (let at = 1; at < 10_000; at += 100) rows.readValues(positions(at, 100));
  assertEquals(countCached(hot, positions(1, 100)), 100);
  rows.close();
});

Deno.test("value cache: a tiny cache has several values, and stays within its limit", () => {
  const cache = new ValueCache(2000), file = cache.forFile();
  for (const position of positions(1, 1000)) {
    file.add(position, new Uint8Array(position % 2 === 0 ? 40 : 400));
  }
  const count = countCached(file, positions(1, 1000));
  assert(count > 20 && count <= 2000 / 40, `${count} values`);
});

Deno.test("value cache: it gives way to keys, and shrinks at once when memory is short", () => {
  const memory = new IndexMemory(64 * MIB), file = memory.values.forFile();
  const value = new Uint8Array(16_000);
  const mibWhenFull = () => {
    for (const position of positions(1, 6000)) file.add(position, value);
    return Math.floor(memory.values.bytes / MIB);
  };
  assertEquals(mibWhenFull(), 64);
  memory.report(new MemoryShare(memory), 36 * MIB);
  assertLessOrEqual(memory.values.bytes, 29 * MIB);
  assertEquals(mibWhenFull(), 28);
  memory.isTight = true;
  memory.shrinkCache();
  assertLessOrEqual(memory.values.bytes, 4 * MIB);
});

Deno.test("value cache: values and pages together stay within the budget, and both get room", () => {
  const memory = new IndexMemory(8 * MIB), file = memory.values.forFile();
  const share = new MemoryShare(memory);
  for (const id of positions(1, 6000)) {
    share.cache(id, new DataView(new ArrayBuffer(4000)), { isUsed: false });
    file.add(id, new Uint8Array(4000));
  }
  // The slots of the values take a little more.
  assertLessOrEqual(memory.bytes + memory.values.bytes, 8.5 * MIB);
  assertLessOrEqual(2 * MIB, memory.values.bytes);
  assertLessOrEqual(5 * MIB, memory.bytes);
});

Deno.test("value cache: removed versions and closed files take no memory", () => {
  const memory = new IndexMemory(8 * MIB), all = positions(1, 2000);
  for (const end of ["remove", "clearKeys", "close"]) {
    const rows = rowsWith(all.length, memory);
    rows.readValues(all);
    assertLessOrEqual(MIB, memory.values.bytes);
    if (end === "clearKeys") rows.clearKeys();
    else if (end === "close") rows.close();
    else {
      for (let at = 0; at < all.length;) {
        at += rows.removeVersions(all.slice(at));
      }
    }
    assertLessOrEqual(memory.values.bytes, 200 * KIB, end);
    if (end !== "close") rows.close();
  }
});

/** A node whose cache has the value `OLD` at position 2 of a file. Only position 1 is committed. */
class CachingNode implements Disposable {
  readonly #memory = new IndexMemory();
  readonly #files: SqliteRows[] = [];
  readonly rows = append(this.open(), [1], OLD);
  readonly committed: Uint8Array;

  constructor() {
    this.rows.commits.commitBlocking();
    this.committed = committedImage(this.rows);
    assertEquals(append(this.rows, [2], OLD).readValues([2]), [OLD]);
    assertLessOrEqual(1, this.#memory.values.bytes);
  }

  open(image?: Uint8Array): SqliteRows {
    const indexMemory = this.#memory;
    this.#files.push(new SqliteRows({ path: ":memory:", image, indexMemory }));
    return this.#files.at(-1)!;
  }

  [Symbol.dispose](): void {
    for (const rows of this.#files) rows.abandon();
  }
}

function snapshotOn(node: CachingNode) {
  const rows = append(node.open(), [1, 2], NEW);
  rows.commits.commitBlocking();
  return { path: ":memory:", image: committedImage(rows) };
}

/** Each event returns a file that has the value `NEW` at position 2. */
const EVENTS: Record<string, (node: CachingNode) => SqliteRows> = {
  "the installation of a snapshot"(node) {
    node.rows.reopen(snapshotOn(node));
    return node.rows;
  },
  "a repair, which drops the file and installs a snapshot"(node) {
    node.rows.abandon();
    const empty = node.open();
    empty.reopen(snapshotOn(node));
    return empty;
  },
  "the deletion and the new creation of its database"(node) {
    node.rows.close();
    return append(node.open(), [1, 2], NEW);
  },
  "a clear of all keys"({ rows }) {
    rows.clearKeys();
    return append(rows, [1, 2], NEW);
  },
  "a split, after which both shards use the same positions"(node) {
    const child = append(node.open(node.committed), [2], NEW);
    child.readValues([2]);
    assertEquals(node.rows.readValues([2]), [OLD]);
    return child;
  },
  "the loss of its uncommitted write"(node) {
    node.rows.abandon();
    return append(node.open(node.committed), [2], NEW);
  },
};

for (const [name, event] of Object.entries(EVENTS)) {
  Deno.test(`value cache: no value outlives ${name}`, () => {
    using node = new CachingNode();
    assertEquals(event(node).readValues([2]), [NEW]);
  });
}

Deno.test("value cache: it returns no value after an error has rolled the write back", () => {
  using node = new CachingNode();
  const { file } = node.rows;
  const failure = assertThrows(() =>
    file.run(() =>
      file.db.exec("INSERT OR ROLLBACK INTO event SELECT * FROM event")
    )
  );
  assertEquals(assertThrows(() => node.rows.readValues([2])), failure);
});

Deno.test("value cache: a verification and a backup read the disk, and find damage", () => {
  using node = new CachingNode();
  const { rows } = node;
  rows.file.db.prepare("UPDATE event SET value = ? WHERE position = 2").run(
    NEW,
  );
  // The table keeps the last two blocks that it has read. Two other blocks push this block out.
  append(rows, [3], OLD).readValues([3]);
  append(rows, [4], OLD).readValues([4]);
  assertEquals(rows.readValues([2]), [OLD]);
  const backup = () => rows.versionBlocks({ after: 0, last: 4, bytesMax: MIB });
  for (const read of [() => rows.verify(), backup]) {
    assertEquals(assertThrows(read, DkvError).code, "DATA_CORRUPT");
  }
});
