/**
 * Finds where the last change of some keys begins, for the console's page History. A large delete
 * is many writes, its _batches_, and a page that took only the last of them would offer to bring
 * back a small part of the keys.
 *
 * The history doesn't record which writes belong together. So if the last write is a delete, the
 * change is taken to include each batch of deletes of these keys that came shortly before it, and
 * so on backwards.
 *
 * A write counts as a batch if it deletes ten or more of the keys, or enough bytes. "Shortly" is
 * about as long as a delete waits for the cluster. The price: two large deletes within that time
 * count as one, as the page then shows.
 *
 * @module
 */

import type { CallOptions } from "../client/calls/arguments.ts";
import type { Target } from "../client/calls/keys.ts";
import type { History, Moment, WriteTime } from "../client/history.ts";

/** How long one batch of a delete or a revert waits for the cluster, as in `dkv del`. */
export const BATCH_TIMEOUT_MS = 120_000;
/** The longest pause between two batches of one delete, which may include an outage. */
const PAUSE_MS_MAX = BATCH_TIMEOUT_MS + 10_000;
/** Every batch but the last deletes at least this many keys, or this many bytes. */
const BATCH_MIN = { keys: 10, bytes: 1024 * 1024 };
/**
 * The same for keys under an index of words, which is for text search. A batch also ends at 1000
 * entries of indexes, and such an index has an entry for every few bytes of a text.
 */
const BATCH_OF_WORDS_MIN = { keys: 10, bytes: 2048 };
/** The search for an earlier batch gives up after this many keys that were deleted singly. */
const SINGLE_DELETES_MAX = 20;
/**
 * The most batches that the search goes back. If a program never stops deleting, the search would
 * otherwise go through the whole history.
 */
const STEPS_BACK_MAX = 1000;

type Size = typeof BATCH_MIN;
type Keys = Target & Pick<CallOptions, "signal">;

/** The first write of a change. */
export interface ChangeStart extends WriteTime {
  /** True for a delete of several writes. Other keys may have been written in between. */
  readonly hasBatches: boolean;
}

/**
 * The start of the last change up to `until`; null if the history has no change. `hasWords` is true
 * if an index of words covers some of the keys.
 */
export async function startOfLastChange(
  history: History,
  { until, hasWords, ...keys }: Keys & { until?: Moment; hasWords?: boolean },
): Promise<ChangeStart | null> {
  const min = hasWords ? BATCH_OF_WORDS_MIN : BATCH_MIN;
  const last = await history.lastChange({ ...keys, until });
  if (last === null) return null;
  const { keys: deleted } = await sizeOfDelete(history, {
    keys,
    min,
    write: last,
  });
  let first = last;
  for (let step = 0; deleted > 0 && step < STEPS_BACK_MAX; step++) {
    const earlier = await batchBefore(history, { keys, min, write: first });
    if (earlier === null) break;
    first = earlier;
  }
  return { ...first, hasBatches: first !== last };
}

interface Query {
  readonly keys: Keys;
  /** The size of the smallest batch. */
  readonly min: Size;
  /**
   * The write's revision is 0 if the keys can be in several shards, and the time then identifies
   * the write. The time is null if the history no longer has it.
   */
  readonly write: WriteTime;
}

/** Any large delete in the pause before a write; null if there is none. */
async function batchBefore(
  history: History,
  { keys, min, write: { revision, timeMs } }: Query,
): Promise<WriteTime | null> {
  const { oldestMs } = await history.bounds(keys);
  // A diff since a time starts from the millisecond before that time, which the history must have.
  if (timeMs === null || oldestMs === 0 || timeMs <= oldestMs + 1) return null;
  const since = new Date(Math.max(timeMs - PAUSE_MS_MAX, oldestMs + 1));
  const until = revision ? revision - 1 : new Date(timeMs - 1);
  let tried = 0;
  for await (const entry of deletedEntries(history, { keys, since, until })) {
    const { signal } = keys;
    const own = await history.lastChange({
      key: entry.keyBytes,
      until,
      signal,
    });
    if (own === null || own.timeMs === null) return null;
    // Keys in several shards have no common revision.
    const write = { ...own, revision: revision && own.revision };
    if (isBatch(await sizeOfDelete(history, { keys, min, write }), min)) {
      return write;
    }
    if (++tried === SINGLE_DELETES_MAX) break;
  }
  return null;
}

/** Counts what a write has deleted, but only until that is enough for a batch. */
async function sizeOfDelete(
  history: History,
  { keys, min, write: { revision, timeMs } }: Query,
): Promise<Size> {
  // A diff between two revisions leaves out the first revision. A diff between two times includes
  // both milliseconds, so equal times select the writes of that millisecond.
  const since = revision ? revision - 1 : new Date(timeMs!);
  const until = revision || since;
  const size = { keys: 0, bytes: 0 };
  for await (const entry of deletedEntries(history, { keys, since, until })) {
    size.keys++;
    size.bytes += entry.keyBytes.length + entry.value.length;
    if (isBatch(size, min)) break;
  }
  return size;
}

function isBatch({ keys, bytes }: Size, min: Size): boolean {
  return keys >= min.keys || bytes >= min.bytes;
}

/** The deleted entries that a revert could bring back, which excludes keys that have expired. */
async function* deletedEntries(
  history: History,
  { keys, ...period }: { keys: Keys; since: Moment; until: Moment },
) {
  const diff = await history.diff({ ...keys, ...period, deletedOnly: true });
  for await (const { from, mayRevert } of diff.list({ signal: keys.signal })) {
    if (mayRevert) yield from!;
  }
}
