/**
 * Renewals of TTLs. A version of a key has the deadline with which it was written
 * (`proto/formats/deadline.ts`). A renewal postpones that deadline, and writes no new version: that
 * would store the value again, and would fail the transactions of other clients that compare the
 * key's revision.
 *
 * Instead, a renewal writes a small row with the new deadline to the table of leases. That row
 * stays until a compaction removes the version, because a revert to the version needs its last
 * deadline.
 *
 * @module
 */

import sortedBtree from "sorted-btree";
import { deadlineOf, renewalId } from "../proto/formats/deadline.ts";
import type { KeyRecord } from "./key_index/key_index.ts";
import type { LeaseRow, Rows } from "./rows.ts";
import type { Digest } from "./digest.ts";

/**
 * The package is a CommonJS module, so the class is the property `default` of its default export.
 */
const BTree = sortedBtree.default;

/** The renewed deadlines, by the position of their version. */
export type RenewalIndex = InstanceType<typeof BTree<number, number>>;

export function newRenewalIndex(): RenewalIndex {
  return new BTree<number, number>(undefined, (a, b) => a - b);
}

/** What {@linkcode Renewals} needs from the store. */
export interface RenewalsNeeds {
  readonly rows: Pick<Rows, "putLease" | "removeLease">;
  readonly digest: Digest;
}

export class Renewals {
  readonly #store: RenewalsNeeds;
  readonly #index: RenewalIndex;

  constructor(store: RenewalsNeeds, index: RenewalIndex) {
    this.#store = store;
    this.#index = index;
  }

  /** Stores the new deadline of the newest version of a key. */
  add({ position }: KeyRecord, lease: bigint): void {
    const deadlineMs = deadlineOf(lease);
    this.#index.set(position, deadlineMs);
    this.#store.rows.putLease(rowOf([position, deadlineMs]));
    this.#store.digest.tag("ttlRenewal");
    this.#store.digest.number(position);
    this.#store.digest.number(deadlineMs);
  }

  /** The last deadline of the version at a position; undefined if it wasn't renewed. */
  deadlineMsOf(position: number): number | undefined {
    return this.#index.get(position);
  }

  /**
   * Forgets the renewal of the version at a position, if it has one. Call it when a compaction
   * removes the version's row.
   */
  remove(position: number): void {
    if (this.#index.delete(position)) {
      this.#store.rows.removeLease(renewalId(position));
    }
  }

  /** Forgets all renewals, whose rows must have been removed. */
  clear(): void {
    this.#index.clear();
  }

  /**
   * All renewals, as rows of the table of leases. Later changes don't affect the result: the tree
   * is copied on write.
   */
  rows(): IteratorObject<LeaseRow> {
    return Iterator.from(this.#index.clone().entries()).map(rowOf);
  }
}

function rowOf([position, deadlineMs]: [number, number]): LeaseRow {
  return { lease: renewalId(position), ttlMs: 0, deadlineMs };
}
