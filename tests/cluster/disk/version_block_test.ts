/**
 * Encodes and decodes blocks of key versions, damages them, and compares a disk that stores the
 * versions in blocks with a plain list.
 *
 * @module
 */

import {
  assert,
  assertEquals,
  assertLessOrEqual,
  assertThrows,
} from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import {
  Block,
  BlockMeta,
  blockOf,
  blocksOf,
} from "../../../cluster/disk/version_block.ts";

import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import { DkvError } from "../../../base/errors.ts";
import type { VersionRow } from "../../../store/rows.ts";
import { latin1, runs } from "../../store/arbitrary.ts";
import { versionAt } from "./sqlite_rows.ts";
import { plain } from "../../harness/bytes.ts";
import { reopened } from "../../harness/image.ts";

const PATH = "group.db";

/** A put or a delete, without its position; `step` is the distance to the previous revision. */
const anyChange = fc.record({
  step: fc.nat({ max: 1 }),
  key: latin1(40),
  age: fc.nat({ max: 5 }),
  version: fc.oneof(fc.constant(0), fc.integer({ min: 1, max: 2 ** 40 })),
  lease: fc.oneof(
    fc.constant(0n),
    fc.bigInt({ min: -(2n ** 63n), max: 2n ** 63n - 1n }),
  ),
  valueBytes: fc.oneof(fc.nat({ max: 200 }), fc.nat({ max: 5000 })),
});

/** Versions as a store makes them, from a position on. */
function anyVersions(first: number): fc.Arbitrary<VersionRow[]> {
  return fc.array(anyChange, { minLength: 1, maxLength: 60 }).map((changes) => {
    let revision = 10 + first;
    return changes.map((change, at) => {
      const { step, key, age, version, lease, valueBytes } = change;
      revision += step;
      const isPut = version > 0;
      return {
        position: first + at,
        revision,
        key,
        type: isPut ? "put" : "delete",
        createRevision: isPut ? revision - age : 0,
        version,
        lease: isPut ? lease : 0n,
        value: new Uint8Array(isPut ? valueBytes : 0).fill(at + 1),
      };
    });
  });
}

function metaOf({ value, ...meta }: VersionRow): unknown {
  return { ...meta, valueBytes: value.length };
}

Deno.test("version block: returns all versions, and each one by its position", async () => {
  await fc.assert(
    fc.property(anyVersions(7), (versions) => {
      const blocks = blocksOf(versions).map((row) => new Block(row, PATH));
      assertEquals(
        plain(blocks.flatMap((block) => block.versions())),
        plain(versions),
      );
      for (const expected of versions) {
        const { position } = expected;
        const holders = blocks.filter((block) =>
          block.position <= position && position <= block.last
        );
        assertEquals(holders.length, 1);
        assertEquals(plain(holders[0]!.version(position)), plain(expected));
      }
    }),
    runs(100),
  );
});

Deno.test("version block: is smaller than a quarter of a page, unless a single version is larger", () => {
  const small = Array.from(
    { length: 100 },
    (_, at) => ({
      ...versionAt(at + 1, new Uint8Array(100)),
      key: `key/${at}`,
    }),
  );
  const sizes = blocksOf(small).map(([, , , meta, value]) =>
    meta.length + value.length
  );
  assertLessOrEqual(Math.max(...sizes), 2000);
  assertLessOrEqual(sizes.length, 8);
  const large = { ...small[1]!, value: new Uint8Array(1 << 20) };
  const blocks = blocksOf([small[0]!, large, small[2]!]);
  assertEquals(blocks.map(([position]) => position), [1, 2, 3]);
  // The value is not copied.
  assert(blocks[1]![4] === large.value);
});

Deno.test("version block: a changed byte is detected", async () => {
  await fc.assert(
    fc.property(
      anyVersions(1),
      fc.nat(),
      fc.boolean(),
      (versions, at, inValue) => {
        const row = blockOf(1, versions);
        const bytes = (inValue ? row[4] : row[3]).slice();
        fc.pre(bytes.length > 0);
        bytes[at % bytes.length]! ^= 1;
        row[inValue ? 4 : 3] = bytes as never;
        const error = assertThrows(() => new Block(row, PATH), DkvError);
        assertEquals(error.code, "DATA_CORRUPT");
        const [position, crc, valueCrc, meta] = row;
        if (inValue) new BlockMeta([position, crc, valueCrc, meta], PATH);
        const moved = blockOf(1, versions);
        moved[0] = 2;
        assertThrows(() => new Block(moved, PATH), DkvError, "checksum");
      },
    ),
    runs(100),
  );
});

/** A step on a disk. The meaning of its numbers depends on the disk's contents. */
const anyStep = fc.record({
  kind: fc.constantFrom("append", "commit", "read", "remove", "scan", "reopen"),
  count: fc.integer({ min: 1, max: 300 }),
  at: fc.nat(),
  bytes: fc.nat({ max: 900 }),
});

Deno.test("version block: reads the values of scattered, adjacent, large and buffered versions together", () => {
  const rows = new SqliteRows({ path: ":memory:" });
  const valueAt = (position: number) =>
    new Uint8Array(position % 707 === 0 ? 20_000 : position % 90).fill(
      position,
    );
  const last = 30_000;
  for (let position = 1; position <= last; position++) {
    rows.appendVersion(versionAt(position, valueAt(position)));
  }
  for (const gap of [7, 101, 707, 9999]) {
    const positions = [1, 2, last - 1, last];
    for (let position = gap; position < last - 1; position += gap) {
      positions.unshift(position);
    }
    assertEquals(rows.readValues(positions), positions.map(valueAt));
  }
  rows.removeVersions([505]);
  const withRemoved = [101, 202, 303, 404, 505, 606];
  assertThrows(() => rows.readValues(withRemoved), DkvError, "is missing");
  rows.close();
});

Deno.test("version block: scattered values don't keep their blocks in memory", () => {
  const rows = new SqliteRows({ path: ":memory:" });
  const value = new Uint8Array(20);
  for (let position = 1; position <= 30_000; position++) {
    rows.appendVersion(versionAt(position, value));
  }
  const positions = Array.from({ length: 100 }, (_, at) => 1 + 250 * at);
  const buffers = new Set(
    rows.readValues(positions).map((read) => read!.buffer),
  );
  const keptBytes = buffers.values().reduce(
    (sum, { byteLength }) => sum + byteLength,
    0,
  );
  assertEquals(keptBytes, positions.length * value.length);
  rows.close();
});

Deno.test("version block: a disk returns the same versions as a list", async () => {
  await fc.assert(
    fc.property(fc.array(anyStep, { maxLength: 40 }), (steps) => {
      let rows = new SqliteRows({ path: ":memory:" });
      let held: VersionRow[] = [];
      let durable: VersionRow[] = [];
      let next = 1;
      let durableNext = 1;
      for (const { kind, count, at, bytes } of steps) {
        const one = held[at % held.length];
        if (kind === "append") {
          for (let i = 0; i < count; i++, next++) {
            const row = {
              ...versionAt(next, new Uint8Array(bytes).fill(next)),
              key: `k${at}`,
            };
            rows.appendVersion(row);
            held.push(row);
          }
        } else if (kind === "commit") {
          rows.commits.commitBlocking();
          [durable, durableNext] = [held.slice(), next];
        } else if (kind === "reopen") {
          rows = reopened(rows);
          [held, next] = [durable.slice(), durableNext];
        } else if (kind === "scan") {
          const from = one?.position ?? at;
          assertEquals<unknown>(
            rows.scanVersions(from, count),
            held.filter(({ position }) => position >= from).slice(0, count)
              .map(metaOf),
          );
        } else if (one !== undefined && kind === "read") {
          assertEquals(plain(rows.readVersion(one.position)), plain(one));
          const some = held.slice(0, count).reverse();
          assertEquals(
            rows.readValues(some.map(({ position }) => position)).map(
              String,
            ),
            some.map(({ value }) => String(value)),
          );
        } else if (one !== undefined) {
          const gone = held.filter((_, i) => i % (1 + at % 4) === 0)
            .slice(0, count);
          rows.removeVersions(
            gone.map(({ position }) => position),
          );
          held = held.filter((row) => !gone.includes(row));
          assertThrows(
            () => rows.readVersion(gone[0]!.position),
            DkvError,
          );
        }
      }
      assertEquals<unknown>(
        rows.scanVersions(0, Infinity),
        held.map(metaOf),
      );
      rows.abandon();
    }),
    runs(30),
  );
});
