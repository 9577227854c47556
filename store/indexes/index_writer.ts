/**
 * Puts and deletes the keys of secondary indexes (`layout.ts`). Unlike `Keys` (`store/keys.ts`), it
 * makes no events for watchers: nobody can watch these keys, and they have neither leases nor
 * deadlines. Entries and doubts exist only in the key index. The other keys have rows, like the
 * keys of clients.
 *
 * Each change reports its own work with `spend`, so the loops call `meter(0)` only to ask whether
 * to pause.
 *
 * @module
 */

import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { workToWrite } from "../../base/resources/work.ts";
import type { Digest } from "../verification/digest.ts";
import { hasRow } from "../lsm/version.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import type { StepBudget } from "../budgets/step_budget.ts";
import type { Key, KeyVersion } from "../range.ts";

/** What {@linkcode IndexWriter} needs from the store. */
export interface IndexWriterNeeds {
  readonly mvcc: Pick<Mvcc, "newest" | "find" | "change" | "changeEntry">;
  readonly digest: Digest;
  readonly stepBudget: Pick<StepBudget, "spend" | "meter">;
}

export class IndexWriter {
  readonly #mvcc: IndexWriterNeeds["mvcc"];
  readonly #digest: Digest;
  readonly #stepBudget: IndexWriterNeeds["stepBudget"];

  constructor({ mvcc, digest, stepBudget }: IndexWriterNeeds) {
    this.#mvcc = mvcc;
    this.#digest = digest;
    this.#stepBudget = stepBudget;
  }

  // ---------------------------------------------------------------- entries

  /** The entry must not exist, which is not checked: see `Definitions.hasEntriesOf`. */
  addEntry(key: Key, revision: number): void {
    this.#changeEntry(key, { exists: true, revision });
  }

  /** Like {@linkcode addEntry}, for a batch. It sorts `keys`, so that neighbours share pages. */
  *addEntries(keys: Key[], revision: number): Steps<void> {
    for (const key of keys.sort()) {
      if (this.#stepBudget.meter(0)) yield;
      this.addEntry(key, revision);
    }
  }

  /** The entry must exist, which is not checked. */
  deleteEntry(key: Key, revision: number): void {
    this.#changeEntry(key, { exists: false, revision });
  }

  /** Deletes entries, and keys with rows such as flaws (`flaws.ts`), that the caller has found. */
  *deleteFound(found: readonly KeyVersion[], revision: number): Steps<void> {
    for (const newest of found) {
      if (this.#stepBudget.meter(0)) yield;
      if (hasRow(newest)) this.delete(newest.key, revision);
      else this.deleteEntry(newest.key, revision);
    }
  }

  // ---------------------------------------------------------------- keys with rows

  /** Creates a key without a value, unless it exists. */
  add(key: Key, revision: number): void {
    const newest = this.#mvcc.newest(key);
    if (newest !== undefined && newest.version > 0) return;
    this.#change("put", { key, newest, value: NO_BYTES, revision });
  }

  put(key: Key, value: Uint8Array, revision: number): void {
    const newest = this.#mvcc.newest(key);
    this.#change("put", { key, newest, value, revision });
    this.#digest.bytes(value);
  }

  /** Deletes a key, if it exists. */
  delete(key: Key, revision: number): void {
    const newest = this.#mvcc.find(key);
    if (newest === undefined) return;
    this.#change("delete", { key, newest, value: NO_BYTES, revision });
  }

  #changeEntry(key: Key, change: { exists: boolean; revision: number }): void {
    this.#mvcc.changeEntry(key, change);
    this.#digest.number(Number(change.exists));
    this.#digest.text(key);
    this.#stepBudget.spend(workToWrite(key.length));
  }

  #change(
    type: "put" | "delete",
    { key, newest, value, revision }: {
      key: Key;
      newest: KeyVersion | undefined;
      value: Uint8Array;
      revision: number;
    },
  ): void {
    const change = { type, key, newest, value, lease: 0n, revision };
    this.#digest.number(this.#mvcc.change(change).version);
    this.#digest.text(key);
    this.#stepBudget.spend(workToWrite(key.length + value.length));
  }
}
