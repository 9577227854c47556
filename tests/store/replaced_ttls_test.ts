import { assert, assertEquals } from "@std/assert";
import fc from "fast-check";
import { LIMITS } from "../../base/limits.ts";
import { leaseOfDeadline } from "../../proto/formats/deadline.ts";
import { EMPTY_STATE, Store } from "../../store.ts";
import { VisibleKeys } from "../../store/reads/visible_keys.ts";
import { ReplacedTtls } from "../../store/replaced_ttls.ts";
import { smallerLimits } from "../harness/limits.ts";
import { FakeRows } from "./fake_rows.ts";
import { applyOne, del, put } from "./requests.ts";

Deno.test("store/replaced TTLs: a read learns all expired keys, or that they are too many", () => {
  using _limits = smallerLimits({ expiredKeysSkippedMax: 3 });
  const time = fc.integer({ min: 1, max: 100 });
  const times = fc.array(time, { maxLength: 40, size: "max" });
  fc.assert(fc.property(times, time, (deadlinesMs, nowMs) => {
    const replaced = new ReplacedTtls();
    replaced.add({ key: "without a TTL", lease: 0n });
    for (const ms of deadlinesMs) {
      replaced.add({ key: `${ms}`, lease: leaseOfDeadline(ms) });
    }
    assertEquals(replaced.firstDeadlineMs, Math.min(...deadlinesMs));
    const due = deadlinesMs.filter((ms) => ms <= nowMs).map(String);
    const found = replaced.keysDue(nowMs, 4);
    if (due.length > 3) assertEquals(found.length, 4);
    else assertEquals(found.sort(), due.sort());
  }));
});

Deno.test("store/replaced TTLs: an idle store keeps no versions of its last command", () => {
  const store = Store.load(new FakeRows(), EMPTY_STATE, LIMITS);
  applyOne(store, put("a", "", leaseOfDeadline(5000)));
  applyOne(store, del("a"));
  const { ranges } = store;
  assert(ranges instanceof VisibleKeys);
  ranges.pause(); // Only the reads of a paused store look at the replaced versions.
  assertEquals(ranges.keysDue(5000, 1), []);
});
