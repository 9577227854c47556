/**
 * Lists keys in the order of their deadlines, so that the store finds the keys that are due without
 * a search of all keys. The list consists of _derived keys_, in the second tree of the key index
 * (`derived_keys.ts`). The index has one such list for the keys with a TTL, and one for the timers
 * of schedules. Keys with the same deadline are in the order of their rows, which is the same on
 * all replicas.
 *
 * @module
 */

import { QUEUE_KEYS } from "../../proto/formats/bookkeeping.ts";
import { deadlineOf } from "../../proto/formats/deadline.ts";
import type { KeySpan } from "../lsm/layer.ts";
import type { Key, KeyVersion } from "../range.ts";
import {
  type DerivedKeys,
  encodeNumber,
  firstNumberOf,
  NUMBER_BYTES,
  spanBelow,
} from "./derived_keys.ts";

/** The bytes before the key itself: the kind, the deadline and the position. */
const HEAD_BYTES = 1 + 2 * NUMBER_BYTES;
const NUMBER_MAX = 256 ** NUMBER_BYTES - 1;

/** The deadlines after the Unix time `afterMs`, by default from the first, and up to `untilMs`. */
export interface DuePeriod {
  readonly afterMs?: number;
  readonly untilMs: number;
}

/**
 * The Unix time at which a key expires; Infinity if never. The timer of a queue's schedule has a
 * deadline, too, but doesn't expire.
 */
export function expiryOf(
  { key, lease }: Pick<KeyVersion, "key" | "lease">,
): number {
  return lease === 0n || key.startsWith(QUEUE_KEYS)
    ? Infinity
    : deadlineOf(lease);
}

export class DeadlineOrder {
  readonly #derived: DerivedKeys;
  readonly #span: KeySpan;
  /**
   * No derived key exists before this key. Searches begin here, and so pass none of the many
   * deleted keys before it.
   */
  #start: Key;
  /**
   * The deadline at `#start`; null if that key was deleted. A search after each delete would take a
   * third of the time of a mass expiry.
   */
  #firstDeadlineMs: number | null = null;

  constructor(derived: DerivedKeys, kind: string) {
    this.#derived = derived;
    this.#span = spanBelow(kind);
    this.#start = this.#span.start;
    this.#seekFirst();
  }

  /** The Unix time of the first deadline; Infinity if there is none. */
  get firstDeadlineMs(): number {
    return this.#firstDeadlineMs ?? this.#seekFirst();
  }

  /** The key with the first deadline. There must be one. */
  get firstKey(): Key {
    if (this.#firstDeadlineMs === null) this.#seekFirst();
    return this.#start.slice(HEAD_BYTES);
  }

  /** The first deadline after a Unix time; Infinity if there is none. */
  nextDeadlineMs(afterMs: number): number {
    if (this.firstDeadlineMs > afterMs) return this.firstDeadlineMs;
    const [next] = this.#derived.reader.existing(
      this.#spanOf({ afterMs, untilMs: Infinity }),
    );
    return next === undefined ? Infinity : firstNumberOf(next.key);
  }

  /** The keys of a period. The caller may pause and change keys, but may then miss the changes. */
  due(period: DuePeriod): IteratorObject<Key, undefined> {
    return this.#derived.reader.existing(this.#spanOf(period))
      .map(({ key }) => key.slice(HEAD_BYTES));
  }

  /** Counts the keys of a period. Its work doesn't depend on their number. */
  countDue(period: DuePeriod): number {
    return this.#derived.reader.count(this.#spanOf(period));
  }

  add(version: KeyVersion): void {
    const key = this.#derivedKeyOf(version);
    this.#derived.add(key);
    if (key > this.#start) return;
    this.#start = key;
    this.#firstDeadlineMs = firstNumberOf(key);
  }

  delete(version: KeyVersion): void {
    const key = this.#derivedKeyOf(version);
    this.#derived.delete(key);
    if (key === this.#start) this.#firstDeadlineMs = null;
  }

  #derivedKeyOf({ lease, position, key }: KeyVersion): Key {
    return this.#span.start + encodeNumber(deadlineOf(lease)) +
      encodeNumber(position) + key;
  }

  #spanOf({ afterMs = 0, untilMs }: DuePeriod): KeySpan {
    const keyAfter = (ms: number) =>
      this.#span.start +
      encodeNumber(Math.max(0, Math.min(Math.floor(ms) + 1, NUMBER_MAX)));
    const start = keyAfter(afterMs);
    return {
      start: start > this.#start ? start : this.#start,
      end: keyAfter(untilMs),
    };
  }

  #seekFirst(): number {
    const { end } = this.#span;
    const [first] = this.#derived.reader.existing({ start: this.#start, end });
    this.#start = first?.key ?? end;
    return this.#firstDeadlineMs = first ? firstNumberOf(first.key) : Infinity;
  }
}
