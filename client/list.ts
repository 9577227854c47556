/**
 * Reads a range of keys of any size as an async iterator: one `List` call after the other, all at
 * the revision of the first.
 *
 * Each call returns about 1 MiB, and the next one starts when the program has consumed that. This
 * bounds memory, keeps a slow program from blocking the HTTP/2 connection that all calls share, and
 * allows a failed call to be retried on another node without losing or repeating entries.
 *
 * @module
 */

import { CALL_OPTIONS, GET_OPTIONS, type OptionKinds } from "./arguments.ts";
import { cannotReach } from "./channel.ts";
import { decodeListResponse, type ListPage } from "./decode.ts";
import { encodeList, toRange } from "./encode.ts";
import type { Endpoint, Endpoints } from "./endpoints.ts";
import type { KeyRange, Keys } from "./operation.ts";
import type { Entry } from "./result.ts";
import { Buffer } from "node:buffer";
import { DkvError } from "../base/errors.ts";

/** Options of {@linkcode Client.list}. */
export interface ListOptions {
  /** List the keys with this prefix. Default: all keys. */
  readonly prefix?: string | Uint8Array;
  /** List the keys in this range, instead of a prefix. */
  readonly range?: KeyRange;
  /** Read the store as it was at this revision. Default: the current one. */
  readonly revision?: number;
  /** Return at most this many entries. Default: no limit. */
  readonly limit?: number;
  /** Return keys without their values. */
  readonly keysOnly?: boolean;
  /** Start at the last key. */
  readonly reverse?: boolean;
  /** Read the state of any single node, which may be stale. Works without a majority. */
  readonly serializable?: boolean;
  /** Timeout in milliseconds for each MiB of entries, not for the whole iteration. */
  readonly timeoutMs?: number;
  /** Ends the iteration: it throws the signal's reason. */
  readonly signal?: AbortSignal;
}

/** @internal */
export const LIST_OPTIONS = {
  ...CALL_OPTIONS,
  prefix: "bytes",
  range: "object",
  revision: "integer",
  limit: "number",
  keysOnly: "boolean",
  reverse: "boolean",
  serializable: "boolean",
} as const satisfies OptionKinds<ListOptions>;

/** A call ends when it has returned this much. */
const CALL_BYTES = 1024 * 1024;
/** The entry limit of the first call. Later limits depend on the size of the entries. */
const FIRST_ENTRIES = 1000;
const ENTRIES_MAX = 10_000;
/** Approximate overhead of an entry on the wire. */
const ENTRY_BYTES = 50;

/**
 * The keys to list: all, if neither a prefix nor a range is given.
 *
 * @internal
 */
export function listedKeys(
  { prefix = "", range }: Pick<ListOptions, "prefix" | "range">,
): Keys {
  return range === undefined ? { prefix } : { range };
}

/** @internal */
export async function* list(
  endpoints: Endpoints,
  options: ListOptions & {
    timeoutMs: number;
    convert: (entry: Entry) => Entry;
  },
): AsyncGenerator<Entry, void, undefined> {
  const { reverse = false } = options;
  let { start, end } = toRange(listedKeys(options));
  let left = options.limit ?? Infinity;
  let revision = options.revision ?? 0;
  let entriesMax = FIRST_ENTRIES;
  while (left > 0) {
    const limit = Math.min(left, entriesMax);
    const request = encodeList({
      range: { start, end },
      revision,
      limit,
      keysOnly: options.keysOnly,
      reverse,
      serializable: options.serializable,
    });
    const pages = await endpoints.retry(
      (endpoint, { attemptMs }) =>
        fetch(endpoint, { request, attemptMs, options }),
      // Serializable reads stay on one node: others may not have reached the first page's revision.
      { ...options, spread: !options.serializable },
    );
    let last: Entry | undefined;
    let bytes = 0;
    let entries = 0;
    for (const page of pages) {
      for (const entry of page.entries()) {
        options.signal?.throwIfAborted();
        yield options.convert(entry);
        last = entry;
        bytes += ENTRY_BYTES + entry.keyBytes.length + entry.value.length;
      }
      entries += page.count;
    }
    left -= entries;
    const [final] = pages.slice(-1);
    if (final === undefined || !final.more || last === undefined) return;
    revision = final.revision;
    if (reverse) end = last.keyBytes;
    else start = keyAfter(last.keyBytes);
    const fitting = Math.floor(CALL_BYTES * 0.75 * entries / bytes);
    entriesMax = Math.max(1, Math.min(fitting, ENTRIES_MAX));
  }
}

/** Makes one call. `more` of the last page is true if another call is needed. */
async function fetch(
  endpoint: Endpoint,
  { request, attemptMs, options }: {
    request: Uint8Array;
    attemptMs: number;
    options: { signal?: AbortSignal };
  },
): Promise<ListPage[]> {
  const { promise, resolve, reject } = Promise.withResolvers<ListPage[]>();
  const pages: ListPage[] = [];
  let bytes = 0;
  const call = endpoint.open("KeyValue/List", {
    onMessage(message) {
      bytes += message.length;
      const enough = bytes >= CALL_BYTES;
      try {
        const page = decodeListResponse(message);
        // The call is cut off here, so there may be more; the next call finds out.
        pages.push(enough ? { ...page, more: true } : page);
      } catch (error) {
        call.cancel();
        return reject(error);
      }
      if (!enough) return;
      call.cancel();
      resolve(pages);
    },
    onEnd(error) {
      if (error === null && pages.length > 0) return resolve(pages);
      const reason = "the list ended without a page";
      reject(error ?? cannotReach(endpoint.address, reason));
    },
  }, { timeoutMs: attemptMs, signal: options.signal });
  call.send(request);
  call.end();
  return await promise;
}

/**
 * The key that follows directly after this one.
 *
 * @internal
 */
export function keyAfter(key: Uint8Array): Uint8Array {
  const after = new Uint8Array(key.length + 1);
  after.set(key);
  return after;
}

// ------------------------------------------------------------------ pages
// Lists in pages, for web pages and APIs. A cursor is the last key of its page, so the next page starts
// after it, even if keys were added or deleted in the meantime.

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
