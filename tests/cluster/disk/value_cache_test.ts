import { Buffer } from "node:buffer";
import { assert, assertEquals } from "@std/assert";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import {
  type CachedValues,
  ValueCache,
} from "../../../cluster/disk/value_cache.ts";
import { versionAt } from "./sqlite_rows.ts";

const value = new Uint8Array(1000);

Deno.test("value cache: takes repeated values, but none of a large scan", () => {
  const cache = new ValueCache(Infinity);
  const sizeAfterTwoReads = (count: number) => {
    const table: CachedValues = new Map();
    for (let at = 0; at < 2 * count; at++) {
      cache.offer(table, count + at % count, value);
    }
    return table.size;
  };
  assertEquals(sizeAfterTwoReads(500), 500);
  assertEquals(sizeAfterTwoReads(100_000), 0);
});

Deno.test("value cache: all tables together stay within the limit", () => {
  const cache = new ValueCache(100 * value.length);
  const tables = Array.from({ length: 8 }, (): CachedValues => new Map());
  let most = 0;
  for (let at = 2; at < 2000; at++) {
    const position = at >> 1;
    cache.offer(tables[position % 8]!, position, value);
    most = Math.max(most, tables.reduce((sum, { size }) => sum + size, 0));
  }
  assert(most > 50 && most <= 100, `${most} values`);
});

Deno.test("value cache: values of all sizes stay intact, also after the cache has started over", () => {
  const cache = new ValueCache(200_000);
  const table: CachedValues = new Map();
  const valueAt = (at: number) => new Uint8Array(at * 997 % 9000).fill(at);
  const read = new Map<number, Uint8Array>();
  for (let position = 0; position < 100; position++) {
    cache.add(table, position, valueAt(position));
    const cached = cache.get(table, position);
    if (cached !== undefined) read.set(position, cached);
  }
  assert(read.size > 90 && table.size < 50);
  for (const [position, cached] of read) {
    assertEquals(Buffer.compare(cached, valueAt(position)), 0);
  }
});

Deno.test("value cache: replicas and reused positions get their own values", () => {
  const valueCache = new ValueCache(Infinity);
  const files = [0, 1].map(() =>
    new SqliteRows({ path: ":memory:", valueCache })
  );
  for (let byte = 0; byte < 4; byte++) {
    const rows = files[byte % 2]!;
    rows.clearKeys();
    rows.appendVersion(versionAt(1, Uint8Array.of(byte)));
    for (let read = 0; read < 3; read++) {
      assertEquals([...rows.readValues([1])[0]!], [byte]);
    }
  }
  for (const rows of files) rows.close();
});
