/**
 * Renewals of TTLs. A version of a key has the deadline with which it was written
 * (`proto/formats/deadline.ts`). A renewal postpones that deadline, and writes no new version: that
 * would store the value again, and would fail the transactions of other clients that compare the
 * key's revision.
 *
 * Instead, the key index stores the new deadline, and backups get it as the row of a lease. The new
 * deadline stays until a compaction removes the version, because a revert to the version needs its
 * last deadline.
 *
 * Deadlines use the fields and rows of leases. The field `lease` of a version with a TTL encodes
 * its deadline. The row of a renewal has a reserved lease id, which encodes the version's position.
 *
 * @module
 */

import {
  deadlineOf,
  type LeaseOrDeadline,
  renewalId,
} from "../../proto/formats/deadline.ts";
import type { KeyVersion } from "../range.ts";
import type { KeyIndex } from "../key_index/key_index.ts";
import type { LeaseRow, Rows } from "../rows.ts";
import type { Digest } from "../verification/digest.ts";

/** What {@linkcode Renewals} needs from the store. */
export interface RenewalsNeeds {
  readonly index: Pick<KeyIndex, "renew" | "renewed">;
  readonly rows: Pick<Rows, "logRenewal">;
  readonly digest: Digest;
}

export class Renewals {
  readonly #store: RenewalsNeeds;

  constructor(store: RenewalsNeeds) {
    this.#store = store;
  }

  /** Gives the newest version of a key another deadline. */
  add(record: KeyVersion, lease: LeaseOrDeadline): void {
    const { index, rows, digest } = this.#store;
    const { position } = record;
    index.renew(record, lease);
    rows.logRenewal(toLeaseRow({ position, lease }));
    digest.tag("ttlRenewal");
    digest.number(position);
    digest.number(deadlineOf(lease));
  }

  /** The first `countMax` renewals of the versions after a position, as rows of leases. */
  rowsAfter(position: number, countMax: number): LeaseRow[] {
    return this.#store.index.renewed.after(position).take(countMax).map(
      toLeaseRow,
    )
      .toArray();
  }
}

function toLeaseRow(
  { position, lease }: Pick<KeyVersion, "position" | "lease">,
): LeaseRow {
  return {
    lease: renewalId(position),
    ttlMs: 0,
    deadlineMs: deadlineOf(lease),
  };
}
