import { assert, assertEquals, assertThrows } from "@std/assert";
import { Buffer } from "node:buffer";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { BLOCK_BYTES, PageWriter } from "../../../cluster/disk/page_writer.ts";

const SALT_END = 16;

/** A reused segment, whose pages the kernel has dropped from its cache. */
class ColdFile {
  data: Buffer;
  /** The reads of the writer, and the reads that its writes have made the kernel do. */
  reads = 0;
  /** No write may change a byte before this offset: a torn write would leave such a change. */
  frozenEnd = 0;

  constructor(bytes: number) {
    this.data = Buffer.alloc(bytes, "old frames");
  }

  size(): number {
    return this.data.length;
  }

  read(at: number, length: number): Uint8Array {
    this.reads++;
    return Buffer.from(this.data.subarray(at, at + length));
  }

  write(at: number, bytes: Uint8Array): void {
    const end = at + bytes.length, { data } = this;
    if (at % BLOCK_BYTES > 0) this.reads++;
    if (end % BLOCK_BYTES > 0 && end < data.length) this.reads++;
    const kept = data.subarray(at, Math.min(end, this.frozenEnd));
    assert(
      kept.equals(bytes.subarray(0, kept.length)),
      "An earlier frame changes",
    );
    this.data = Buffer.concat([data], Math.max(end, data.length));
    this.data.set(bytes, at);
  }
}

const LENGTH = fc.oneof(
  fc.integer({ min: 1, max: 300 }),
  fc.integer({ min: 1, max: 40 * BLOCK_BYTES }),
  fc.integer({ min: 1, max: 20 }).map((blocks) =>
    blocks * BLOCK_BYTES - SALT_END
  ),
);

Deno.test("page writer: frames and salts need no read, and change nothing before them", async () => {
  const laps = fc.array(fc.array(LENGTH), { minLength: 1, maxLength: 3 });
  await fc.assert(
    fc.property(fc.nat(100 * BLOCK_BYTES), laps, (bytes, laps) => {
      const file = new ColdFile(bytes), writer = new PageWriter(file);
      file.reads = 0;
      for (const [lap, lengths] of laps.entries()) {
        const salt = Buffer.alloc(SALT_END, lap), old = Buffer.from(file.data);
        file.frozenEnd = 0;
        writer.write(0, salt);
        // A crash may keep the old salt, and the old frames must then be whole.
        assert(file.data.subarray(SALT_END).equals(old.subarray(SALT_END)));
        let expected = salt;
        for (const length of lengths) {
          const frame = Buffer.alloc(length, `frame at ${expected.length}`);
          writer.append(file.frozenEnd = expected.length, frame);
          expected = Buffer.concat([expected, frame]);
        }
        assert(file.data.subarray(0, expected.length).equals(expected));
        assertEquals(file.size(), Math.max(old.length, expected.length));
      }
      assertEquals(file.reads, 0);
    }),
    { numRuns: 40 },
  );
});

Deno.test("page writer: continues a page after a start, and after a failed write", () => {
  const file = new ColdFile(8 * BLOCK_BYTES), at = BLOCK_BYTES + 100;
  const expected = Buffer.concat([file.read(0, at), Buffer.from("ab")]);
  const writer = new PageWriter(file), { write } = file;
  file.frozenEnd = at;
  writer.append(at, Buffer.from("a"));
  file.write = () => {
    file.write = write;
    throw new RangeError("The disk is full");
  };
  const append = () => writer.append(at + 1, Buffer.from("b"));
  assertThrows(append, RangeError);
  append();
  assertEquals(file.data.subarray(0, expected.length), expected);
});
