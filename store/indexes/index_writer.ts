/**
 * Puts and deletes the keys of secondary indexes (`layout.ts`). Unlike `Keys`, it makes no events:
 * nobody can watch these keys, and they have neither leases nor deadlines.
 *
 * @module
 */

import { NO_BYTES } from "../../base/protobuf.ts";
import { workToWrite } from "../../base/work.ts";
import type { Digest } from "../digest.ts";
import type { KeyRecord } from "../key_index/key_index.ts";
import type { Mvcc } from "../mvcc.ts";
import type { Pace } from "../pace.ts";
import type { Key } from "../range.ts";
import type { StoreState } from "../rows.ts";

/** What {@linkcode IndexWriter} needs from the store. */
export interface IndexWriterNeeds {
  readonly mvcc: Pick<Mvcc, "record" | "find" | "change">;
  readonly digest: Digest;
  readonly pace: Pick<Pace, "spend">;
  readonly state: Pick<StoreState, "restore">;
}

export class IndexWriter {
  readonly #mvcc: IndexWriterNeeds["mvcc"];
  readonly #digest: Digest;
  readonly #pace: IndexWriterNeeds["pace"];
  readonly #state: IndexWriterNeeds["state"];

  constructor({ mvcc, digest, pace, state }: IndexWriterNeeds) {
    this.#mvcc = mvcc;
    this.#digest = digest;
    this.#pace = pace;
    this.#state = state;
  }

  /** Creates a key without a value, unless it exists. */
  add(key: Key, revision: number): void {
    const record = this.#mvcc.record(key);
    if (record !== undefined && record.version > 0) return;
    this.#change("put", { key, record, value: NO_BYTES, revision });
  }

  /**
   * Like {@linkcode add}, for the entry of a new record. No entry outlives its record, so that
   * needs no search, which may read the disk. But a restore doesn't check the entries of its
   * backup, and if a key were created twice, the counts of the replicas would differ.
   */
  addNew(key: Key, revision: number): void {
    if (this.#state.restore !== undefined) return this.add(key, revision);
    this.#change("put", { key, record: undefined, value: NO_BYTES, revision });
  }

  put(key: Key, value: Uint8Array, revision: number): void {
    const record = this.#mvcc.record(key);
    this.#change("put", { key, record, value, revision });
    this.#digest.bytes(value);
  }

  /** Deletes a key, if it exists. */
  delete(key: Key, revision: number): void {
    const record = this.#mvcc.find(key);
    if (record === undefined) return;
    this.#change("delete", { key, record, value: NO_BYTES, revision });
  }

  #change(
    type: "put" | "delete",
    { key, record, value, revision }: {
      key: Key;
      record: KeyRecord | undefined;
      value: Uint8Array;
      revision: number;
    },
  ): void {
    const change = { type, key, record, value, lease: 0n, revision };
    this.#digest.number(this.#mvcc.change(change).version);
    this.#digest.text(key);
    this.#pace.spend(workToWrite(key.length + value.length));
  }
}
