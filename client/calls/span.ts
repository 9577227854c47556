/**
 * Ranges of keys whose bounds are names (`nameOf` in `keys.ts`), so that `<` compares them.
 *
 * Transactions and live views use such _spans_ to find out whether a change concerns the keys that
 * they have read.
 *
 * @module
 */

import { fromLatin1, toLatin1 } from "../../base/encoding/latin1.ts";
import type { Range } from "../../proto/generated/kvstore_client.ts";

/** A range of keys. `end` is exclusive, and empty if there is no upper bound. @internal */
export interface Span {
  start: string;
  end: string;
}

export function spanOf({ start, end }: Range): Span {
  return { start: toLatin1(start), end: toLatin1(end) };
}

/** The range that has only the key with this name. */
export function spanOfKey(name: string): Span {
  return { start: name, end: `${name}\0` };
}

export function includes({ start, end }: Span, name: string): boolean {
  return name >= start && (end === "" || name < end);
}

/** True if some key is in both ranges. */
export function overlap(first: Span, second: Span): boolean {
  return includes(first, second.start) || includes(second, first.start);
}

/** The parts of a range that are in none of the `holes`, in their order. */
export function without(span: Span, holes: readonly Span[]): Span[] {
  let parts = [span];
  for (const hole of holes) parts = parts.flatMap((part) => cutOut(part, hole));
  return parts;
}

function cutOut(span: Span, hole: Span): Span[] {
  const isEmpty = !includes(hole, hole.start);
  if (isEmpty || !overlap(span, hole)) return [span];
  const parts: Span[] = [];
  if (span.start < hole.start) parts.push({ ...span, end: hole.start });
  if (hole.end !== "" && includes(span, hole.end)) {
    parts.push({ ...span, start: hole.end });
  }
  return parts;
}

/** Reverses {@linkcode spanOf}. */
export function rangeOfSpan({ start, end }: Span): Range {
  return { start: fromLatin1(start), end: fromLatin1(end) };
}
