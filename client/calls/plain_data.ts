/**
 * Copies data that consists of plain objects, arrays, sets, bytes, dates and primitive values.
 * `structuredClone` would copy the whole `ArrayBuffer` behind each small view, and jsdom lacks it.
 *
 * The client copies the arguments that it uses after a wait, because the program may have reused
 * its objects and buffers by then.
 *
 * @module
 */

import { isBuiltIn, isBytes, isDate } from "../../base/realms.ts";
import { describeFilterPart } from "./filter_parts.ts";
import { isTemporal } from "./time.ts";

export function copyPlainData<Data>(data: Data): Data;
export function copyPlainData(data: unknown): unknown {
  if (isBytes(data)) return new Uint8Array(data);
  if (Array.isArray(data)) return data.map(copyPlainData);
  if (typeof data !== "object" || data === null) return data;
  if (isDate(data)) return new Date(data.getTime());
  // These can't change, and an error must still be able to name them.
  if (isTemporal(data) || describeFilterPart(data)) return data;
  if (isBuiltIn(data, "Set")) {
    return new Set(copyPlainData([...data as Set<unknown>]));
  }
  return Object.fromEntries(copyPlainData(Object.entries(data)));
}

/** Adds up the lengths of all texts and byte arrays in the data, to estimate its memory. */
export function bytesIn(data: unknown): number {
  if (isBytes(data) || typeof data === "string") return data.length;
  if (typeof data !== "object" || data === null) return 0;
  return Object.values(data).reduce((sum, part) => sum + bytesIn(part), 0);
}
