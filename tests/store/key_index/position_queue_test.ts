import { assertEquals } from "@std/assert";
import fc from "fast-check";
import { PositionQueue } from "../../../store/key_index/position_queue.ts";
import { runs } from "../arbitrary.ts";

Deno.test("position queue: returns the lowest positions, even if they arrive late", () => {
  const position = fc.oneof(fc.nat(20_000), fc.maxSafeNat());
  const step = fc.tuple(fc.array(position, { maxLength: 30 }), fc.nat(20));
  fc.assert(
    fc.property(fc.array(step), (steps) => {
      const queue = new PositionQueue();
      const model: number[] = [];
      for (const [added, count] of steps) {
        for (const one of added) queue.add(one);
        model.push(...added);
        model.sort((a, b) => a - b);
        assertEquals(queue.first(count), model.slice(0, count));
        queue.removeFirst(model.splice(0, count >> 1).length);
        assertEquals(queue.size, model.length);
      }
    }),
    runs(200),
  );
});
