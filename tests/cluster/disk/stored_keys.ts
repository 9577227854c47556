/**
 * A store in a SQLite file whose key index has pages of the real size, but merges soon.
 *
 * @module
 */

import { MIB } from "../../../base/limits.ts";
import { ReplicaStorage } from "../../../cluster/disk/replica_storage.ts";
import type { SqliteRowsOptions } from "../../../cluster/disk/connection.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import { EMPTY_STATE, type Store } from "../../../store.ts";
import { IndexMemory } from "../../../store/lsm/memory.ts";
import { Random } from "../../sim/random.ts";
import { TEST_LIMITS } from "../../store/fake_rows.ts";
import { applyEntry, put } from "../../store/requests.ts";
import { journalInMemory } from "./segments_in_memory.ts";
import { loadStore } from "../../harness/store.ts";

export class StoredKeys implements Disposable {
  readonly journal = journalInMemory();
  readonly disk: ReplicaStorage;
  readonly store: Store;
  readonly #random = new Random(1);

  constructor(options: Partial<SqliteRowsOptions> = {}) {
    this.disk = new ReplicaStorage({
      path: ":memory:",
      bootstrap: simpleConfiguration(["a"]),
      journal: this.journal,
      indexMemory: new IndexMemory(MIB),
      ...options,
    });
    this.store = loadStore(this.disk.rows, EMPTY_STATE, TEST_LIMITS);
  }

  /** Commits new keys that begin with random hexadecimal digits, and so don't compress. */
  add(count: number, { keyBytes = 1000, ttlMs = 0 } = {}): void {
    for (let at = 0; at < count; at++) {
      const request = put(this.#random.hex(8).padEnd(keyBytes, "k"));
      applyEntry(this.store, [ttlMs > 0 ? { ...request, ttlMs } : request], 1);
    }
    this.disk.commitBlocking();
  }

  [Symbol.dispose](): void {
    this.disk.abandon();
  }
}
