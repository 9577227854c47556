/**
 * Packs the ranks and versions of a batch into the typed arrays of a `CachedBatch`
 * (`../batch_cache.ts`), and reads the ranks back.
 *
 * @module
 */

import { decodeLeniently } from "../../base/encoding/utf8.ts";
import type { CachedBatch } from "../batch_cache.ts";
import {
  ARRAY_BYTES,
  bytesOfColumns,
  type FieldColumns,
} from "../field_columns.ts";
import { firstFailing } from "../lsm/layer.ts";
import type { KeyVersion } from "../range.ts";
import { boundaryAfter, type WalkedPart } from "./scan_candidates.ts";

const ENCODER = new TextEncoder();

/** The fields of a batch's rows at a revision. */
interface Contents {
  readonly fields: FieldColumns;
  readonly revision: number;
}

/** Packs a part with at least one record. */
export function packed(
  { records, ranks, hashes }: WalkedPart,
  { fields, revision, reverse }: Contents & { reverse: boolean },
): CachedBatch {
  const { length } = records, first = ranks[0]!, last = ranks.at(-1)!;
  // The boundary before a rank is the boundary after that rank in the opposite direction.
  const from = boundaryAfter(first, !reverse),
    to = boundaryAfter(last, reverse);
  // The ranks are sorted, so a prefix of the first and the last rank is a prefix of all ranks.
  let shared = 0;
  while (shared < first.length && first[shared] === last[shared]) shared++;
  const rankEnds = new Uint32Array(length);
  const positions = new Float64Array(length);
  for (let row = 0, end = 0; row < length; row++) {
    rankEnds[row] = end += ranks[row]!.length - shared;
    positions[row] = records[row]!.position;
  }
  const arrays = {
    ranks: ENCODER.encode(ranks.map((rank) => rank.slice(shared)).join("")),
    rankEnds,
    positions,
    hashes: new Int32Array(hashes),
  };
  // An estimate of the batch's memory, which counts against the limit of the cache.
  const bytes = Object.values(arrays).reduce(
    (sum, { byteLength }) => sum + ARRAY_BYTES + byteLength,
    4 * ARRAY_BYTES + 3 * (from.length + to.length) + bytesOfColumns(fields),
  );
  return {
    from,
    to,
    revision,
    bytes,
    valueBytes: valueBytesOf(records),
    prefix: first.slice(0, shared),
    fields,
    ...arrays,
  };
}

/** A copy of a batch in which some rows have other `versions`. Their old sizes still count. */
export function withVersions(
  batch: CachedBatch,
  { versions, fields, revision }: Contents & {
    versions: ReadonlyMap<number, KeyVersion>;
  },
): CachedBatch {
  const positions = batch.positions.slice();
  for (const [row, { position }] of versions) positions[row] = position;
  return {
    ...batch,
    revision,
    bytes: batch.bytes - bytesOfColumns(batch.fields) + bytesOfColumns(fields),
    valueBytes: batch.valueBytes + valueBytesOf([...versions.values()]),
    fields,
    positions,
  };
}

export function valueBytesOf(records: readonly KeyVersion[]): number {
  return records.reduce((sum, { valueBytes }) => sum + valueBytes, 0);
}

/** The ranks of a batch. They are decoded when the first of them is needed. */
export class BatchRanks {
  readonly #batch: CachedBatch;
  readonly #reverse: boolean;
  #text: string | undefined;

  constructor(batch: CachedBatch, { reverse }: { reverse: boolean }) {
    this.#batch = batch;
    this.#reverse = reverse;
  }

  at(row: number): string {
    const { prefix, ranks, rankEnds } = this.#batch;
    const text = this.#text ??= decodeLeniently(ranks);
    return prefix +
      text.slice(row === 0 ? 0 : rankEnds[row - 1], rankEnds[row]);
  }

  /** The number of rows that a scan passes before a boundary. */
  countBefore(boundary: string): number {
    const { length } = this.#batch.rankEnds;
    return firstFailing(
      length,
      (row) => this.at(row) < boundary !== this.#reverse,
    );
  }

  /** Undefined if no row has this rank. */
  rowOf(rank: string): number | undefined {
    const row = this.countBefore(boundaryAfter(rank, this.#reverse)) - 1;
    return row >= 0 && this.at(row) === rank ? row : undefined;
  }
}
