/**
 * Keeps the deadlines that renewals (`../deadlines/renewals.ts`) have given to versions. A stored
 * version never changes, so the key index looks up its current deadline here, by the version's
 * position. Each renewed version has a _derived key_, in the second tree of the key index
 * (`derived_keys.ts`). Deadlines are encoded as the ids of leases (`proto/formats/deadline.ts`).
 *
 * @module
 */

import {
  isDeadline,
  type LeaseOrDeadline,
} from "../../proto/formats/deadline.ts";
import type { Key, KeyVersion } from "../range.ts";
import {
  type DerivedKeys,
  encodeNumber,
  firstNumberOf,
  KINDS,
  spanBelow,
} from "./derived_keys.ts";

/** A version, as far as its deadline goes. */
type Expiring = Pick<KeyVersion, "position" | "lease">;

export class RenewedDeadlines {
  readonly #derived: DerivedKeys;
  /** Most stores have no renewals, and then need no lookup for each key with a TTL. */
  #count: number;

  constructor(derived: DerivedKeys) {
    this.#derived = derived;
    this.#count = derived.reader.count(spanBelow(KINDS.renewal));
  }

  /** The deadline after a version's last renewal; otherwise its own lease or deadline. */
  leaseOf({ position, lease }: Expiring): LeaseOrDeadline {
    if (this.#count === 0 || !isDeadline(lease)) return lease;
    return this.#find(position) || lease;
  }

  /** True if the version at a position was renewed. */
  has(position: number): boolean {
    return this.#count > 0 && this.#find(position) !== 0n;
  }

  /** The renewals of the versions after a position, in the order of their positions. */
  after(position: number): IteratorObject<Expiring, undefined> {
    const { end } = spanBelow(KINDS.renewal);
    return this.#derived.reader.existing({
      start: derivedKeyOf(position + 1),
      end,
    })
      .map(({ key, lease }) => ({ position: firstNumberOf(key), lease }));
  }

  set({ position, lease }: Expiring): void {
    this.delete(position);
    this.#derived.add(derivedKeyOf(position), lease);
    this.#count++;
  }

  /** Forgets the renewal of a version, if there is one. */
  delete(position: number): void {
    if (!this.has(position)) return;
    this.#derived.delete(derivedKeyOf(position));
    this.#count--;
  }

  /** 0n if the version wasn't renewed. */
  #find(position: number): LeaseOrDeadline {
    return this.#derived.reader.at(derivedKeyOf(position))?.lease ?? 0n;
  }
}

function derivedKeyOf(position: number): Key {
  return KINDS.renewal + encodeNumber(position);
}
