/**
 * Finds the records that a scan (`scan.ts`) must read, a few at a time: in a range of keys, or in
 * the ranges of an index.
 *
 * @module
 */

import { KIB } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { type Meter, WORK } from "../../base/resources/work.ts";
import type { Range, ScanRequest } from "../../proto/generated/kvstore.ts";
import { keyAfter, type KeyVersion } from "../range.ts";
import type { EntryScreen } from "./entry_screen.ts";
import type { EntryWalk, IndexSource } from "./index_query.ts";

/** A batch passes at most this many records, and ends once their values have this size. */
export const BATCH = { records: 256, bytes: 256 * KIB } as const;

/** How far a scan has come. */
export interface ScanPlace {
  /** Where the next step of the scan would begin: see `ScanResponse.cursor`. */
  readonly cursor: string;
  /** How many records the scan has passed. */
  readonly scanned: number;
}

/** The next records of a scan, and the place after all that the batch has passed. */
export interface ScanBatch extends ScanPlace {
  readonly records: readonly KeyVersion[];
  readonly isLast: boolean;
  /** How many keys the batch has looked at, also deleted or foreign keys. */
  readonly visited: number;
  /** The place after one of the records. */
  placeAfter(at: number): ScanPlace;
}

/** The batches of one scan. */
export interface Batches {
  /** Finds the next batch, which passes at most `countMax` records. */
  next(countMax: number): Steps<ScanBatch>;
}

/** The batches of a range of keys. A cursor is the bound of the keys that are left. */
export class KeyBatches implements Batches {
  readonly #range: Range;
  readonly #reverse: boolean;
  readonly #source: Pick<IndexSource, "scan" | "point">;
  readonly #meter: Meter;
  #cursor: string;
  #scanned = 0;

  constructor(
    range: Range,
    { request, source, meter }: {
      request: Pick<ScanRequest, "cursor" | "reverse">;
      source: Pick<IndexSource, "scan" | "point">;
      meter: Meter;
    },
  ) {
    this.#range = range;
    this.#reverse = request.reverse;
    this.#cursor = request.cursor;
    this.#source = source;
    this.#meter = meter;
  }

  *next(keysMax: number): Steps<ScanBatch> {
    const source = this.#source, reverse = this.#reverse;
    if (this.#meter(keysMax * WORK.row)) yield;
    const options = { at: source.point, keysMax, reverse };
    const { metas, rest, visited } = source.scan(this.#rangeLeft(), options);
    const before = this.#scanned;
    const placeAfter = (at: number) => ({
      cursor: reverse ? metas[at]!.key : keyAfter(metas[at]!.key),
      scanned: before + at + 1,
    });
    let count = 0;
    for (let bytes = 0; count < metas.length && bytes < BATCH.bytes;) {
      bytes += metas[count++]!.valueBytes;
    }
    const isCut = count < metas.length;
    if (isCut) this.#cursor = placeAfter(count - 1).cursor;
    else if (rest !== null) this.#cursor = reverse ? rest.end! : rest.start;
    return {
      records: isCut ? metas.slice(0, count) : metas,
      isLast: !isCut && rest === null,
      visited,
      cursor: this.#cursor,
      scanned: this.#scanned += count,
      placeAfter,
    };
  }

  #rangeLeft(): Range {
    const { start, end } = this.#range, cursor = this.#cursor;
    return this.#reverse
      ? { start, end: cursor && (end === null || cursor < end) ? cursor : end }
      : { start: cursor > start ? cursor : start, end };
  }
}

/** The batches of a query, without the records that the `screen` settles. */
export class IndexBatches implements Batches {
  readonly #walk: EntryWalk;
  readonly #screen: EntryScreen | null;
  readonly #meter: Meter;
  #scanned = 0;
  #lastRank = "";

  constructor(
    walk: EntryWalk,
    { screen, meter }: { screen: EntryScreen | null; meter: Meter },
  ) {
    this.#walk = walk;
    this.#screen = screen;
    this.#meter = meter;
  }

  *next(countMax: number): Steps<ScanBatch> {
    const screen = this.#screen, before = this.#scanned;
    const records: KeyVersion[] = [], ranks: string[] = [];
    const counts: number[] = [];
    let bytes = 0;
    const pass = (rank: string) => {
      this.#lastRank = rank;
      return ++this.#scanned < before + countMax && bytes < BATCH.bytes;
    };
    const add = (record: KeyVersion, rank: string) => {
      bytes += record.valueBytes;
      records.push(record);
      ranks.push(rank);
      counts.push(this.#scanned + 1);
      return pass(rank) && !screen?.isFirstOfGroup;
    };
    const isLast = yield* this.#walk.visit(
      add,
      this.#meter,
      screen === null
        ? undefined
        : ({ key, rank }) => screen.settles(key) ? pass(rank) : undefined,
    );
    const { selection } = this.#walk;
    const placeAfter = (at: number) => ({
      cursor: selection.cursorOf(ranks[at]!),
      scanned: counts[at]!,
    });
    return {
      records,
      isLast,
      visited: this.#scanned - before,
      cursor: selection.cursorOf(this.#lastRank),
      scanned: this.#scanned,
      placeAfter,
    };
  }
}
