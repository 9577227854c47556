import { assert, assertEquals } from "@std/assert";
import {
  CompactionPolicy,
  RowRemoval,
} from "../../cluster/group/compaction.ts";
import { EMPTY_STATE } from "../../store/rows.ts";

Deno.test("compaction policy: compacts what is older than historyMs", () => {
  const policy = new CompactionPolicy({
    historyMs: 6400,
    historyRevisionsMax: 1e6,
  });
  const next = (timeMs: number, revision: number, compactRevision = 0) =>
    policy.next({ timeMs, revision, compactRevision });
  assertEquals(next(0, 5000), null);
  assertEquals(next(100, 9000), null);
  assertEquals(next(6399, 9000), null);
  assertEquals(next(6400, 9000), 5000);
  assertEquals(next(6450, 9000), null, "5000 was returned before");
  assertEquals(next(6500, 9000, 5000), 9000);
  policy.reset();
  assertEquals(next(9000, 9999), null, "a new leader knows no ages");
});

Deno.test("compaction policy: keeps at most historyRevisionsMax revisions", () => {
  const policy = new CompactionPolicy({
    historyMs: 1e9,
    historyRevisionsMax: 1000,
  });
  const next = (revision: number, compactRevision: number) =>
    policy.next({ timeMs: 1, revision, compactRevision });
  assertEquals(next(1099, 0), null, "fewer than a step of 100");
  assertEquals(next(1100, 0), 100);
  assertEquals(next(1199, 100), null);
  assertEquals(next(1200, 100), 200);
});

/** A store with 100 keys that records how many rows it was asked to remove. */
class FakeStore {
  state = { ...EMPTY_STATE, revision: 1e6, position: 1e6 };
  readonly metrics = { keys: 100, sessions: 0, leases: 0 };
  readonly slices: number[] = [];

  removeCompacted(rowsMax: number): boolean {
    this.slices.push(rowsMax);
    const { compactRevision } = this.state;
    this.state = { ...this.state, physicalRevision: compactRevision };
    return false;
  }

  compact(compactRevision: number): void {
    this.state = { ...this.state, compactRevision };
  }
}

Deno.test("row removal: waits for a row per key, and for up to three if the history is long anyway", () => {
  const beginsAt = (history: number, rowsPerKeyMin = 1) => {
    const store = new FakeStore();
    const removal = Object.assign(new RowRemoval(), { rowsPerKeyMin });
    for (let compactRevision = 0;; compactRevision++) {
      const revision = compactRevision + history;
      store.state = {
        ...store.state,
        compactRevision,
        revision,
        position: revision,
      };
      if (removal.isDue(store)) return compactRevision;
    }
  };
  assertEquals([1, 200, 500, 600, 1e6].map((history) => beginsAt(history)), [
    100,
    100,
    250,
    300,
    300,
  ]);
  assertEquals([beginsAt(1e6, 1 / 4), beginsAt(1e6, 0)], [25, 1]);
});

Deno.test("row removal: counts the rows that transactions wrote, not the transactions", () => {
  const store = new FakeStore();
  store.state = { ...store.state, position: 1e7 };
  const removal = new RowRemoval();
  for (const revision of [29, 30]) {
    store.compact(revision);
    tick(removal, store);
  }
  assertEquals(store.slices, [125]);
});

Deno.test("row removal: finishes what it has begun even if no key is left, and can be forced to begin", () => {
  const store = new FakeStore();
  const removal = new RowRemoval();
  store.state = { ...store.state, physicalPosition: 7 };
  store.metrics.keys = 0;
  tick(removal, store);
  assertEquals(store.slices, [125]);
  store.metrics.keys = 100;
  store.state = new FakeStore().state;
  store.compact(1);
  tick(removal, store);
  assertEquals(store.slices, [125]);
  removal.force();
  tick(removal, store);
  tick(removal, store);
  assertEquals(store.slices, [125, 125]);
});

Deno.test("row removal: keeps pace with the writes, and hurries if it is behind or forced", () => {
  const store = new FakeStore();
  const removal = new RowRemoval();
  const rowsAfter = (change: Partial<FakeStore["state"]>) => {
    store.state = { ...store.state, ...change };
    return removal.stepsInTick(store) * 125;
  };
  const idleRows = rowsAfter({});
  assert(idleRows > 0 && idleRows < 1000, `${idleRows} rows`);
  const position = store.state.position + 5000;
  const busyRows = rowsAfter({ position, physicalPosition: 7 });
  assert(busyRows > 1.5 * 5000 && busyRows < Infinity, `${busyRows} rows`);
  assertEquals(rowsAfter({}), idleRows);
  assertEquals(
    rowsAfter({ compactRevision: 4 * store.metrics.keys }),
    Infinity,
  );
  assertEquals(rowsAfter({ compactRevision: 0 }), idleRows);
  removal.force();
  assertEquals(rowsAfter({}), Infinity);
});

function tick(removal: RowRemoval, store: FakeStore): void {
  if (removal.isDue(store)) removal.step(store);
}
