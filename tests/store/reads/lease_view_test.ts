import { assert, assertEquals } from "@std/assert";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { KEYS_PER_STEP } from "../../../base/resources/work.ts";
import { LeaseView } from "../../../store/reads/lease_view.ts";
import { emptyStore, TEST_LIMITS } from "../fake_rows.ts";
import { applyEntry, del, grant, put } from "../requests.ts";
import { loadStore } from "../../harness/store.ts";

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
  const reads = changes.map(() => view.withKeys(1n, () => 1));
  for (const steps of reads) assert(!steps.next().done);
  for (const [at, steps] of reads.entries()) {
    replica.store = loadStore(replica.rows, replica.store.state, TEST_LIMITS);
    applyEntry(replica.store, changes[at]!);
    const { bytes, pages } = allSteps(steps);
    assertEquals([bytes, [...pages()].flat()], [KEYS.length, KEYS]);
  }
});

Deno.test("lease_view: a TTL has no keys in either pass, even if its key changes in between", () => {
  const { replica: { store }, view } = largeLease();
  applyEntry(store, [{ ...put("brief"), ttlMs: 1000 }], 1);
  const { bytes, pages } = allSteps(
    view.withKeys(store.timers.leaseOfKey("brief")!, () => 1),
  );
  applyEntry(store, [del("brief")], 1);
  assertEquals([bytes, [...pages()].flat()], [0, []]);
});

Deno.test("lease_view: lists a lease with many keys in one step", () => {
  const { view } = largeLease();
  assertEquals(view.ids().next().value, [1n]);
  assertEquals(view.idsWithoutListeners().next().value, [1n]);
});
