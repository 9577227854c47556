/**
 * Reads ranges for clients of Deno KV, all at one revision. A response has no pages and may be large,
 * so it is read and encoded in steps.
 *
 * @module
 */

import { sumBytes } from "../store/result.ts";
import { BYTES_PER_STEP } from "../store/range_read.ts";
import type { Steps } from "../base/scheduler.ts";
import { lengthOf, type Pieces } from "../base/bytes.ts";
import type { Caller } from "../store/caller.ts";
import { LIMITS } from "../base/limits.ts";
import { DkvError } from "../base/errors.ts";
import type { KeyValueService } from "../service/key_value_service.ts";
import type { CallHandle } from "../base/call.ts";
import { entryKey, entryPrefixLength } from "../store/denokv_keys.ts";
import {
  decodeStoredValue,
  isExpired,
  toVersionstamp,
} from "../store/denokv_value.ts";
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

/** A page takes about as long as reading this much, even if it has only a few expired entries. */
const PAGE_COST_BYTES = 1024;

/**
 * Resolves with the encoded response.
 *
 * @throws {DkvError} REQUEST_TOO_LARGE, DEADLINE_EXCEEDED
 */
export async function snapshotRead(options: ReadOptions): Promise<Pieces> {
  const { service, reader } = options;
  await service.ready({ serializable: false, timeoutMs: null });
  return await service.reads.runSteps(() => readRanges(options), {
    reader,
    timeoutMs: null,
    kind: options.ranges.every(({ limit }) => limit === 1) ? "key" : "range",
    bytesOf: lengthOf,
  });
}

function* readRanges(
  { service, database, caller, ranges }: ReadOptions,
): Steps<Pieces> {
  const { revision } = service;
  const nowMs = Date.now();
  const prefixLength = entryPrefixLength(database);
  const outputs: Pieces[] = [];
  let bytes = 0;
  let stepBytes = 0;
  for (const range of ranges) {
    const pieces: Uint8Array[] = [];
    let start = entryKey(database, range.start);
    let end = entryKey(database, range.end);
    for (let left = range.limit; left > 0 && start < end;) {
      if (stepBytes >= BYTES_PER_STEP) {
        stepBytes = 0;
        yield;
      }
      const { entries: rows, more } = service.listNow({ start, end }, {
        caller,
        revision,
        limit: left,
        keysOnly: false,
        reverse: range.reverse,
        bytesMax: LIMITS.listPageBytes,
      });
      stepBytes += PAGE_COST_BYTES + sumBytes(rows);
      const entries: DenoKvEntry[] = [];
      for (const { key, value, modRevision } of rows) {
        const stored = decodeStoredValue(value);
        if (isExpired(stored, nowMs)) continue;
        bytes += key.length + value.length;
        const versionstamp = toVersionstamp(modRevision);
        entries.push({ key: key.slice(prefixLength), ...stored, versionstamp });
      }
      if (bytes > LIMITS.rangeBytesMax) {
        const text =
          `More than ${LIMITS.rangeBytesMax} bytes in one read: use a smaller batch size`;
        throw new DkvError("REQUEST_TOO_LARGE", text);
      }
      if (entries.length > 0) pieces.push(writeEntries(entries));
      left -= entries.length;
      if (!more) break;
      if (range.reverse) end = rows.at(-1)!.key;
      else start = `${rows.at(-1)!.key}\0`;
    }
    outputs.push(pieces);
  }
  return writeSnapshotRead(outputs);
}
