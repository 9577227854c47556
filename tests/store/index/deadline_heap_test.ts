import { assertEquals } from "@std/assert";
import fc from "fast-check";
import "../../harness/seed.ts";
import { DeadlineHeap } from "../../../store/index/deadline_heap.ts";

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

Deno.test("deadline_heap: sorts thousands of keys whose ids have large gaps", () => {
  const heap = new DeadlineHeap((id) => id);
  const other = new DeadlineHeap((id) => id);
  other.set(100_000, 1);
  const keys = Array.from(
    { length: 5000 },
    (_, at) => [at < 3000 ? 90_000 - at : at, at * 7919 % 5000] as const,
  );
  for (const [id, deadlineMs] of keys) heap.set(id, deadlineMs);
  heap.assertInvariants();
  assertEquals(other.deadlineMsOf(90_000), Infinity);
  for (const first of keys.toSorted(([, aMs], [, bMs]) => aMs - bMs)) {
    assertEquals([heap.firstId, heap.firstDeadlineMs], [...first]);
    heap.set(heap.firstId, Infinity);
  }
  assertEquals(heap.size, 0);
});
