import { assert, assertEquals } from "@std/assert";
import { MIB } from "../../../base/limits.ts";
import {
  borrow,
  dropIdleSpares,
  giveBack,
} from "../../../base/resources/buffer_pool.ts";

Deno.test("buffer pool: lends a returned buffer once, and not for a much smaller message", () => {
  const first = borrow(MIB);
  giveBack(first.subarray(5));
  giveBack(first);
  assert(borrow(MIB / 2).buffer !== first.buffer);
  assert(borrow(MIB).buffer === first.buffer);
  assert(borrow(MIB).buffer !== first.buffer);
});

Deno.test("buffer pool: doesn't take back a buffer that it hasn't lent", () => {
  const foreign = new Uint8Array(MIB);
  giveBack(foreign);
  assert(borrow(MIB).buffer !== foreign.buffer);
});

Deno.test("buffer pool: keeps at most 32 MiB, and nothing that stays unused", () => {
  for (const [ticks, kept] of [[10, 4], [20, 0]] as const) {
    const arrays = Array.from({ length: 6 }, () => borrow(8 * MIB));
    const buffers = new Set(arrays.map(({ buffer }) => buffer));
    arrays.forEach(giveBack);
    for (let tick = 0; tick < ticks; tick++) dropIdleSpares();
    const reused = arrays.filter(() => buffers.has(borrow(8 * MIB).buffer));
    assertEquals(reused.length, kept);
  }
});
