/**
 * A summary of the deletes whose rows a compaction has removed. A deleted key leaves no other
 * trace, so only this summary can show that a range has had no delete since a compacted revision.
 *
 * The summary has a fixed size: it joins neighbors with a long common prefix into one span. So it
 * may report a delete for a range that had none, but it never misses one.
 *
 * @module
 */
import type { Key, KeyRange } from "./range.ts";

/**
 * Keys from `first` to `last`, both included, of which some were deleted at `revision` or earlier.
 */
export interface DeletedSpan {
  readonly first: Key;
  readonly last: Key;
  readonly revision: number;
}

/** Each commit of a replica writes the whole summary. */
const SPANS_MAX = 256;
/** Keys are cut to this length, which keeps their order. */
const KEY_BYTES_MAX = 96;

/** The span of a single delete. */
export function spanOf(key: Key, revision: number): DeletedSpan {
  const first = key.slice(0, KEY_BYTES_MAX);
  return { first, last: first, revision };
}

/** Joins spans until at most `SPANS_MAX` are left. */
export function summarize(spans: readonly DeletedSpan[]): DeletedSpan[] {
  const sorted = spans.toSorted((a, b) =>
    a.first < b.first ? -1 : Number(a.first > b.first)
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

/** False if no delete in the summary was in the range, at `fromRevision` or later. */
export function mayHaveDelete(
  summary: readonly DeletedSpan[],
  { range, fromRevision }: { range: KeyRange; fromRevision: number },
): boolean {
  const start = range.start.slice(0, KEY_BYTES_MAX);
  return summary.some(({ first, last, revision }) =>
    revision >= fromRevision && last >= start &&
    (range.end === null || first < range.end)
  );
}

function sharedLength(a: Key, b: Key): number {
  let length = 0;
  while (length < a.length && a[length] === b[length]) length++;
  return length;
}
