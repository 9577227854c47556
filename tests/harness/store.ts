/**
 * What tests and their models do with a store, and nodes never do.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import { allSteps } from "../../base/resources/scheduler.ts";
import { BOOKKEEPING } from "../../proto/formats/bookkeeping.ts";
import { isDeadline, isLease } from "../../proto/formats/deadline.ts";
import { KeyIndex } from "../../store/key_index/key_index.ts";
import {
  type AppliedEntry,
  type AppliedResult,
  type Rows,
  Store,
  type StoreLimits,
  type StoreState,
  type WatchEvent,
} from "../../store.ts";

/** The effects of one log entry. */
export interface Applied {
  /** The result of each command, in order. */
  readonly results: readonly AppliedResult[];
  /** All changes of keys, in order. */
  readonly events: readonly WatchEvent[];
}

export function loadStore(
  rows: Rows,
  state: StoreState,
  limits: StoreLimits,
): Store {
  return new Store(rows, { state, limits });
}

/** Applies a log entry without pausing. */
export function applyAtOnce(store: Store, entry: AppliedEntry): Applied {
  store.stepBudget.beginStep(Infinity);
  const results = allSteps(store.applyInSteps(entry));
  store.queueTopics.take();
  return { results, events: store.changes.takeEvents() };
}

export function keyIndexOf({ keyCheck }: Store): KeyIndex {
  assert(keyCheck instanceof KeyIndex, "The store has no key index");
  return keyCheck;
}

/** Throws if the parts of a key index disagree. It reads every key. */
export function assertKeyIndex(owner: Store | KeyIndex): void {
  const index = owner instanceof Store ? keyIndexOf(owner) : owner;
  const ranges = ["", BOOKKEEPING].map((start) => ({ start, end: null }));
  const records = ranges.flatMap((range) => index.existing(range).toArray());
  const assertSame = (what: string, kept: unknown, found: unknown) =>
    assert(
      String(kept) === String(found),
      () => `${what}: ${kept} kept, ${found} found`,
    );
  const keysWith = (test: (lease: bigint) => boolean) =>
    records.filter(({ lease }) => test(lease)).map(({ key }) => key);
  const { keys, dataKeys } = index.totals;
  assertSame("keys", keys, records.length);
  assertSame(
    "counts",
    [dataKeys, keys - dataKeys],
    ranges.map((range) => index.count(range)),
  );
  const expiring = [index.deadlines, index.timers].flatMap((order) =>
    order.due({ untilMs: Infinity }).toArray()
  );
  assertSame("deadlines", expiring.sort(), keysWith(isDeadline));
  const leased = index.leased.all().map(({ key }) => key).toArray();
  assertSame("leased keys", leased.sort(), keysWith(isLease));
  allSteps(index.check());
  assertSame("fault", null, index.fault);
}
