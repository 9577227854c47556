/**
 * Estimates how much of a SQLite file a row takes. A quota counts the used pages of the file, less
 * the tables that aren't data. If it subtracted only the lengths of their rows, it would still
 * count the unused ends of their pages, which can be as large as the rows.
 *
 * @module
 */

import { PAGE_BYTES } from "./schema.ts";

/** About how many bytes SQLite needs for a row besides its values. */
const ROW_BYTES = 16;

/** The space of a row among rows of a similar size. Only a row larger than a page is divided. */
export function rowSpaceOf(valueBytes: number): number {
  const bytes = valueBytes + ROW_BYTES;
  const rowsPerPage = Math.floor(PAGE_BYTES / bytes);
  return rowsPerPage === 0 ? bytes : Math.floor(PAGE_BYTES / rowsPerPage);
}
