/**
 * Tests the texts of a record against a search, where the entries of the index can't decide
 * (`search_merge.ts`). Every search must test a record with too many words, and dividing a megabyte
 * into words takes a tenth of a second. So the node remembers the divided texts of large records
 * (`../batch_cache.ts`). A command uses no cache, because all replicas must count the same work.
 *
 * @module
 */

import { KIB } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { type Meter, workToRead } from "../../base/resources/work.ts";
import {
  type DividedText,
  piecesOf,
} from "../../proto/formats/divided_text.ts";
import { rulesOf } from "../../proto/formats/index_entry.ts";
import {
  type EntryRules,
  RecordFields,
} from "../../proto/formats/record_fields.ts";
import { Search } from "../../proto/formats/search.ts";
import type { SearchOf16 } from "../../proto/formats/search_of_16.ts";
import type { FileBatches } from "../batch_cache.ts";
import { ARRAY_BYTES } from "../field_columns.ts";
import type { FoundIndex } from "../indexes/inheritance.ts";
import { recordKeyOfEntry } from "../indexes/layout.ts";
import { type Key, type KeyVersion, rangeOf } from "../range.ts";
import type { DoubtSource } from "./index_doubts.ts";

/** Reading this many bytes of a record takes about as long as passing another record. */
const BYTES_PER_PASS = { stored: KIB, remembered: 64 * KIB };
/** The node remembers the texts of a record from this size on. */
const REMEMBERED_BYTES_MIN = 8 * KIB;
/** The memory of a divided code unit, with its mark. Most texts have fewer of them than bytes. */
const LETTER_BYTES = 3;

export interface TextSource
  extends Pick<DoubtSource, "scan" | "point" | "values"> {
  /** See `View.batches`. */
  readonly batches?: FileBatches | null;
}

export interface TextOptions {
  readonly search: Search | SearchOf16;
  readonly place: FoundIndex;
  readonly source: TextSource;
}

export class SearchTexts {
  /** The work so far, as a number of passed records. */
  overhead = 0;
  readonly #options: TextOptions;
  #rules: EntryRules | undefined;

  constructor(options: TextOptions) {
    this.#options = options;
  }

  /** True if the record of an entry matches. False also if the record has expired and is hidden. */
  *match(entry: Key, meter: Meter): Steps<boolean> {
    const { source, place, search } = this.#options, at = source.point;
    const range = rangeOf(recordKeyOfEntry(entry, place));
    const [record] = source.scan(range, { at, keysMax: 1 }).metas;
    if (record === undefined) return false;
    if (search instanceof Search && record.valueBytes >= REMEMBERED_BYTES_MIN) {
      const pieces = yield* this.#remembered(record, meter);
      if (pieces !== null) return yield* search.isAmong(pieces, meter);
    }
    const fields = yield* this.#read(record, meter);
    return yield* search.isIn(fields, this.#rules!.words);
  }

  *#read(record: KeyVersion, meter: Meter): Steps<RecordFields> {
    const { source, place } = this.#options;
    if (meter(workToRead(record.valueBytes))) yield;
    this.overhead += Math.floor(record.valueBytes / BYTES_PER_PASS.stored);
    const fields = new RecordFields(
      [this.#rules ??= rulesOf(place.index)],
      meter,
    );
    yield* fields.parse(source.values([record], source.point)[0]!);
    return fields;
  }

  /** The divided texts of a record, from the cache or for the cache; null if they don't fit. */
  *#remembered(
    record: KeyVersion,
    meter: Meter,
  ): Steps<readonly DividedText[] | null> {
    const { source, place } = this.#options, { revision } = source.point;
    const cache = source.batches;
    if (!cache || LETTER_BYTES * record.valueBytes > cache.itemBytesMax) {
      return null;
    }
    // The first field of the index names the paths of its texts.
    const id = `${record.position} ${place.index.fields[0]}`;
    const known = cache.textsOf(id, revision);
    this.overhead += Math.floor(record.valueBytes / BYTES_PER_PASS.remembered);
    if (known !== undefined) return known.pieces;
    const fields = yield* this.#read(record, meter), pieces: DividedText[] = [];
    let bytes = 0;
    for (const piece of piecesOf(fields, this.#rules!.words)) {
      if (!piece) {
        yield;
        continue;
      }
      pieces.push(piece);
      bytes += ARRAY_BYTES + LETTER_BYTES * piece.letters.length;
      if (bytes > cache.itemBytesMax) return null;
    }
    // Meanwhile, a snapshot may have replaced the file, or a compaction may have passed the view.
    if (source.batches === cache) {
      cache.addTexts(id, { pieces, bytes, revision });
    }
    return pieces;
  }
}
