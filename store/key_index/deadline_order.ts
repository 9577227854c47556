/**
 * Keys in the order of their deadlines, among the derived keys (`derived_keys.ts`). Keys with the
 * same deadline are in the order of their rows, which is the same on all replicas.
 *
 * @module
 */

import { deadlineOf } from "../../proto/formats/deadline.ts";
import { slotsOf } from "../key_slots.ts";
import type { Span } from "../lsm/layer.ts";
import { PRESENT, type Visitor } from "../lsm/tree_reader.ts";
import type { Version } from "../lsm/version.ts";
import type { Key } from "../range.ts";
import {
  type DerivedKeys,
  encodeNumber,
  firstNumberOf,
  NUMBER_BYTES,
  spanBelow,
} from "./derived_keys.ts";

/** The bytes before the key itself: the kind, the deadline and the position. */
const HEAD_BYTES = 1 + 2 * NUMBER_BYTES;

export class DeadlineOrder {
  /** The Unix time of the first deadline; Infinity if there is none. It needs no read. */
  firstDeadlineMs = Infinity;
  readonly #derived: DerivedKeys;
  readonly #span: Span;
  /**
   * The derived key of the first deadline; the end of the span if there is none. Searches begin
   * here, and so pass none of the many deleted keys before it.
   */
  #first!: Key;

  constructor(derived: DerivedKeys, kind: string) {
    this.#derived = derived;
    this.#span = spanBelow(kind);
    this.#findFirst(this.#span.start);
  }

  /** The key with the first deadline. There must be one. */
  get firstKey(): Key {
    return this.#first.slice(HEAD_BYTES);
  }

  /** Fills `slots` (`../key_slots.ts`) with keys that are due at the Unix time `wallMs`. */
  due(wallMs: number, slots: number): Key[] {
    const keys: Key[] = [];
    if (this.firstDeadlineMs > wallMs) return keys;
    this.#visitFrom(this.#first, (derived) => {
      if (slots <= 0 || firstNumberOf(derived.key) > wallMs) return false;
      const key = derived.key.slice(HEAD_BYTES);
      keys.push(key);
      slots -= slotsOf(key);
      return true;
    });
    return keys;
  }

  /** Like {@linkcode due}, for a caller that pauses. It may miss the changes during a pause. */
  *eachDue(wallMs: number): Generator<Key> {
    const span = { start: this.#first, end: this.#span.end };
    for (const { key } of this.#derived.reader.existing(span)) {
      if (firstNumberOf(key) > wallMs) return;
      yield key.slice(HEAD_BYTES);
    }
  }

  add(version: Version): void {
    const key = this.#derivedKeyOf(version);
    this.#derived.add(key);
    if (key < this.#first) this.#setFirst(key);
  }

  delete(version: Version): void {
    const key = this.#derivedKeyOf(version);
    this.#derived.delete(key);
    if (key === this.#first) this.#findFirst(key);
  }

  #derivedKeyOf({ lease, position, key }: Version): Key {
    return this.#span.start + encodeNumber(deadlineOf(lease)) +
      encodeNumber(position) + key;
  }

  #visitFrom(start: Key, visit: Visitor): void {
    this.#derived.reader.visit({ start, end: this.#span.end }, PRESENT, visit);
  }

  #findFirst(start: Key): void {
    this.#setFirst(undefined);
    this.#visitFrom(start, ({ key }) => {
      this.#setFirst(key);
      return false;
    });
  }

  #setFirst(key: Key | undefined): void {
    this.#first = key ?? this.#span.end;
    this.firstDeadlineMs = key === undefined ? Infinity : firstNumberOf(key);
  }
}
