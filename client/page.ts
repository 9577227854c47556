/**
 * Lists in pages, for web pages and APIs. A cursor is the last key of its page, so the next page starts
 * after it, even if keys were added or deleted in the meantime.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { DkvError } from "../base/errors.ts";
import { GET_OPTIONS, type OptionKinds } from "./arguments.ts";
import { toRange } from "./encode.ts";
import {
  keyAfter,
  LIST_OPTIONS,
  listedKeys,
  type ListOptions,
} from "./list.ts";
import type { Entry } from "./result.ts";

/** Options of {@linkcode Client.page}. */
export interface PageOptions extends ListOptions {
  /** The maximum number of entries on the page. Default: 100. */
  readonly limit?: number;
  /** The cursor of the previous page. Default, or if null or empty: the first page. */
  readonly cursor?: string | null;
}

/** A page of a list. {@linkcode Client.page} returns it. */
export interface Page {
  /** The entries, in key order. */
  readonly entries: readonly Entry[];
  /** Pass it to `page` to get the next page. Null if this is the last one. */
  readonly cursor: string | null;
}

/** Options of {@linkcode Client.count}. */
export type CountOptions = Omit<ListOptions, "limit" | "keysOnly" | "reverse">;

/** @internal */
export const PAGE_OPTIONS = {
  ...LIST_OPTIONS,
  limit: "count",
  cursor: "cursor",
} as const satisfies OptionKinds<PageOptions>;

/** @internal */
export const COUNT_OPTIONS = {
  ...GET_OPTIONS,
  prefix: "bytes",
  range: "object",
} as const satisfies OptionKinds<CountOptions>;

const LIMIT = 100;

/** @internal */
export async function page(
  store: { list(options: ListOptions): AsyncIterable<Entry> },
  options: PageOptions,
): Promise<Page> {
  const { prefix: _, cursor, limit = LIMIT, ...others } = options;
  const all = toRange(listedKeys(options));
  const { reverse = false } = options;
  const range = cursor ? rangeAfter(cursor, { ...all, reverse }) : all;
  const entries: Entry[] = [];
  let last: Entry | undefined;
  if (range === null) return { entries, cursor: null };
  // One more than the page takes shows whether there is another page.
  for await (
    const entry of store.list({ ...others, range, limit: limit + 1 })
  ) {
    if (entries.length === limit) {
      const { keyBytes } = last as Entry;
      return { entries, cursor: Buffer.from(keyBytes).toString("base64url") };
    }
    entries.push(entry);
    last = entry;
  }
  return { entries, cursor: null };
}

/**
 * The part of a range that follows a cursor; null if it is empty. The cursor may come from anyone,
 * so it can only make the range smaller.
 */
function rangeAfter(
  cursor: string,
  { start, end, reverse }: {
    start: Uint8Array;
    end: Uint8Array;
    reverse: boolean;
  },
): { start: Uint8Array; end: Uint8Array } | null {
  const last = Buffer.from(cursor, "base64url");
  if (last.toString("base64url") !== cursor) {
    throw new DkvError("MALFORMED", "The cursor doesn't come from a page");
  }
  if (!reverse) {
    const next = keyAfter(last);
    if (Buffer.compare(next, start) > 0) start = next;
  } else if (end.length === 0 || Buffer.compare(last, end) < 0) end = last;
  const isEmpty = end.length > 0 && Buffer.compare(start, end) >= 0;
  return isEmpty ? null : { start, end };
}
