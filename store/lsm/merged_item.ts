/**
 * Joins the items that several layers have for one key, for a merge (`merge.ts`). The versions
 * behind the horizon are dropped. Overflow pages that lose no version are taken over without being
 * read.
 *
 * @module
 */

import type { Key, KeyVersion } from "../range.ts";
import type { Item, OverflowPage } from "./layer.ts";
import type { PageBatch } from "./page_file.ts";
import { type NewItem, readOverflow, writeOverflow } from "./stored_item.ts";
import { type Horizon, isObsoleteTombstone } from "./version.ts";

/** An overflow page has up to this many times the versions that an item keeps inline. */
const OVERFLOW_FACTOR = 8;

export class MergedItem implements NewItem {
  /** True if the key exists according to the layers that are older than all merged layers. */
  readonly existed: boolean;
  /** Empty if nothing is left of the key. */
  readonly versions: KeyVersion[] = [];
  readonly overflows: OverflowPage[] = [];
  /** The numbers of versions in the joined items, and in the result. */
  inputCount = 0;
  keptCount = 0;
  readonly #batch: PageBatch;
  readonly #horizon: Horizon;
  /** Kept versions that will form the next overflow page. */
  readonly #pending: KeyVersion[] = [];
  /**
   * True once the version that was current at the horizon has come. Versions come with the newest
   * first, so all that follow are older, and are dropped.
   */
  #isComplete = false;

  /**
   * `items` begins with the newest layer. `batch` gets the overflow pages that are written and
   * freed.
   */
  constructor(items: readonly Item[], batch: PageBatch, horizon: Horizon) {
    this.existed = items[items.length - 1]!.existed;
    this.#batch = batch;
    this.#horizon = horizon;
    for (const item of items) {
      const { versions, overflows } = item.list();
      this.inputCount += versions.length;
      for (const version of versions) this.#addVersion(version);
      for (const overflow of overflows) this.#addOverflow(overflow, item.key);
    }
    this.#endOverflow();
  }

  #addVersion(version: KeyVersion): void {
    if (this.#isComplete) return;
    this.#isComplete = version.modRevision <= this.#horizon.revision;
    // While an older layer has a put, the tombstone must stay, or the key would come back.
    if (!this.existed && isObsoleteTombstone(version, this.#horizon)) return;
    this.keptCount++;
    const { inlineVersionsMax } = this.#batch.file.sizes;
    if (
      this.versions.length < inlineVersionsMax && this.overflows.length === 0
    ) {
      this.versions.push(version);
    } else if (
      this.#pending.push(version) === OVERFLOW_FACTOR * inlineVersionsMax
    ) {
      this.#endOverflow();
    }
  }

  #addOverflow(overflow: OverflowPage, key: Key): void {
    this.inputCount += overflow.count;
    if (overflow.oldestRevision > this.#horizon.revision) {
      this.#endOverflow();
      this.overflows.push(overflow);
      this.keptCount += overflow.count;
      return;
    }
    this.#batch.remove(overflow.page);
    if (this.#isComplete) return;
    for (const version of readOverflow(this.#batch.file, overflow, key)) {
      this.#addVersion(version);
    }
  }

  #endOverflow(): void {
    if (this.#pending.length === 0) return;
    this.overflows.push(writeOverflow(this.#batch, this.#pending.splice(0)));
  }
}
