/**
 * Lists the keys that are attached to each lease, so that the store finds them without a search of
 * all keys. The list consists of _derived keys_, in the second tree of the key index
 * (`derived_keys.ts`): each has the id of a lease, and then one of its keys.
 *
 * @module
 */

import { type Key, keyAfter, type KeyVersion } from "../range.ts";
import { type DerivedKeys, KINDS, spanBelow } from "./derived_keys.ts";

const LEASE_DIGITS = 16;
/** The bytes before the key itself: the kind, and the lease in hexadecimal digits. */
const HEAD_BYTES = 1 + LEASE_DIGITS;

export type LeasedKey = Pick<KeyVersion, "key" | "lease">;

/**
 * Selects a part of a lease's keys, for `KeyIndex.leasedAt`. The list has only the newest state, so
 * a read of a past revision also visits the keys that have changed since, and corrects the list.
 */
export interface LeasedQuery {
  readonly from: Key;
  /** Infinity for the newest state, which includes the changes of a paused command. */
  readonly revision: number;
  /** How many attached keys, and how many changed keys, the read may visit. */
  readonly keysMax: number;
}

export interface LeasedPage {
  /** Sorted. They may be none, although more keys follow. */
  readonly keys: Key[];
  /** Where the next page begins; `NO_END` after the last page. */
  readonly next: Key;
}

/** Its iterators may pause while keys change, and may then miss a change of the next few keys. */
export class LeasedKeys {
  readonly #derived: DerivedKeys;

  constructor(derived: DerivedKeys) {
    this.#derived = derived;
  }

  /** The number of keys of a lease. Default: of all leases. */
  count(lease?: bigint): number {
    const prefix = lease === undefined ? KINDS.leased : headOf(lease);
    return this.#derived.reader.count(spanBelow(prefix));
  }

  /** The keys of a lease in ascending order, from the key `from` on. */
  of(lease: bigint, from: Key = ""): IteratorObject<Key, undefined> {
    const { start, end } = spanBelow(headOf(lease));
    return this.#derived.reader.existing({ start: start + from, end })
      .map(({ key }) => key.slice(HEAD_BYTES));
  }

  /** The keys of all leases, by lease and then by key. With `after`, only the later ones. */
  all(after?: LeasedKey): IteratorObject<LeasedKey, undefined> {
    const { start, end } = spanBelow(KINDS.leased);
    const next = after && keyAfter(headOf(after.lease) + after.key);
    return this.#derived.reader.existing({ start: next ?? start, end })
      .map(({ key, lease }) => ({ key: key.slice(HEAD_BYTES), lease }));
  }

  add({ key, lease }: KeyVersion): void {
    this.#derived.add(headOf(lease) + key, lease);
  }

  delete({ key, lease }: KeyVersion): void {
    this.#derived.delete(headOf(lease) + key);
  }
}

function headOf(lease: bigint): Key {
  return KINDS.leased +
    BigInt.asUintN(64, lease).toString(16).padStart(LEASE_DIGITS, "0");
}
