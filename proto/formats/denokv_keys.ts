/**
 * How the keys of Deno KV databases map to keys of the store. `NAME` is the name of a database.
 *
 * ```text
 *   denokv/NAME/KEY      entry; KEY as Deno encodes it
 *   denokv.commits/NAME  written by atomic writes that change nothing else
 * ```
 *
 * Names don't contain a slash, so the keys of a database never begin with the prefix of another
 * one.
 *
 * @module
 */

import type { Key } from "../../base/encoding/latin1.ts";

const ENTRIES = "denokv/";
const COMMITS = "denokv.commits/";

export function entryKey(database: string, key: Key): Key {
  return `${ENTRIES}${database}/${key}`;
}

/** The keys of all entries of a database. */
export function entryRange(database: string): { start: Key; end: Key } {
  // "0" is the character after "/", so the end is the first key after all keys with the prefix.
  return { start: entryKey(database, ""), end: `${ENTRIES}${database}0` };
}

/** The database and the Deno KV key of an entry; null if `key` isn't the key of an entry. */
export function parseEntryKey(key: Key): { database: string; key: Key } | null {
  if (!key.startsWith(ENTRIES)) return null;
  const slash = key.indexOf("/", ENTRIES.length);
  if (slash < 0) return null;
  return {
    database: key.slice(ENTRIES.length, slash),
    key: key.slice(slash + 1),
  };
}

/** The length of the prefix that {@linkcode entryKey} adds. */
export function entryPrefixLength(database: string): number {
  return ENTRIES.length + database.length + 1;
}

/**
 * The key that an atomic write puts if it neither changes an entry nor enqueues. Deno KV gives
 * every successful write a new versionstamp, and the store only makes a new revision if some key
 * changes.
 */
export function commitKey(database: string): Key {
  return COMMITS + database;
}

/**
 * Exchanges two names in the keys of Deno KV: a key of database `a` becomes the same key of `b`,
 * and the other way round. Other keys stay unchanged. Renaming in only one direction could make two
 * different keys equal.
 */
export function swapDatabases(
  key: Key,
  [a, b]: readonly [string, string],
): Key {
  const kind = [ENTRIES, COMMITS].find((prefix) => key.startsWith(prefix));
  if (kind === undefined) return key;
  const [name = ""] = key.slice(kind.length).split("/", 1);
  if (name !== a && name !== b) return key;
  return kind + (name === a ? b : a) + key.slice(kind.length + name.length);
}
