/**
 * Reads ranges for clients of Deno KV, all at one revision. A response has no pages and may be large,
 * so large ones are made one at a time, and only while clients read what they have requested before.
 *
 * @module
 */

import type { Caller } from "../store/caller.ts";
import { LIMITS } from "../base/limits.ts";
import { DkvError } from "../base/errors.ts";
import { nextTurn } from "../base/next_turn.ts";
import { ReadQueue } from "../service/read_queue.ts";
import type { KeyValueService } from "../service/key_value_service.ts";
import type { CallHandle } from "../base/call.ts";
import { entryKey, entryPrefixLength } from "../store/denokv_keys.ts";
import {
  decodeStoredValue,
  isExpired,
  toVersionstamp,
} from "../store/denokv_value.ts";
import type { DenoKvEntry, ReadRange } from "./messages.ts";

interface ReadOptions {
  /** For the database that has the data. */
  readonly service: KeyValueService;
  readonly database: string;
  readonly ranges: readonly ReadRange[];
  /** The request that the read is for. */
  readonly reader: CallHandle;
  /** Whose permissions count. */
  readonly caller: Caller;
}

interface Page {
  readonly entries: readonly DenoKvEntry[];
  /** The size of their keys and values. */
  readonly bytes: number;
  readonly isLast: boolean;
}

export class SnapshotReads {
  /** Small reads have more room, so that large ones don't delay them. */
  readonly #small: ReadQueue;
  readonly #large: ReadQueue;
  /** Resolves when no large read is running. */
  #lastLarge: Promise<unknown> = Promise.resolve();

  constructor(load: KeyValueService["load"]) {
    const bytesMax = LIMITS.unsentBytesMax;
    this.#small = new ReadQueue({ load, bytesMax });
    this.#large = new ReadQueue({ load, bytesMax: bytesMax / 2 });
  }

  /** @throws {DkvError} REQUEST_TOO_LARGE; DEADLINE_EXCEEDED */
  async read(options: ReadOptions): Promise<(readonly DenoKvEntry[])[]> {
    const { service } = options;
    await service.ready({ serializable: false, timeoutMs: null });
    const { revision } = service;
    const firstPages = () =>
      options.ranges.map((range) =>
        this.#firstPage(range, { ...options, revision })
      );
    const first = await this.#small.run(firstPages, {
      reader: options.reader,
      timeoutMs: null,
      bytesOf: (pages) => pages.reduce((sum, { bytes }) => sum + bytes, 0),
    });
    if (first.every(({ isLast }) => isLast)) {
      return first.map(({ entries }) => entries);
    }
    const read = this.#lastLarge.then(() =>
      this.#readAll({ ...options, revision })
    );
    // The next one begins after the response to this one counts as unread.
    this.#lastLarge = read.catch(() => {}).then(nextTurn);
    return await read;
  }

  #firstPage(range: ReadRange, from: ReadOptions & { revision: number }): Page {
    const [page] = this.#pages(range, from).take(1);
    return page ?? { entries: [], bytes: 0, isLast: true };
  }

  async #readAll(
    options: ReadOptions & { revision: number },
  ): Promise<DenoKvEntry[][]> {
    const outputs: DenoKvEntry[][] = [];
    let bytes = 0;
    // Waits until clients have read enough.
    await this.#large.run(() => {}, {
      reader: options.reader,
      timeoutMs: null,
      bytesOf: () => 0,
    });
    for (const range of options.ranges) {
      const found: DenoKvEntry[] = [];
      for (const page of this.#pages(range, options)) {
        for (const entry of page.entries) found.push(entry);
        bytes += page.bytes;
        if (bytes > LIMITS.rangeBytesMax) {
          const text = `More than ${LIMITS.rangeBytesMax} bytes in one read`;
          throw new DkvError(
            "REQUEST_TOO_LARGE",
            `${text}: use a smaller batch size`,
          );
        }
        // Let the node handle other requests between two pages.
        await nextTurn();
      }
      outputs.push(found);
    }
    return outputs;
  }

  *#pages(
    { start, end, limit, reverse }: ReadRange,
    { service, database, caller, revision }: ReadOptions & { revision: number },
  ): Generator<Page> {
    if (start >= end) return;
    const nowMs = Date.now();
    const prefixLength = entryPrefixLength(database);
    let left = limit;
    let range = {
      start: entryKey(database, start),
      end: entryKey(database, end),
    };
    while (true) {
      const { entries: rows, more } = service.listNow(range, {
        caller,
        revision,
        limit: left,
        keysOnly: false,
        reverse,
        bytesMax: LIMITS.listPageBytes,
      });
      const entries: DenoKvEntry[] = [];
      let bytes = 0;
      for (const { key, value, modRevision } of rows) {
        const stored = decodeStoredValue(value);
        if (isExpired(stored, nowMs)) continue;
        bytes += key.length + value.length;
        entries.push({
          key: key.slice(prefixLength),
          ...stored,
          versionstamp: toVersionstamp(modRevision),
        });
      }
      left -= entries.length;
      const last = rows.at(-1);
      const isLast = !more || left === 0 || last === undefined;
      yield { entries, bytes, isLast };
      if (isLast) return;
      range = reverse
        ? { start: range.start, end: last.key }
        : { start: `${last.key}\0`, end: range.end };
    }
  }
}
