/**
 * Serves `snapshot_read` (`kv_connect.ts`): reads ranges for clients of Deno KV, all at one
 * revision. The protocol puts all entries into one response, which may be large, so the node reads
 * them in steps.
 *
 * In protobuf, the size of a range precedes its entries, and that size depends on how each value is
 * encoded. So the entries of a large response are read twice: to measure them, and to send them.
 *
 * @module
 */

import {
  type Encoded,
  lengthOf,
  type Parts,
} from "../../base/encoding/bytes.ts";
import { encode } from "../../base/encoding/protobuf.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import * as kv from "../../proto/generated/kvconnect.ts";
import type { RangeOperation } from "../../store/range.ts";
import type { Entry } from "../../proto/generated/kvstore.ts";
import type { RangeReader } from "../../store/reads/range_read.ts";
import { sumBytes } from "../../store/result.ts";
import { type DataCall, fromEntry } from "./convert.ts";

/** The number of the field `SnapshotReadOutput.ranges`. */
const RANGES = 1;

/** The fields of a `SnapshotReadOutput` that follow its ranges. */
const OUTPUT_END: kv.SnapshotReadOutput = {
  ranges: [],
  readDisabled: false,
  readIsStronglyConsistent: true,
  status: "readSuccess",
};

/**
 * The fixed cost of reading a page of entries, as the number of bytes that take as long to read.
 * Without it, many small ranges would count as almost no work.
 */
const PAGE_COST_BYTES = 1024;

/**
 * A response that costs at most this much is read once, in a single step, and kept in memory. A
 * larger response is read twice.
 */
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
  operations: readonly RangeOperation[],
  { service, database, reader, caller }: DataCall,
): Promise<Encoded> {
  return service.reads.respond(operations, {
    reader,
    caller,
    timeoutMs: null,
    layout: (at, ranges) =>
      layoutOf(
        operations.map((operation) => () =>
          ranges.pages({ operation, at }).map((rows) => pageOf(rows, database))
        ),
        ranges,
      ),
  });
}

type Reads = readonly (() => IteratorObject<Page>)[];

function* layoutOf(reads: Reads, ranges: RangeReader): Steps<Parts> {
  const small = readIfSmall(reads, ranges);
  if (small !== null) return outputOf(small);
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
  return outputOf(lazy);
}

/**
 * Reads and encodes all ranges at once. Null if that costs more than `FIRST_STEP_BYTES`, or takes
 * too long.
 */
function readIfSmall(reads: Reads, ranges: RangeReader): Uint8Array[][] | null {
  const all: Uint8Array[][] = [];
  let bytes = 0;
  for (const pages of reads) {
    const pieces: Uint8Array[] = [];
    for (const { piece, costBytes } of pages()) {
      bytes += costBytes;
      if (bytes > FIRST_STEP_BYTES || ranges.isTimeUp) return null;
      pieces.push(piece);
    }
    all.push(pieces);
  }
  return all;
}

function pageOf(rows: readonly Entry[], database: string): Page {
  const values = rows.map((row) => fromEntry(row, database));
  const piece = encode(kv.writeReadRangeOutput, { values });
  return { piece, costBytes: PAGE_COST_BYTES + sumBytes(rows) };
}

/** Joins the pieces of each `ReadRangeOutput` to a `SnapshotReadOutput`. */
function outputOf(ranges: readonly Parts[]): Parts {
  const parts = ranges.flatMap((range) => [
    encode((writer, bytes) => writer.head(RANGES, bytes), lengthOf(range)),
    ...range,
  ]);
  return [...parts, encode(kv.writeSnapshotReadOutput, OUTPUT_END)];
}
