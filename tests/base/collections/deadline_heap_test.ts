import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { DeadlineHeap } from "../../../base/collections/deadline_heap.ts";

Deno.test("deadline_heap: agrees with a sorted list", async () => {
  const change = fc.tuple(
    fc.nat(200),
    fc.option(fc.nat(20), { nil: Infinity }),
  );
  await fc.assert(
    fc.property(
      fc.array(change, { maxLength: 400, size: "max" }),
      (changes) => {
        const heap = new DeadlineHeap();
        for (const [id, deadlineMs] of changes) heap.set(id, deadlineMs);
        const sorted = [...new Map(changes)].filter(([, ms]) => ms < Infinity)
          .sort(([a, aMs], [b, bMs]) => aMs - bMs || b - a);
        const due = sorted.filter(([, ms]) => ms <= 10).map(([id]) => id);
        assertEquals(heap.due(10).sort(), due.sort());
        for (const [id, deadlineMs] of sorted) {
          assertEquals(heap.firstDeadlineMs, deadlineMs);
          heap.set(id, Infinity);
        }
        assertEquals(heap.firstDeadlineMs, Infinity);
      },
    ),
  );
});

Deno.test("deadline_heap: sorts more keys than a chunk holds, whose ids have large gaps", () => {
  const count = 70_000;
  const idOf = (deadlineMs: number) => 500_000 - 3 * deadlineMs;
  const heap = new DeadlineHeap();
  for (let at = 0; at < count; at++) {
    const deadlineMs = at * 7919 % count;
    heap.set(idOf(deadlineMs), deadlineMs);
  }
  let expired = 0;
  for (; heap.due(expired)[0] === idOf(expired); expired++) {
    heap.set(idOf(expired), Infinity);
  }
  assertEquals([expired, heap.firstDeadlineMs], [count, Infinity]);
});
