/**
 * Reads ranges for clients of Deno KV, all at one revision. A response has no pages and may be large,
 * so it is read in steps. Its size depends on the encodings in the values, so the entries of a large
 * response are read twice: to measure them, and to send them.
 *
 * @module
 */

import { sumBytes } from "../../store/result.ts";
import { type RangeQuery, readOf } from "../../store/range.ts";
import type { RangeReader } from "../../store/range_read.ts";
import type { Steps } from "../../base/scheduler.ts";
import type { Encoded, Parts } from "../../base/bytes.ts";
import type { Caller } from "../../store/caller.ts";
import type { KeyValueService } from "../key_value_service.ts";
import type { CallHandle } from "../../base/call.ts";
import {
  entryKey,
  entryPrefixLength,
} from "../../proto/formats/denokv_keys.ts";
import {
  decodeStoredValue,
  toVersionstamp,
} from "../../proto/formats/denokv_value.ts";
import {
  type DenoKvEntry,
  type ReadRange,
  writeEntries,
  writeSnapshotRead,
} from "./messages.ts";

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

/** A page takes about as long as reading this much, even if it has only a few entries. */
const PAGE_COST_BYTES = 1024;

/** A response that takes no longer to read than this many bytes is read only once. */
const FIRST_STEP_BYTES = 1024 * 1024;

/** Encoded entries, and the work of reading them. */
interface Page {
  readonly piece: Uint8Array;
  readonly costBytes: number;
}

/**
 * Resolves with the encoded response.
 *
 * @throws {DkvError} DEADLINE_EXCEEDED, PERMISSION_DENIED and others
 */
export function snapshotRead(
  { service, database, ranges, reader, caller }: ReadOptions,
): Promise<Encoded> {
  const operations = ranges.map(({ start, end, limit, reverse }) =>
    readOf({ start: entryKey(database, start), end: entryKey(database, end) }, {
      limit,
      sortOrder: reverse ? "descend" : "none",
    })
  );
  return service.read(operations, {
    reader,
    caller,
    timeoutMs: null,
    serializable: false,
    layout(at, ranges) {
      const options = { ranges, database };
      return layoutOf(
        operations.map((operation) => () =>
          pagesOf({ operation, at }, options)
        ),
      );
    },
  });
}

type Reads = readonly (() => Generator<Page>)[];

function* layoutOf(reads: Reads): Steps<Parts> {
  const small = readIfSmall(reads);
  if (small !== null) return writeSnapshotRead(small);
  yield;
  const lazy: Parts[] = [];
  for (const pages of reads) {
    let length = 0;
    for (const { piece } of pages()) {
      length += piece.length;
      yield;
    }
    lazy.push([{ length, pieces: () => pages().map(({ piece }) => piece) }]);
  }
  return writeSnapshotRead(lazy);
}

/** The pieces of each range; null if they take more than one step. */
function readIfSmall(reads: Reads): Uint8Array[][] | null {
  const all: Uint8Array[][] = [];
  let bytes = 0;
  for (const pages of reads) {
    const pieces: Uint8Array[] = [];
    for (const { piece, costBytes } of pages()) {
      if ((bytes += costBytes) > FIRST_STEP_BYTES) return null;
      pieces.push(piece);
    }
    all.push(pieces);
  }
  return all;
}

function* pagesOf(
  query: RangeQuery,
  { ranges, database }: { ranges: RangeReader; database: string },
): Generator<Page> {
  const prefixLength = entryPrefixLength(database);
  for (const rows of ranges.pages(query)) {
    const entries = rows.map(({ key, value, modRevision }): DenoKvEntry => ({
      key: key.slice(prefixLength),
      ...decodeStoredValue(value),
      versionstamp: toVersionstamp(modRevision),
    }));
    yield {
      piece: writeEntries(entries),
      costBytes: PAGE_COST_BYTES + sumBytes(rows),
    };
  }
}
