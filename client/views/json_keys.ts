/**
 * Tells the records of a JSON view from the other keys below its prefix. The key of a record is
 * text, and UTF-8 never has the byte 0xff. Earlier releases of the client kept the entries of
 * indexes in keys with that byte, and a restored backup still has them until `migrate` removes
 * them.
 *
 * @module
 */

import type { Range } from "../../proto/generated/kvstore_client.ts";
import { checkTarget, toRange } from "../keys.ts";
import { listedKeys, type ScanOptions } from "../list.ts";
import type { Entry } from "../result.ts";

/** The byte that marks the key of an old index entry. @internal */
export const OLD_INDEX_BYTE = 0xff;

/**
 * Replaces the `prefix` or `range` in the options by a range that ends before the view's old index
 * entries, which sort after all its records.
 *
 * @internal
 */
export function ofRecords<Options extends ScanOptions>(
  options: Options,
): Omit<Options, "prefix" | "range"> & { range: Range } {
  checkTarget(options, { optional: true });
  const { prefix: _, range: __, ...others } = options;
  const { start, end } = toRange(listedKeys(options));
  const isOpen = end.length === 0 || end[0] === OLD_INDEX_BYTE;
  const range = { start, end: isOpen ? Uint8Array.of(OLD_INDEX_BYTE) : end };
  return { ...others, range };
}

/**
 * True for a record; false for an old index entry, also of a view with a longer prefix.
 *
 * @internal
 */
export function isRecord({ keyBytes }: Pick<Entry, "keyBytes">): boolean {
  return !keyBytes.includes(OLD_INDEX_BYTE);
}
