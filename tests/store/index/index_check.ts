/**
 * Checks that the parts of a store's key index agree: the order, the hash index, the counts and the
 * deadlines.
 *
 * @module
 */

import { assert } from "../../../base/errors.ts";
import { BOOKKEEPING } from "../../../proto/formats/bookkeeping.ts";
import { deadlineOf } from "../../../proto/formats/deadline.ts";
import type { Store } from "../../../store.ts";

/** Visits every key. It skips a paused store, whose reads hide a part of the index. */
export function checkIndex({ ranges, isPaused }: Store): void {
  if (isPaused) return;
  let [previous, total, timed, firstMs] = ["", 0, 0, Infinity];
  for (const start of ["", BOOKKEEPING]) {
    const range = { start, end: null };
    const before = total;
    ranges.visit(range, ({ id, key, lease }) => {
      assert(previous < key, `Out of order: ${key}`);
      assert(ranges.find(key)?.id === id, `Cannot be found: ${key}`);
      previous = key;
      total++;
      if (deadlineOf(lease) < Infinity) timed++;
      firstMs = Math.min(firstMs, deadlineOf(lease));
      return true;
    });
    assert(ranges.count(range, 0) === total - before, "A wrong count of keys");
  }
  assert(ranges.size === total, `${ranges.size} keys counted, ${total} found`);
  const { deadlines } = ranges;
  assert(deadlines.firstDeadlineMs === firstMs, "A wrong first deadline");
  const due = deadlines.due(Infinity, Infinity).length;
  assert(due === timed, `${due} deadlines counted, ${timed} found`);
}
