import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import "../harness/seed.ts";
import { rangeOf } from "../../store/range.ts";
import type { Range } from "../../proto/generated/kvstore.ts";
import { RangeIndex } from "../../store/range_index.ts";

Deno.test("range_index: finds exactly the ranges that contain a key", async () => {
  const key = fc.string({
    unit: fc.constantFrom("\0", "a", "\xff"),
    maxLength: 3,
  });
  const step = fc.record({
    id: fc.nat(40),
    start: key,
    end: fc.option(key),
    key,
  });
  await fc.assert(
    fc.property(fc.array(step, { minLength: 100 }), (steps) => {
      const index = new RangeIndex<number>();
      const model = new Map<number, Range>();
      for (const { id, key, ...range } of steps) {
        if (model.has(id)) index.delete(model.get(id)!, id);
        else index.add(range, id);
        if (!model.delete(id)) model.set(id, range);
        const expected = [...model].filter(([, { start, end }]) =>
          start <= key && (end === null || key < end)
        );
        assertEquals(
          index.at(key).flatMap((ids) => [...ids]).sort(),
          expected.map(([id]) => id).sort(),
        );
      }
    }),
    { numRuns: 30 },
  );
});

Deno.test("range_index: sorted ranges don't make the tree too deep for the stack", () => {
  for (const direction of [1, -1]) {
    const index = new RangeIndex<number>();
    for (let at = 0; at < 30_000; at++) {
      index.add(rangeOf(`${500_000 + direction * at}`), at);
    }
    assertEquals(index.at("500000"), [new Set([0])]);
  }
});
