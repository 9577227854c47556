/**
 * Builds the indexes of keys, leases, renewals and messages from the rows on disk when a replica
 * starts. A million keys take seconds, so a node does this in steps, and serves its other databases
 * in between.
 *
 * @module
 */

import { leaseOfDeadline, renewedPosition } from "../proto/formats/deadline.ts";
import { KeyIndex } from "./key_index/key_index.ts";
import { LeaseIndex } from "./leases.ts";
import { MessageHeads } from "./queues/message_heads.ts";
import { newRenewalIndex } from "./renewals.ts";
import type { MessageRows, Rows } from "./rows.ts";

/** How many versions one step loads. That takes about a millisecond. */
const STEP_VERSIONS = 2048;
const STEP_LEASES = 512;
const STEP_MESSAGES = 1024;

/** The rows that a {@linkcode KeyLoader} reads. */
interface LoadedRows extends Pick<Rows, "visitVersions" | "leases"> {
  readonly messages: Pick<MessageRows, "heads" | "queues">;
}

export class KeyLoader {
  readonly keys = new KeyIndex({ isLoading: true });
  readonly leases = new LeaseIndex();
  readonly renewals = newRenewalIndex();
  readonly messages = new MessageHeads();
  readonly #steps = this.#load();
  #rows!: LoadedRows;
  #position = 0;

  /** The position of the last row that has been loaded into the index. */
  get position(): number {
    return this.#position;
  }

  /**
   * Does the next step of the work, and returns false when the indexes are complete. The rows must
   * not change between two steps.
   */
  step(rows: LoadedRows): boolean {
    this.#rows = rows;
    return !this.#steps.next().done;
  }

  *#load(): Generator<void> {
    yield* this.#loadLeases();
    yield* this.#loadMessages();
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

  /** Loads the queues and the heads of their messages. Bodies and notes stay on the disk. */
  *#loadMessages(): Generator<void> {
    let count = 0;
    for (const { name, data } of this.#rows.messages.queues()) {
      this.messages.addQueue(name, data);
      if (++count % STEP_MESSAGES === 0) yield;
    }
    for (let last = 0;; yield) {
      const page = this.#rows.messages.heads(last, STEP_MESSAGES);
      for (const head of page) this.messages.add(head);
      if (page.length < STEP_MESSAGES) return;
      last = page.at(-1)!.number;
    }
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
