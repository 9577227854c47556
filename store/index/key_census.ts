/**
 * Counts the keys of an index as users think of them. A message of a queue takes up to three
 * bookkeeping keys (`store/queues/keys.ts`), and locks and secondary indexes take some, too.
 * Without this count, a status would have to show them as keys, or visit every queue.
 *
 * @module
 */

import {
  BOOKKEEPING,
  bookkeepingKey,
} from "../../proto/formats/bookkeeping.ts";
import type { IndexCounts } from "../../proto/generated/kvstore.ts";
import type { KeyView } from "./key_arena.ts";

/** What a database or a shard holds. */
export interface Contents {
  /** The keys of programs, without bookkeeping keys. */
  readonly keys: number;
  /** The messages of all queues, in any state. */
  readonly messages: number;
  /** The secondary indexes, which the store adds to the census. Undefined if there are none. */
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

const QUEUE_KEYS = bookkeepingKey("queue", "");
/** In the keys of a queue, these bytes end the queue's name. */
const NAME_END = "/\0";
/** Each message has exactly one key with this letter after the name of its queue. */
const MESSAGE = "m";

export class KeyCensus implements Contents {
  keys = 0;
  messages = 0;

  /** Call with 1 when a key begins to exist, and with -1 when it is deleted. */
  count(key: KeyView, change: number): void {
    if (!hasAt(key, BOOKKEEPING, 0)) this.keys += change;
    else if (isMessage(key)) this.messages += change;
  }
}

function isMessage(key: KeyView): boolean {
  if (!hasAt(key, QUEUE_KEYS, 0)) return false;
  const length = key.long?.length ?? key.headBytes;
  for (let at = QUEUE_KEYS.length; at < length; at++) {
    if (hasAt(key, NAME_END, at)) {
      return hasAt(key, MESSAGE, at + NAME_END.length);
    }
  }
  return false;
}

/** Like `startsWith` at an offset. It makes no string of the key, because every write calls it. */
function hasAt(key: KeyView, text: string, offset: number): boolean {
  if (key.long !== null) return key.long.startsWith(text, offset);
  if (offset + text.length > key.headBytes) return false;
  for (let at = 0; at < text.length; at++) {
    if (key.bytes[key.start + offset + at] !== text.charCodeAt(at)) {
      return false;
    }
  }
  return true;
}
