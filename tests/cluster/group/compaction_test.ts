import { assert, assertEquals } from "@std/assert";
import {
  CompactionPolicy,
  RowRemoval,
  type Timeline,
} from "../../../cluster/group/compaction.ts";
import { ORIGIN } from "../../../cluster/disk/timeline_block.ts";
import { EMPTY_STATE } from "../../../store/rows.ts";

/** A timeline with these pairs of a log time and a revision, which the caller may change. */
function timelineOf(pairs: [timeMs: number, revision: number][]): Timeline {
  return (isReached) => {
    const points = pairs.map(([timeMs, revision]) => ({
      ...ORIGIN,
      timeMs,
      revision,
    }));
    return {
      before: points.findLast((point) => !isReached(point)) ?? null,
      after: points.find(isReached) ?? null,
    };
  };
}

const BY_AGE = { historyMs: 6400, historyRevisionsMax: 1e6 };

Deno.test("compaction policy: compacts what is older than historyMs, however little it is", () => {
  const timeline = timelineOf([[0, 1], [100, 2], [110, 3], [150, 4], [900, 5]]);
  let policy = new CompactionPolicy(BY_AGE, timeline);
  const next = (timeMs: number, compactRevision = 0) =>
    policy.next({ timeMs, revision: 5, compactRevision });
  assertEquals(next(6499), null);
  assertEquals(next(6510), 3);
  assertEquals(next(6600), null, "too soon after the last compaction");
  assertEquals(next(6700, 3), 4);
  assertEquals(next(7000, 3), null, "4 was returned before");
  policy = new CompactionPolicy(BY_AGE, timeline); // The next term of leadership.
  assertEquals(next(7000, 3), 4, "the command may be lost");
  assertEquals(next(7300, 4), 5);
  assertEquals(next(99_000, 5), null);
});

Deno.test("compaction policy: compacts although the timeline is shorter than the history", () => {
  const pairs: [number, number][] = [[100, 2], [5000, 3]];
  const policy = new CompactionPolicy(BY_AGE, timelineOf(pairs));
  const next = (timeMs: number) =>
    policy.next({ timeMs, revision: 3, compactRevision: 0 });
  assertEquals(next(200), null);
  pairs.shift();
  assertEquals(next(6500), 2);
});

Deno.test("compaction policy: keeps at most historyRevisionsMax revisions", () => {
  const policy = new CompactionPolicy({
    historyMs: 1e9,
    historyRevisionsMax: 1000,
  }, timelineOf([[0, 2]]));
  const next = (revision: number, compactRevision: number) =>
    policy.next({ timeMs: 1, revision, compactRevision });
  assertEquals(next(1099, 0), null, "fewer than a step of 100");
  assertEquals(next(1100, 0), 100);
  assertEquals(next(1199, 100), null);
  assertEquals(next(1200, 100), 200);
});

Deno.test("compaction policy: a hold delays the compaction by age and by count, for at most a day", () => {
  const settings = { historyMs: 1000, historyRevisionsMax: 100 };
  const timeline = timelineOf([[0, 50], [5000, 900]]);
  const state = { revision: 900, compactRevision: 0, heldRevision: 7 };
  const next = (timeMs: number) =>
    new CompactionPolicy(settings, timeline).next({ ...state, timeMs });
  assertEquals([1, 86_400_999, 86_401_000].map(next), [7, 7, 50]);
});

/** A store with 100 keys that records how many rows it was asked to remove. */
class FakeStore {
  readonly compactor = this;
  state = { ...EMPTY_STATE, revision: 1e6, position: 1e6 };
  readonly usage = { metrics: { keys: 100, sessions: 0, leases: 0 } };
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
  const beginsAt = (history: number) => {
    const store = new FakeStore();
    const removal = new RowRemoval();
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
});

Deno.test("row removal: doesn't wait for more rows for long, since a few can have any size", () => {
  const beginsAtMs = (rows: number) => {
    const store = new FakeStore();
    store.usage.metrics.keys = 1e6;
    store.compact(rows);
    const removal = new RowRemoval(80_000);
    while (!removal.isDue(store) && removal.timeMs < 1e6) removal.timeMs += 10;
    return removal.timeMs;
  };
  assertEquals([0, 5, 500, 50_000].map(beginsAtMs), [1e6, 50, 5000, 10_000]);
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
  store.usage.metrics.keys = 0;
  tick(removal, store);
  assertEquals(store.slices, [125]);
  store.usage.metrics.keys = 100;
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
    rowsAfter({ compactRevision: 4 * store.usage.metrics.keys }),
    Infinity,
  );
  assertEquals(rowsAfter({ compactRevision: 0 }), idleRows);
  removal.force();
  assertEquals(rowsAfter({}), Infinity);
});

function tick(removal: RowRemoval, store: FakeStore): void {
  if (removal.isDue(store)) removal.step(store);
}
