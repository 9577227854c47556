/**
 * Joins the items that several layers have for one key, and drops the versions that nobody can read
 * any more. Chunks that lose no version are taken over without being read.
 *
 * @module
 */

import type { Key } from "../range.ts";
import type { Chunk, Item } from "./layer.ts";
import type { PageBatch } from "./page_file.ts";
import { type NewItem, readChunk, writeChunk } from "./stored_item.ts";
import { type Horizon, isForgottenDelete, type Version } from "./version.ts";

/** A chunk has up to this many times the versions that an item keeps inline. */
const CHUNK_FACTOR = 8;

export class MergedItem implements NewItem {
  readonly existed: boolean;
  /** Empty if nothing is left of the key. */
  readonly versions: Version[] = [];
  readonly chunks: Chunk[] = [];
  /** The numbers of versions in the joined items, and in the result. */
  inputCount = 0;
  keptCount = 0;
  readonly #batch: PageBatch;
  readonly #horizon: Horizon;
  /** Kept versions that will form the next chunk. */
  readonly #pending: Version[] = [];
  /** True once the version that was current at the horizon has come. All later ones are dropped. */
  #isComplete = false;

  /** `items` begins with the newest layer. `batch` gets the chunks that are written and freed. */
  constructor(items: readonly Item[], batch: PageBatch, horizon: Horizon) {
    this.existed = items[items.length - 1]!.existed;
    this.#batch = batch;
    this.#horizon = horizon;
    for (const item of items) {
      const { versions, chunks } = item.list();
      this.inputCount += versions.length;
      for (const version of versions) this.#addVersion(version);
      for (const chunk of chunks) this.#addChunk(chunk, item.key);
    }
    this.#endChunk();
  }

  #addVersion(version: Version): void {
    if (this.#isComplete) return;
    this.#isComplete = version.modRevision <= this.#horizon.revision;
    // While an older layer has a put, the delete must stay, or the key would come back.
    if (!this.existed && isForgottenDelete(version, this.#horizon)) return;
    this.keptCount++;
    const { inlineVersionsMax } = this.#batch.file.sizes;
    if (this.versions.length < inlineVersionsMax && this.chunks.length === 0) {
      this.versions.push(version);
    } else if (
      this.#pending.push(version) === CHUNK_FACTOR * inlineVersionsMax
    ) {
      this.#endChunk();
    }
  }

  #addChunk(chunk: Chunk, key: Key): void {
    this.inputCount += chunk.count;
    if (chunk.oldestRevision > this.#horizon.revision) {
      this.#endChunk();
      this.chunks.push(chunk);
      this.keptCount += chunk.count;
      return;
    }
    this.#batch.remove(chunk.page);
    if (this.#isComplete) return;
    for (const version of readChunk(this.#batch.file, chunk, key)) {
      this.#addVersion(version);
    }
  }

  #endChunk(): void {
    if (this.#pending.length === 0) return;
    this.chunks.push(writeChunk(this.#batch, this.#pending.splice(0)));
  }
}
