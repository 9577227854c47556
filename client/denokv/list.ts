/**
 * `Deno.KvListIterator`, with the cursors and the errors of Deno 2.9.3.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { toBase64Url } from "../../base/encoding/base64.ts";
import { checkConsistency, toKey } from "./codec.ts";
import type { KvEntry, KvListOptions, KvListSelector } from "./types.ts";
import { keyAfter } from "../calls/keys.ts";
import type { ListOptions } from "../keys/list.ts";
import type { Entry } from "../calls/result.ts";

const BATCH_ENTRIES = 100;
const BATCH_ENTRIES_MAX = 500;
/** Each part of an encoded key begins with a lower byte (`proto/formats/denokv_key.ts`). */
const AFTER_ALL_PARTS = Uint8Array.of(0xff);

/**
 * The database that an iterator reads from. All keys here are without the prefix of that database.
 *
 * @internal
 */
export interface ListSource<T> {
  list(options: ListOptions): AsyncIterable<Entry>;
  decode(entry: Entry): KvEntry<T>;
}

/**
 * The range of keys that the iterator has yet to read. `common` has the bytes with which all keys
 * of the selector begin; a cursor leaves them out.
 */
interface Bounds {
  start: Uint8Array;
  end: Uint8Array;
  readonly common: Uint8Array;
}

/** The entries of `Kv.list`, for `for await`. */
export class KvListIterator<T> implements AsyncIterableIterator<KvEntry<T>> {
  readonly #entries: AsyncGenerator<KvEntry<T>, undefined>;
  #cursor: (() => string) | null = null;

  /**
   * Use `Kv.list`.
   *
   * @internal
   */
  constructor(
    source: ListSource<T>,
    selector: KvListSelector,
    options: KvListOptions,
  ) {
    const { limit, batchSize } = options;
    if (limit !== undefined && !(limit > 0)) {
      throw new Error(`Limit must be positive: received ${limit}`);
    }
    if (batchSize !== undefined && !(batchSize > 0)) {
      throw new Error("batchSize must be positive");
    }
    const { prefix, start, end }: Partial<Record<string, unknown>> = selector;
    if (prefix !== undefined && start !== undefined && end !== undefined) {
      throw new TypeError(
        "Selector can not specify both 'start' and 'end' key when specifying 'prefix'",
      );
    }
    if (prefix === undefined && (start === undefined || end === undefined)) {
      throw new TypeError(
        "Selector must specify either 'prefix' or both 'start' and 'end' key",
      );
    }
    this.#entries = this.#read(source, selector, options);
  }

  /**
   * Pass it as the option `cursor` to continue after the last entry that this iterator has
   * returned; empty at the end.
   *
   * @throws {Error} before the first iteration.
   */
  get cursor(): string {
    if (this.#cursor === null) {
      throw new Error("Cannot get cursor before first iteration");
    }
    return this.#cursor();
  }

  /** Reads the next entry. `for await` calls it. */
  next(): Promise<IteratorResult<KvEntry<T>, undefined>> {
    return this.#entries.next();
  }

  /** Returns the iterator itself, for `for await`. */
  [Symbol.asyncIterator](): AsyncIterableIterator<KvEntry<T>> {
    return this;
  }

  async *#read(
    source: ListSource<T>,
    selector: KvListSelector,
    { cursor, reverse = false, ...options }: KvListOptions,
  ): AsyncGenerator<KvEntry<T>, undefined> {
    checkConsistency(options.consistency);
    let left = options.limit ?? Infinity;
    const {
      batchSize = Math.min(options.limit ?? BATCH_ENTRIES, BATCH_ENTRIES_MAX),
    } = options;
    const bounds = boundsOf(selector);
    if (cursor) continueAt(bounds, { cursor, reverse });
    while (Buffer.compare(bounds.start, bounds.end) < 0) {
      const range = { start: bounds.start, end: bounds.end };
      let isEmpty = true;
      for await (
        const entry of source.list({
          range,
          reverse,
          limit: Math.ceil(batchSize),
        })
      ) {
        isEmpty = false;
        if (reverse) bounds.end = entry.keyBytes;
        else bounds.start = keyAfter(entry.keyBytes);
        const decoded = source.decode(entry);
        this.#cursor = () =>
          cursorOf(entry.keyBytes.subarray(bounds.common.length));
        yield decoded;
        if (--left <= 0) return;
      }
      if (isEmpty) break;
    }
    this.#cursor = () => "";
  }
}

function boundsOf(selector: KvListSelector): Bounds {
  const [prefix, start, end] = (["prefix", "start", "end"] as const).map(
    (name) => {
      const key = Reflect.get(selector, name);
      return key === undefined ? undefined : toKey(key);
    },
  );
  if (prefix === undefined) {
    if (Buffer.compare(start!, end!) > 0) {
      throw new TypeError("Start key is greater than end key");
    }
    const differsAt = start!.findIndex((byte, at) => byte !== end![at]);
    return {
      start: start!,
      end: end!,
      common: differsAt < 0 ? start! : start!.subarray(0, differsAt),
    };
  }
  for (const [name, key] of [["Start", start], ["End", end]] as const) {
    const isInside = key === undefined ||
      (key.length > prefix.length &&
        prefix.every((byte, at) => key[at] === byte));
    if (!isInside) {
      throw new TypeError(
        `${name} key is not in the keyspace defined by prefix`,
      );
    }
  }
  return {
    start: start ?? keyAfter(prefix),
    end: end ?? Buffer.concat([prefix, AFTER_ALL_PARTS]),
    common: prefix,
  };
}

/** Base64 for URLs, with padding. */
function cursorOf(bytes: Uint8Array): string {
  return toBase64Url(bytes, { isPadded: true });
}

/**
 * Narrows `bounds` to the keys after a cursor. A cursor may come from an untrusted user, so this
 * throws if it would widen the range.
 */
function continueAt(
  bounds: Bounds,
  { cursor, reverse }: { cursor: string; reverse: boolean },
): void {
  const rest = Buffer.from(cursor, "base64url");
  if (cursorOf(rest) !== cursor) throw new TypeError("Invalid cursor");
  const last = Buffer.concat([bounds.common, rest]);
  const isOutside = reverse
    ? Buffer.compare(last, bounds.end) > 0
    : Buffer.compare(keyAfter(last), bounds.start) < 0;
  if (isOutside) throw new TypeError("Cursor out of bounds");
  if (reverse) bounds.end = last;
  else bounds.start = keyAfter(last);
}
