/**
 * Passes the items of a run (`run.ts`) for a merge. It reads each leaf once, and so doesn't let the
 * leaves push useful pages out of the cache.
 *
 * @module
 */

import type { Key } from "../range.ts";
import type { Child } from "./branch.ts";
import type { ByteWriter } from "./buffers.ts";
import { EncodedKey } from "./encoded_key.ts";
import { isEffective, type Item, type MergeCursor } from "./layer.ts";
import type { PageFile } from "./page_file.ts";
import { SortedPage } from "./sorted_page.ts";
import { HAS_HISTORY, StoredItem } from "./stored_item.ts";

export class RunCursor implements MergeCursor {
  readonly key = new EncodedKey();
  flags = 0;
  isUnchangedByMerges = false;
  readonly #file: PageFile;
  readonly #leaves: Iterator<Child>;
  readonly #start: Key;
  #leaf: SortedPage | null = null;
  #at = 0;

  /** `leaves` begins with the leaf in which the key `start` would be. */
  constructor(
    file: PageFile,
    { leaves, start }: { leaves: Iterator<Child>; start: Key },
  ) {
    this.#file = file;
    this.#leaves = leaves;
    this.#start = start;
  }

  next(): boolean {
    let leaf = this.#leaf;
    this.#at++;
    while (leaf === null || this.#at >= leaf.count) {
      const { done, value } = this.#leaves.next();
      if (done) return false;
      leaf = this.#leaf = new SortedPage(this.#file.read(value.page, "once"));
      leaf.readPrefix(this.key);
      this.#at = leaf.countBefore(this.#start);
    }
    leaf.readSuffix(this.#at, this.key);
    const flags = leaf.data.getUint8(leaf.valueStart(this.#at));
    this.flags = flags & ~HAS_HISTORY;
    this.isUnchangedByMerges = isEffective(flags) && !(flags & HAS_HISTORY);
    return true;
  }

  copyTo(writer: ByteWriter): void {
    const leaf = this.#leaf!, at = this.#at;
    writer.copy(leaf.data, leaf.valueStart(at), leaf.valueStart(at + 1));
  }

  item(): Item {
    return new StoredItem(this.#file, "", this.#leaf!.valueAt(this.#at));
  }
}
