/**
 * Finds the damaged files that a node has set aside, by renaming them to `*.damaged`
 * (`DataDirectory.setAside`). Such a file takes as much space as its replica until an operator
 * deletes it, so the status and the metrics report the file for that long.
 *
 * @module
 */

import { fileBytes } from "./free_space.ts";

const FILE_REGEXP = /\.db\.damaged(-wal)?$/;
/** Each new client asks for the status, and a directory may have thousands of files. */
const LIST_VALID_MS = 1000;

export class SetAsideFiles {
  readonly #directory: string;
  #bytes = 0;
  #listedMs = -Infinity;

  constructor(directory: string) {
    this.#directory = directory;
  }

  /** The size of all these files, as of at most a second ago. */
  get bytes(): number {
    if (performance.now() - this.#listedMs < LIST_VALID_MS) return this.#bytes;
    this.#listedMs = performance.now();
    try {
      this.#bytes = [...Deno.readDirSync(this.#directory)]
        .filter(({ name }) => FILE_REGEXP.test(name))
        .map(({ name }) => fileBytes(`${this.#directory}/${name}`))
        .reduce((sum, bytes) => sum + bytes, 0);
    } catch {
      // A node without a free file descriptor must still report its status, with the last size.
    }
    return this.#bytes;
  }
}
