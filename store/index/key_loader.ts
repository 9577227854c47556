/**
 * Builds the indexes of keys, leases and renewals from the rows on disk when a replica starts. A
 * million keys take seconds, so a node does this in steps, and serves its other databases in
 * between.
 *
 * @module
 */

import {
  leaseOfDeadline,
  renewedPosition,
} from "../../proto/formats/deadline.ts";
import { KeyIndex } from "./key_index.ts";
import { LeaseIndex } from "../leases.ts";
import { newRenewalIndex } from "../renewals.ts";
import type { Rows } from "../rows.ts";

/** How many versions one step loads. That takes about a millisecond. */
const STEP_VERSIONS = 2048;
const STEP_LEASES = 512;

export class KeyLoader {
  readonly keys = new KeyIndex({ isLoading: true });
  readonly leases = new LeaseIndex();
  readonly renewals = newRenewalIndex();
  readonly #steps = this.#load();
  #rows!: Pick<Rows, "visitVersions" | "leases">;
  #position = 0;

  /** The position of the last row that has been loaded into the index. */
  get position(): number {
    return this.#position;
  }

  /**
   * Does the next step of the work, and returns false when the indexes are complete. The rows must
   * not change between two steps.
   */
  step(rows: Pick<Rows, "visitVersions" | "leases">): boolean {
    this.#rows = rows;
    return !this.#steps.next().done;
  }

  *#load(): Generator<void> {
    yield* this.#loadLeases();
    for (; this.#loadVersions(); yield) {
      if (this.keys.mustSort) yield* this.keys.sort();
    }
    yield* this.keys.sort();
    yield* this.keys.records.visitLeased((key, lease) =>
      this.leases.byId.has(lease)
        ? this.leases.attach(key, lease)
        : this.leases.addOrphan(key, lease)
    );
  }

  /** Loads the versions of one step into the index. Returns false if no row was left. */
  #loadVersions(): boolean {
    const before = this.#position;
    this.#rows.visitVersions(before + 1, STEP_VERSIONS, (row) => {
      const id = this.keys.load(row);
      const renewedMs = row.lease !== 0n && this.renewals.get(row.position);
      if (renewedMs) this.keys.renew(id, leaseOfDeadline(renewedMs));
      this.#position = row.position;
      return !this.keys.mustSort;
    });
    return this.#position > before;
  }

  *#loadLeases(): Generator<void> {
    for (let last: bigint | null = null;; yield) {
      const page = this.#rows.leases(last, STEP_LEASES);
      for (const row of page) {
        const position = renewedPosition(row.lease);
        if (position === null) this.leases.insert(row);
        else this.renewals.set(position, row.deadlineMs);
      }
      if (page.length < STEP_LEASES) return;
      last = page.at(-1)!.lease;
    }
  }
}
