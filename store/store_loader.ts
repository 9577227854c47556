/**
 * Reads the parts of a store that stay in memory: the leases, the heads of messages
 * (`queues/head.ts`), and the memtables of the key index (`key_index/key_index.ts`). With a million
 * leases or messages, that takes seconds. So a node does it in steps before it creates the store,
 * and serves its other databases in between.
 *
 * @module
 */

import { LeaseIndex } from "./deadlines/leases.ts";
import { KeyIndex } from "./key_index/key_index.ts";
import { MessageHeads } from "./queues/message_heads.ts";
import type { MessageRows, Rows } from "./rows.ts";

/** How many rows one step loads. That takes about a millisecond. */
const STEP_LEASES = 512;
const STEP_MESSAGES = 1024;

/** The rows that a {@linkcode StoreLoader} reads. */
interface LoadedRows extends Pick<Rows, "pages" | "leases"> {
  readonly messages: Pick<MessageRows, "heads" | "queues">;
}

export class StoreLoader {
  readonly leases = new LeaseIndex();
  readonly messages = new MessageHeads();
  readonly #steps = this.#load();
  #rows!: LoadedRows;
  #keys!: KeyIndex;

  /** Only valid after the last step. */
  get keys(): KeyIndex {
    return this.#keys;
  }

  /**
   * Does the next step of the work, and returns false when everything is loaded. The rows must
   * not change between two steps.
   */
  step(rows: LoadedRows): boolean {
    this.#rows = rows;
    return !this.#steps.next().done;
  }

  *#load(): Generator<void> {
    yield* this.#loadLeases();
    yield* this.#loadMessages();
    this.#keys = yield* KeyIndex.open(this.#rows.pages);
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
      for (const row of page) this.leases.insert(row);
      if (page.length < STEP_LEASES) return;
      last = page.at(-1)!.lease;
    }
  }
}
