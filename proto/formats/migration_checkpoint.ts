/**
 * The checkpoint of a named migration, as the client writes it and the store reads it:
 *
 * ```text
 *   key     MIGRATIONS, the prefix of the records, a zero byte, the name as JSON
 *   value   {"cursor": the last finished key in Base64URL; absent at the start, null at the end}
 * ```
 *
 * The prefix of a migration of all tenants is a declaration (`tenant.ts`), and its cursor is a
 * whole key. Any other cursor leaves out the prefix. All keys here are latin1.
 *
 * @module
 */

import { type Key, toLatin1 } from "../../base/latin1.ts";
import { pathOf } from "./bookkeeping.ts";
import { isDeclaration } from "./tenant.ts";

/** The prefix of the records that a checkpoint covers. JSON has no zero byte. */
export function prefixOfCheckpoint(checkpointKey: Key): Key {
  const path = pathOf(checkpointKey);
  return path.slice(0, path.lastIndexOf("\0"));
}

/** The name of a checkpoint's migration, in quotes. */
export function quotedNameOf(checkpointKey: Key): Key {
  return checkpointKey.slice(checkpointKey.lastIndexOf("\0") + 1);
}

/**
 * True if the migration with this checkpoint has finished a record that it covers. Any program can
 * write a checkpoint, so an unreadable value counts as the start, not as an error.
 */
export function hasPassed(
  checkpoint: { readonly key: Key; readonly value: Uint8Array },
  recordKey: Key,
): boolean {
  try {
    const cursor = cursorOf(checkpoint.value);
    if (typeof cursor !== "string") return cursor === null;
    return recordKey <= lastKeyOf(checkpoint.key, cursor);
  } catch {
    return false;
  }
}

/** The cursor in the value of a checkpoint. Throws if the value is unreadable. */
export function cursorOf(value: Uint8Array): string | null | undefined {
  return JSON.parse(toLatin1(value)).cursor;
}

/** The whole key that the cursor of a checkpoint names. Throws if the cursor is unreadable. */
export function lastKeyOf(checkpointKey: Key, cursor: string): Key {
  const prefix = prefixOfCheckpoint(checkpointKey);
  const last = atob(cursor.replaceAll("-", "+").replaceAll("_", "/"));
  return isDeclaration(prefix) ? last : prefix + last;
}
