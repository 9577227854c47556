import { assertEquals } from "@std/assert";
import fc from "fast-check";
import "../harness/seed.ts";
import { DeadlineHeap } from "../../base/deadline_heap.ts";

Deno.test("deadline_heap: agrees with a sorted list", () => {
  const change = fc.tuple(
    fc.nat(200),
    fc.option(fc.nat(20), { nil: Infinity }),
  );
  fc.assert(
    fc.property(
      fc.array(change, { maxLength: 400, size: "max" }),
      (changes) => {
        const heap = new DeadlineHeap((id) => -id);
        for (const [id, deadlineMs] of changes) heap.set(id, deadlineMs);
        heap.assertInvariants();
        const sorted = [...new Map(changes)].filter(([, ms]) => ms < Infinity)
          .sort(([a, aMs], [b, bMs]) => aMs - bMs || b - a);
        const due = sorted.filter(([, ms]) => ms <= 10).length;
        assertEquals(heap.due(10, 30).length, Math.min(due, 30));
        for (const first of sorted) {
          assertEquals([heap.firstId, heap.firstDeadlineMs], first);
          heap.set(heap.firstId, Infinity);
        }
        assertEquals(heap.firstDeadlineMs, Infinity);
      },
    ),
  );
});

Deno.test("deadline_heap: sorts more keys than a chunk holds, whose ids have large gaps", () => {
  const count = 70_000;
  const idOf = (deadlineMs: number) => 500_000 - 3 * deadlineMs;
  const heap = new DeadlineHeap((id) => id);
  for (let at = 0; at < count; at++) {
    const deadlineMs = at * 7919 % count;
    heap.set(idOf(deadlineMs), deadlineMs);
  }
  heap.assertInvariants();
  assertEquals(heap.deadlineMsOf(5), Infinity);
  let expired = 0;
  for (; heap.size > 0 && heap.firstId === idOf(expired); expired++) {
    heap.set(heap.firstId, Infinity);
  }
  assertEquals([expired, heap.size], [count, 0]);
});
