import {
  assert,
  assertEquals,
  assertGreater,
  assertLessOrEqual,
} from "@std/assert";
import { MIB } from "../../../base/limits.ts";
import { IndexMemory, MemoryShare } from "../../../store/lsm/memory.ts";
import { Random } from "../../sim/random.ts";

const BYTES_MAX = 100_000;

/** Reads a page through the cache. Returns true if it was cached. */
function read(share: MemoryShare, id: number): boolean {
  if (share.cached(id) !== undefined) return true;
  share.cache(id, new DataView(new ArrayBuffer(600)), { isUsed: false });
  return false;
}

Deno.test("index memory: replicas share the budget, but not their pages, and give all back", () => {
  const random = new Random(1);
  const memory = new IndexMemory(BYTES_MAX);
  const shares = [0, 1, 2].map(() => new MemoryShare(memory));
  for (let step = 0; step < 5000; step++) {
    const [at, id] = [random.below(3), random.below(100)];
    const share = shares[at]!;
    const cached = share.cached(id);
    if (cached === undefined) {
      const length = random.chance(10)
        ? 2 * BYTES_MAX
        : random.between(1, 2000);
      share.cache(id, new DataView(new Uint8Array(length).fill(at).buffer), {
        isUsed: random.chance(200),
      });
    } else assertEquals(cached.getUint8(0), at);
    if (random.chance(100)) {
      share.evict(id);
      assertEquals(share.cached(id), undefined);
    }
    if (random.chance(50)) memory.report(share, random.below(30_000));
    if (random.chance(5)) share.release();
    assertLessOrEqual(memory.bytes, BYTES_MAX);
  }
  for (const share of shares) share.release();
  assertEquals(memory.bytes, 0);
});

Deno.test("index memory: pages that fit stay cached, and a scan spares the pages in use", () => {
  const share = new MemoryShare(new IndexMemory(BYTES_MAX));
  const ids = Array.from({ length: 90 }, (_, id) => id);
  for (const id of ids) read(share, id);
  assert(ids.every((id) => read(share, id)));
  for (let id = 1000; id < 5000; id++) {
    read(share, id);
    // Between two uses, the scan reads more pages than the cache holds.
    if (id % 120 === 0) assert(read(share, 0) || id < 2000, `at page ${id}`);
  }
});

Deno.test("index memory: memtables get equal parts once they have filled their room", () => {
  const memory = new IndexMemory(BYTES_MAX);
  const [busy, idle] = [new MemoryShare(memory), new MemoryShare(memory)];
  memory.report(idle, 100);
  memory.report(busy, BYTES_MAX / 10);
  assertGreater(memory.memtableBytesMax, BYTES_MAX / 10);
  memory.report(busy, BYTES_MAX / 2);
  const partBytes = memory.memtableBytesMax;
  assert(partBytes > 100 && partBytes < BYTES_MAX / 4, `${partBytes} bytes`);
  idle.release();
  assertEquals(memory.memtableBytesMax, 2 * partBytes);
});

Deno.test("index memory: a large node keeps no more in its memtables than a small node can replay", () => {
  const memory = new IndexMemory(4096 * MIB);
  const shares = Array.from({ length: 16 }, () => new MemoryShare(memory));
  for (let bytes = MIB; bytes < memory.memtableBytesMax; bytes += MIB) {
    for (const share of shares) memory.report(share, bytes);
  }
  assertLessOrEqual(memory.bytes, 64 * MIB);
});
