import { assert, assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { allSteps } from "../../../base/scheduler.ts";
import { Store } from "../../../store.ts";
import { LeaseView } from "../../../store/reads/lease_view.ts";
import { KEYS_PER_STEP } from "../../../store/reads/range_read.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { emptyStore, TEST_LIMITS } from "../fake_rows.ts";
import { applyEntry, del, grant, put } from "../requests.ts";

const KEYS = Array.from(
  { length: 2.5 * KEYS_PER_STEP },
  (_, at) => `k${1000 + at}`,
);

function largeLease() {
  const replica = emptyStore();
  applyEntry(replica.store, [grant(1n, 60_000)]);
  applyEntry(replica.store, KEYS.map((key) => put(key, "", 1n)));
  const view = new LeaseView(() => replica.store, {
    replica: { logTimeMs: 0, clock: { wallMs: 0 } },
    permissions: { isAllowed: () => true, check() {} },
  });
  return { replica, view };
}

Deno.test("lease_view: reads the keys of one moment in steps, even across a snapshot", () => {
  const changes = [
    [del("k2500"), put("k2501"), put("k2502", "", 1n), put("new", "", 1n)],
    [{ type: "revoke", lease: 1n } as const],
  ];
  const { replica, view } = largeLease();
  const reads = changes.map(() => view.keysOf(1n));
  for (const steps of reads) assert(!steps.next().done);
  for (const [at, steps] of reads.entries()) {
    replica.store = Store.load(replica.rows, replica.store.state, TEST_LIMITS);
    applyEntry(replica.store, changes[at]!);
    assertEquals(allSteps(steps), KEYS);
  }
});

Deno.test("lease_view: refuses to list too many keys, but lists their lease in one step", () => {
  using _limits = smallerLimits({ listedLeaseKeyBytesMax: 1000 });
  const { view } = largeLease();
  assertThrows(() => allSteps(view.keysOf(1n)), DkvError, "too many keys");
  assertEquals(view.ids().next().value, [1n]);
  assertEquals(view.idsWithoutListeners().next().value, [1n]);
});
