/**
 * Builds the index of keys from the rows, without their values. A million keys take seconds, so a node
 * that receives a snapshot does this in steps, and serves its other databases in between.
 *
 * @module
 */

import { KeyIndex } from "./key_index.ts";
import type { VersionRows } from "./rows.ts";

/** Takes about a millisecond. */
const STEP_ROWS = 512;

export class KeyLoader {
  readonly keys = new KeyIndex();
  #position = 0;

  /** The position of the last row in the index. */
  get position(): number {
    return this.#position;
  }

  /** Adds the next rows; false after the last ones. All steps must get rows with the same content. */
  step(rows: Pick<VersionRows, "scanVersions">): boolean {
    const page = rows.scanVersions(this.#position + 1, STEP_ROWS);
    for (const row of page) this.keys.append(row, this.keys.get(row.key));
    this.#position = page.at(-1)?.position ?? this.#position;
    return page.length === STEP_ROWS;
  }
}
