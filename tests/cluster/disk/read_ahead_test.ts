import { assert, assertEquals } from "@std/assert";
import {
  type ReadableFile,
  ReadAhead,
} from "../../../cluster/disk/read_ahead.ts";

const FILE_BYTES = 5_000_000;

/** Prepares writes one after another, and returns the range that was read for each. */
async function readsFor(...writes: [at: number, bytes: number][]) {
  const reads: [start: number, end: number][] = [];
  let ended = Promise.withResolvers<void>();
  const file: ReadableFile = {
    statSync: () => ({ size: FILE_BYTES }) as Deno.FileInfo,
    seekSync: (at) => reads.push([Number(at), Number(at)]),
    read({ length }) {
      const count = Math.ceil(length / 2);
      reads.at(-1)![1] += count;
      return Promise.resolve(count);
    },
  };
  const readAhead = new ReadAhead(file, () => ended.resolve());
  for (const [at, bytes] of writes) {
    ended = Promise.withResolvers();
    readAhead.prepare(at, bytes);
    if (readAhead.isReading) await ended.promise;
  }
  return reads;
}

Deno.test("ReadAhead: reads from the page of a write to its end, within the file", async () => {
  assertEquals(
    await readsFor([5000, 3_000_000], [4_999_000, 9000], [6_000_000, 9000]),
    [[4096, 3_005_000], [4_997_120, FILE_BYTES]],
  );
});

Deno.test("ReadAhead: reads once for a write that grows, and again when the log returns there", async () => {
  assertEquals(
    await readsFor([0, 100], [0, 200], [8192, 100], [0, 300]),
    [[0, 100], [8192, 8292], [0, 300]],
  );
});

Deno.test("ReadAhead: a read that fails, or finds the file cut off, lets the write go on", async () => {
  for (
    const read of [() => Promise.reject("EIO"), () => Promise.resolve(null)]
  ) {
    const ended = Promise.withResolvers<void>();
    const readAhead = new ReadAhead({
      statSync: () => ({ size: FILE_BYTES }) as Deno.FileInfo,
      seekSync: () => 0,
      read,
    }, ended.resolve);
    readAhead.prepare(0, 100);
    assert(readAhead.isReading);
    await ended.promise;
    readAhead.prepare(0, 100);
    assertEquals(readAhead.isReading, false);
  }
});
