/**
 * Counts the keys of an index as users think of them: without the bookkeeping keys of queues, locks
 * and secondary indexes, which a status would otherwise show as data.
 *
 * @module
 */

import { BOOKKEEPING } from "../../proto/formats/bookkeeping.ts";
import type { IndexCounts } from "../../proto/generated/kvstore.ts";
import type { KeyView } from "./key_arena.ts";

/** What a database or a shard holds. */
export interface Contents {
  /** The keys of programs, without bookkeeping keys. */
  readonly keys: number;
  /** The messages of all queues that haven't completed, dead letters included. */
  readonly messages: number;
  /** The secondary indexes. Undefined if there are none. */
  readonly indexes?: IndexCounts | undefined;
}

/** What two shards hold together. */
export function addContents(a: Contents, b: Contents): Contents {
  const sum = (count: keyof IndexCounts) =>
    (a.indexes?.[count] ?? 0) + (b.indexes?.[count] ?? 0);
  return {
    keys: a.keys + b.keys,
    messages: a.messages + b.messages,
    indexes: (a.indexes ?? b.indexes) && {
      ready: sum("ready"),
      building: sum("building"),
      failed: sum("failed"),
      entries: sum("entries"),
    },
  };
}

export class KeyCensus {
  /** The number of existing keys that aren't bookkeeping keys. */
  keys = 0;

  /** Call with 1 when a key begins to exist, and with -1 when it is deleted. */
  count(key: KeyView, change: number): void {
    if (!startsWith(key, BOOKKEEPING)) this.keys += change;
  }
}

/** Like the method of strings. It makes no string of the key, because every write calls it. */
function startsWith(key: KeyView, prefix: string): boolean {
  if (key.long !== null) return key.long.startsWith(prefix);
  if (prefix.length > key.headBytes) return false;
  for (let at = 0; at < prefix.length; at++) {
    if (key.bytes[key.start + at] !== prefix.charCodeAt(at)) return false;
  }
  return true;
}
