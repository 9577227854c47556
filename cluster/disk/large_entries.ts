/**
 * Lets a node apply one large log entry at a time. A replica's SQLite file is committed only
 * between entries, so all changes of an entry stay in memory until its end. The largest entries of
 * many shards together would not fit.
 *
 * Nobody knows the size of an entry beforehand. So an entry gets in line once it has become large,
 * and stays paused until the files of the entries ahead of it are committed or closed.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { Commits } from "./commits.ts";

type File = Pick<Commits, "entryBytes" | "onTransactionEnd">;

export class LargeEntries {
  /** The files with a large entry, each with the function that continues the entry. */
  readonly #line = new Map<File, () => void>();
  readonly #largeBytes: number;

  constructor(largeBytes: number = LIMITS.largeEntryBytes) {
    this.#largeBytes = largeBytes;
  }

  /** Call whenever an entry pauses. If the entry must wait, `wake` is called at its turn. */
  notePause(file: File, wake: () => void): void {
    if (file.entryBytes < this.#largeBytes) return;
    this.#line.set(file, wake);
    file.onTransactionEnd = () => {
      const hadTurn = !this.mustWait(file);
      this.#line.delete(file);
      if (hadTurn) this.#line.values().next().value?.();
    };
  }

  /** True if a file has a large entry, and must be committed as soon as that entry has ended. */
  has(file: File): boolean {
    return this.#line.has(file);
  }

  /** True while the paused entry of a file must not go on. */
  mustWait(file: File): boolean {
    return this.has(file) && this.#line.keys().next().value !== file;
  }
}
