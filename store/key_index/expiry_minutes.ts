/**
 * Finds the expired keys of a range, without passing the range's other keys or the expired keys of
 * other ranges. For that, the derived keys (`derived_keys.ts`) list each key with a TTL a second
 * time: by the minute of its deadline, and then by key. So in each minute, the keys of a range are
 * neighbours.
 *
 * The order of deadlines (`deadline_order.ts`) can't do this job, because it would take one search
 * for each millisecond.
 *
 * @module
 */

import { prefixEnd } from "../../base/encoding/latin1.ts";
import { WORK, workToCount } from "../../base/resources/work.ts";
import type { Range } from "../../proto/generated/kvstore.ts";
import { slotsOf } from "../budgets/key_slots.ts";
import type { KeySpan } from "../lsm/layer.ts";
import { endOf, isWithin, type Key, type KeyVersion } from "../range.ts";
import { type DeadlineOrder, expiryOf } from "./deadline_order.ts";
import {
  type DerivedKeys,
  encodeNumber,
  KINDS,
  NUMBER_BYTES,
} from "./derived_keys.ts";

const MINUTE_MS = 60_000;
/** The bytes before the key itself: the kind and the minute. */
const HEAD_BYTES = 1 + NUMBER_BYTES;
/** The work of finding a minute, and of counting its keys in both lists. */
const MINUTE_WORK = 3 * WORK.lookup;

/** What {@linkcode ExpiryMinutes} needs from the key index. */
export interface ExpiryMinutesNeeds {
  readonly deadlines: Omit<DeadlineOrder, "add" | "delete">;
  get(key: Key): KeyVersion | undefined;
  count(range: Range): number;
  existing(range: Range): Iterable<KeyVersion>;
}

/** A small part of a search. Its work is the same on all replicas. */
export interface SearchStep {
  readonly work: number;
  /** The newest version of an expired key; null if this step has found none. */
  readonly record: KeyVersion | null;
}

export class ExpiryMinutes {
  readonly #derived: DerivedKeys;
  readonly #index: ExpiryMinutesNeeds;

  constructor(derived: DerivedKeys, index: ExpiryMinutesNeeds) {
    this.#derived = derived;
    this.#index = index;
  }

  /** Follows a change of a key or of its deadline. `old` is undefined if the key is new. */
  replace(old: KeyVersion | undefined, record: KeyVersion): void {
    const before = old === undefined ? Infinity : minuteOf(expiryOf(old));
    const after = minuteOf(expiryOf(record));
    if (before === after) return;
    if (before < Infinity) this.#derived.delete(headOf(before) + record.key);
    if (after < Infinity) this.#derived.add(headOf(after) + record.key);
  }

  /**
   * Searches a range for the keys that have expired by a Unix time. The caller may pause and change
   * keys, but may then miss the changes.
   */
  *search(range: Range, untilMs: number): Generator<SearchStep> {
    const { deadlines } = this.#index;
    if (deadlines.firstDeadlineMs > untilMs) return;
    const count = this.#index.count(range);
    const minutesMax = Math.min(
      minuteOf(untilMs) - minuteOf(deadlines.firstDeadlineMs) + 1,
      deadlines.countDue({ untilMs }),
    );
    yield { work: workToCount(count), record: null };
    // After a long outage, the backlog has thousands of minutes. A small range is faster to read.
    if (count * WORK.visit <= minutesMax * MINUTE_WORK) {
      for (const record of this.#index.existing(range)) {
        const work = WORK.visit * slotsOf(record);
        yield { work, record: ifExpired(record, untilMs) };
      }
      return;
    }
    for (let firstMs = deadlines.firstDeadlineMs; firstMs <= untilMs;) {
      const lastMs = (minuteOf(firstMs) + 1) * MINUTE_MS - 1;
      yield* this.#searchMinute(range, {
        firstMs,
        untilMs: Math.min(lastMs, untilMs),
      });
      firstMs = deadlines.nextDeadlineMs(lastMs);
    }
  }

  /**
   * The current minute also lists keys whose deadline is still to come. If a range has more of them
   * than the store has expired keys in that minute, this method reads the expired keys instead.
   */
  *#searchMinute(
    range: Range,
    { firstMs, untilMs }: { firstMs: number; untilMs: number },
  ): Generator<SearchStep> {
    const { deadlines } = this.#index, { reader } = this.#derived;
    const span = spanOf(range, minuteOf(firstMs));
    const period = { afterMs: firstMs - 1, untilMs };
    yield { work: MINUTE_WORK, record: null };
    const listed = reader.count(span);
    if (listed === 0) return;
    const keys = listed <= deadlines.countDue(period)
      ? reader.existing(span).map(({ key }) => key.slice(HEAD_BYTES))
      : deadlines.due(period);
    for (const key of keys) {
      const record = isWithin(range, key) ? this.#index.get(key) : undefined;
      const work = (record ? WORK.lookup : WORK.visit) * slotsOf(key);
      yield { work, record: record ? ifExpired(record, untilMs) : null };
    }
  }
}

function ifExpired(record: KeyVersion, untilMs: number): KeyVersion | null {
  return expiryOf(record) <= untilMs ? record : null;
}

/** Infinity for a key that never expires. */
function minuteOf(unixMs: number): number {
  return Math.floor(unixMs / MINUTE_MS);
}

function headOf(minute: number): Key {
  return KINDS.minute + encodeNumber(minute);
}

function spanOf(range: Range, minute: number): KeySpan {
  const head = headOf(minute), end = endOf(range);
  return {
    start: head + range.start,
    end: end === null ? prefixEnd(head) : head + end,
  };
}
