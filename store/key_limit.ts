/**
 * The limit on the length of the keys that clients store. The key index holds whole keys in its
 * pages and caches, so a few keys of megabytes would take a node beyond its memory.
 *
 * dkv 0.3.0 had no such limit, so its data may have longer keys. That is why the limit applies
 * neither to keys that a request only reads or deletes, nor to keys that a revert or an undo brings
 * back.
 *
 * A node checks a write before the log, and the store checks it again. A node that is behind may
 * still pass on a long key after an upgrade. Without the store's check, that write could succeed
 * after another node has told the client that the write was refused.
 *
 * @module
 */

import { LIMITS } from "../base/limits.ts";
import type { Request } from "./command.ts";
import type { Key } from "./range.ts";
import { type ErrorResult, errorResult } from "./result.ts";
import { takesLongKeys, type Versioned } from "./rules_of_13.ts";
import { type Access, findIn, type Footprint } from "./users/footprint.ts";
import { printableKey } from "./validate.ts";

/** Returns KEY_TOO_LARGE if any branch of a request stores a key above the limit, or null. */
export function refusalOfLongKey(
  request: Request,
  { footprint, store }: {
    footprint: Footprint;
    store: Versioned;
  },
): ErrorResult | null {
  // The keys of these requests come from the history, not from the client.
  if (request.type === "revert" || request.type === "undo") return null;
  // The log entries of dkv 0.3.0 are replayed without the limit. Otherwise, the replay would lose
  // acknowledged writes.
  const key = takesLongKeys(store) ? null : findIn(footprint, longKeyOf);
  if (key === null) return null;
  return errorResult(
    "KEY_TOO_LARGE",
    `The key ${printableKey(key)} is too large: ${key.length} bytes, ` +
      `at most ${LIMITS.keyBytesMax} (keyBytesMax)`,
  );
}

function longKeyOf(access: Access): Key | null {
  if (access.type === "store") return isLong(access.key) ? access.key : null;
  if (access.type !== "useDenoKv") return null;
  // A message of Deno KV stores its value under these keys if it can't be delivered.
  return access.keysIfUndelivered?.find(isLong) ?? null;
}

function isLong(key: Key): boolean {
  return key.length > LIMITS.keyBytesMax;
}
