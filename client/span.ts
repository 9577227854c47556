/**
 * Ranges of keys whose bounds are names (`nameOf` in `keys.ts`), so that `<` compares them.
 *
 * @module
 */

import { toLatin1 } from "../base/latin1.ts";
import type { Range } from "../proto/generated/kvstore_client.ts";

/** A range of keys. `end` is exclusive, and empty if there is no upper bound. @internal */
export interface Span {
  start: string;
  end: string;
}

export function spanOf({ start, end }: Range): Span {
  return { start: toLatin1(start), end: toLatin1(end) };
}

export function includes({ start, end }: Span, name: string): boolean {
  return name >= start && (end === "" || name < end);
}

/** True if some key is in both ranges. */
export function overlap(first: Span, second: Span): boolean {
  return includes(first, second.start) || includes(second, first.start);
}
