/**
 * Table `state` of a replica's SQLite file: small values that are committed together with the rows.
 *
 * @module
 */

import { crc32 } from "node:zlib";
import { corruptError } from "./errors.ts";
import type { Statements } from "./schema.ts";

/**
 * The names of the small values that are saved as JSON together with the rows:
 *
 * - `hard`: Raft's term, vote and commit index
 * - `store`: the counters of the store, such as its revision and applied index
 * - `configuration`: the members of the group
 * - `start`: where the log begins, and which records of the journal are still needed
 * - `index`: the manifest of the key index
 */
export type SavedName = typeof SAVED_NAMES[number];
export const SAVED_NAMES = [
  "hard",
  "store",
  "configuration",
  "start",
  "index",
] as const;

/** Writes values in the open transaction. */
export function writeSaved(
  sql: Statements,
  values: ReadonlyMap<SavedName, unknown>,
): void {
  for (const [name, value] of values) {
    const data = JSON.stringify(value);
    sql.statePut.run(name, data, crc32(data));
  }
}

/**
 * Reads a value; undefined if there is none. `path` is the file, for error messages.
 *
 * @throws {DkvError} DATA_CORRUPT
 */
export function readSaved<T>(
  sql: Statements,
  { name, path }: { name: SavedName; path: string },
): T | undefined {
  const rows = sql.stateAll.all();
  // No checksum covers the names of the rows. So if the row is missing, and another row has an
  // unknown name, that is damage. Otherwise, a replica could forget its vote and vote twice.
  const row = rows.find(([rowName]) => rowName === name) ??
    rows.find(([rowName]) => !SAVED_NAMES.some((known) => known === rowName));
  if (row === undefined) return undefined;
  const [found, data, crc] = row;
  if (found !== name || typeof data !== "string" || crc32(data) !== crc) {
    throw corruptError(path, `state row "${name}" fails its checksum`);
  }
  return JSON.parse(data) as T;
}
