/**
 * Keeps the pages of a key index in memory, for tests. Like SQLite, it refuses a second page with
 * the same id. It also refuses the removal of a page that doesn't exist.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import { StepTimer } from "../../base/resources/step_timer.ts";
import { IndexMemory, MemoryShare } from "../../store/lsm/memory.ts";
import type { PageRows } from "../../store/lsm/page_file.ts";

/**
 * A budget with which a few dozen writes cause merges, overflow pages, high trees and cache misses.
 */
export function tinyMemory(bytesMax = 6000): IndexMemory {
  return new IndexMemory(bytesMax, {
    leafBytes: 64,
    fanout: 3,
    inlineVersionsMax: 2,
    skippedKeysMax: 2,
  });
}

export class FakePageRows implements PageRows {
  readonly share: MemoryShare;
  timer: StepTimer = new StepTimer();
  readonly pages = new Map<number, Uint8Array>();
  pagesRead = 0;
  bytesWritten = 0;
  #manifest: string | undefined;
  #deferred: (() => unknown) | null = null;

  constructor(memory: IndexMemory = tinyMemory()) {
    this.share = new MemoryShare(memory);
  }

  read(id: number): Uint8Array {
    const data = this.pages.get(id);
    assert(data !== undefined, () => `No page ${id}`);
    this.pagesRead++;
    return data;
  }

  write(id: number, data: Uint8Array): void {
    assert(!this.pages.has(id), () => `Page ${id} exists`);
    this.pages.set(id, data.slice());
    this.bytesWritten += data.length;
  }

  remove(ids: readonly number[]): void {
    for (const id of ids) assert(this.pages.delete(id), () => `No page ${id}`);
  }

  manifest(): unknown {
    if (this.#deferred !== null) {
      this.#manifest = JSON.stringify(this.#deferred());
    }
    this.#deferred = null;
    return this.#manifest && JSON.parse(this.#manifest);
  }

  defer(save: () => unknown): void {
    this.#deferred = save;
  }

  clear(): void {
    this.pages.clear();
    this.share.release();
    this.defer(() => undefined);
  }
}
