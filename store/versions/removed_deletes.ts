/**
 * A summary of the deletes whose rows a compaction has removed. A watch may start at a compacted
 * revision if its range hasn't changed since. But a deleted key leaves no trace after a compaction,
 * so only this summary can show that the range has had no delete.
 *
 * The summary has a bounded size: it joins neighboring keys with a long common prefix into one
 * span. So it may report a delete for a range that had none, but it never misses a delete.
 *
 * etcd's clients need such watches (`../watches/event_history.ts`). etcd doesn't compact by
 * default, so they resume from their last event, however old, and some never watch again after an
 * error.
 *
 * @module
 */
import { QUEUE_KEYS } from "../../proto/formats/bookkeeping.ts";
import type { Key } from "../range.ts";
import type { Range } from "../../proto/generated/kvstore.ts";

/**
 * Keys from `first` to `last`, both included, of which some were deleted at `revision` or earlier.
 */
export interface DeletedSpan {
  readonly first: Key;
  readonly last: Key;
  readonly revision: number;
}

/**
 * The maximum number of spans. It is small because each commit of a replica writes the whole
 * summary.
 */
const SPANS_MAX = 256;
/**
 * Longer keys are cut to this length to keep the summary small. Cutting doesn't reverse their
 * order.
 */
const KEY_BYTES_MAX = 96;

/**
 * The span of a single delete. All keys of queues share one span: no watch needs them, and the
 * summary would otherwise keep the names of queues and schedules.
 */
export function spanOf(key: Key, revision: number): DeletedSpan {
  if (key.startsWith(QUEUE_KEYS)) return spanBelow(QUEUE_KEYS, revision);
  const first = key.slice(0, KEY_BYTES_MAX);
  return { first, last: first, revision };
}

function spanBelow(prefix: Key, revision: number): DeletedSpan {
  const first = prefix.slice(0, KEY_BYTES_MAX);
  return { first, last: first.padEnd(KEY_BYTES_MAX, "\xff"), revision };
}

/**
 * Adds one span for all deletes below a prefix up to a revision. The summary then names none of
 * these keys, not even once their rows are removed. Erasing a tenant needs that.
 */
export function withoutNames(
  summary: readonly DeletedSpan[],
  { prefix, revision }: { prefix: Key; revision: number },
): DeletedSpan[] {
  const all = spanBelow(prefix, revision);
  const widened = summary.map(({ first, last, revision }) => ({
    first: first.startsWith(prefix) ? all.first : first,
    last: last.startsWith(prefix) ? all.last : last,
    revision,
  }));
  return summarize([all, ...widened]);
}

/**
 * Sorts spans, and joins the neighbors with the longest common prefixes until at most `SPANS_MAX`
 * spans are left.
 */
export function summarize(spans: readonly DeletedSpan[]): DeletedSpan[] {
  const sorted = withoutImplied(
    spans.toSorted((a, b) =>
      a.first === b.first ? b.revision - a.revision : a.first < b.first ? -1 : 1
    ),
  );
  const shared = sorted.map(({ first }, at) =>
    at === 0 ? -1 : sharedLength(sorted[at - 1]!.first, first)
  );
  const joinedFrom = Int32Array.from(shared).sort()[SPANS_MAX] ?? Infinity;
  const summary: DeletedSpan[] = [];
  for (const [at, span] of sorted.entries()) {
    const { first, last, revision } = shared[at]! < joinedFrom
      ? span
      : summary.pop()!;
    summary.push({
      first,
      last: last > span.last ? last : span.last,
      revision: Math.max(revision, span.revision),
    });
  }
  return summary;
}

/**
 * False if the summary proves that no key of the range was deleted at `fromRevision` or later. True
 * may be a false alarm, because a span also covers keys that weren't deleted.
 */
export function mayHaveDelete(
  summary: readonly DeletedSpan[],
  { range, fromRevision }: { range: Range; fromRevision: number },
): boolean {
  const start = range.start.slice(0, KEY_BYTES_MAX);
  return summary.some(({ first, last, revision }) =>
    revision >= fromRevision && last >= start &&
    (range.end === null || first < range.end)
  );
}

/** Leaves out each of the sorted spans that lies within a span of the same or a later revision. */
function withoutImplied(sorted: readonly DeletedSpan[]): DeletedSpan[] {
  let open: DeletedSpan[] = [];
  return sorted.filter((span) => {
    open = open.filter(({ last }) => last >= span.first);
    const isImplied = open.some(({ last, revision }) =>
      last >= span.last && revision >= span.revision
    );
    if (!isImplied) open.push(span);
    return !isImplied;
  });
}

function sharedLength(a: Key, b: Key): number {
  let length = 0;
  while (length < a.length && a[length] === b[length]) length++;
  return length;
}
