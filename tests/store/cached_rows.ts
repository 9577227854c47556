/**
 * Runs the models and the simulator with a cache of values, which `FakeRows` lacks.
 *
 * @module
 */

import { SqliteRows } from "../../cluster/disk/sqlite.ts";
import type { IndexMemory } from "../../store/lsm/memory.ts";
import { tinyMemory } from "./fake_page_rows.ts";

/** Calls `onHit` whenever the cache has a value for a file that is opened from now on. */
export function observeHits({ values }: IndexMemory, onHit: () => void): void {
  const forFile = values.forFile.bind(values);
  values.forFile = () => {
    const file = forFile();
    const get = (position: number) => {
      const value = file.get(position);
      if (value !== undefined) onHit();
      return value;
    };
    return { ...file, get };
  };
}

/** SQLite files in memory that share one tiny cache, as the replicas of a node do. */
export class CachedFiles implements Disposable {
  /** How often the cache had a value. */
  hits = 0;
  readonly #memory: IndexMemory;
  readonly #open: SqliteRows[] = [];

  constructor(bytesMax?: number) {
    this.#memory = tinyMemory(bytesMax);
    observeHits(this.#memory, () => this.hits++);
  }

  /** The file flushes before each read, because the cache never gets a buffered version. */
  open(): SqliteRows {
    const indexMemory = this.#memory;
    const rows = new SqliteRows({ path: ":memory:", indexMemory });
    const readValues = rows.readValues.bind(rows);
    rows.readValues = (positions) => {
      rows.endBlocks();
      return readValues(positions);
    };
    this.#open.push(rows);
    return rows;
  }

  [Symbol.dispose](): void {
    for (const rows of this.#open.splice(0)) rows.abandon();
  }
}
