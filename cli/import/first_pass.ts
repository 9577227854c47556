/**
 * Checks all records of an import before the first write. An import that the store stops halfway
 * would leave a part of the data, and would stop at the same record when it is resumed.
 *
 * @module
 */

import { SETTINGS } from "../../base/config.ts";
import { toLatin1 } from "../../base/encoding/latin1.ts";
import { formatTime } from "../../base/encoding/text.ts";
import { attemptText, DkvError, hasCode } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Client } from "../../client/client.ts";
import { LowLevel } from "../../client/low_level.ts";
import { deadlineOf, leaseOfDeadline } from "../../proto/formats/deadline.ts";
import { checkWrite } from "../../store/validate.ts";
import { ProgressBar } from "../terminal.ts";
import { inFile } from "../text_input.ts";
import { errorAt, type ImportedRecord } from "./format.ts";
import type { TotalQuota } from "./quota.ts";
import { SeenKeys } from "./seen_keys.ts";
import type { ImportSource } from "./source.ts";

/** The last moment at which a key can expire. */
const EXPIRY_MS_MAX = deadlineOf(leaseOfDeadline(Infinity));

interface FirstPassOptions {
  readonly client: Client;
  readonly signal: AbortSignal;
  readonly quota: TotalQuota;
  /** The Unix time of the cluster. Records that have expired by then need no room. */
  readonly nowMs: number;
  /** True for the rows of a table, where a repeated key would lose a row. */
  readonly needsDistinctKeys: boolean;
}

/** @throws {CommandError} with the file and the line of a record that can't be imported. */
export async function checkRecords(
  source: ImportSource,
  { client, signal, quota, nowMs, needsDistinctKeys }: FirstPassOptions,
): Promise<void> {
  const limitsRoom = Math.min(quota.keys, quota.bytes) < Infinity;
  using keys = needsDistinctKeys || limitsRoom ? new SeenKeys() : null;
  const progress = new ProgressBar("checking ");
  let count = 0;
  let largest: ImportedRecord | undefined;
  await source.each(signal, (record) => {
    checkLimits(record);
    if ((record.expiresAtMs ?? Infinity) > nowMs) keys?.add(record);
    if (record.value.length > (largest?.value.length ?? 0)) largest = record;
    progress.update(++count, source.fraction);
  }).finally(() => progress.end());
  if (signal.aborted) return;
  await inFile(source.path, async () => {
    if (needsDistinctKeys) keys?.checkDistinct();
    if (limitsRoom) keys?.checkRoom(quota);
    if (largest !== undefined) await checkSize(largest, client);
  });
}

/** Applies the limits that every cluster has. @throws {LineError} */
function checkLimits(
  record: ImportedRecord,
): void {
  const { key, value, expiresAtMs = 0 } = record;
  if (key.length === 0) throw errorAt(record, "The key is empty");
  if (key.length > LIMITS.keyBytesMax) {
    throw errorAt(
      record,
      `The key is too large: ${key.length} bytes, at most ${LIMITS.keyBytesMax} (keyBytesMax)`,
    );
  }
  if (expiresAtMs > EXPIRY_MS_MAX) {
    throw errorAt(
      record,
      `A key can't expire after ${formatTime(EXPIRY_MS_MAX)}`,
    );
  }
  try {
    checkWrite(
      {
        type: "store",
        key: toLatin1(key),
        valueBytes: value.length,
        lease: 0n,
      },
      LIMITS.valueBytesMax,
    );
  } catch (error) {
    if (!(error instanceof DkvError)) throw error;
    throw errorAt(record, error.message);
  }
}

/**
 * Asks the cluster whether a record exceeds its setting `requestBytesMax`. A node checks the sizes
 * in both branches of a transaction, so a put in the branch that never runs gets the answer.
 *
 * @throws {LineError}
 */
async function checkSize(
  record: ImportedRecord,
  client: Client,
): Promise<void> {
  const { key, value } = record;
  if (value.length <= SETTINGS.requestBytesMax.min) return;
  try {
    await new LowLevel(client).transact({
      then: [],
      else: [{ type: "put", key, value }],
    });
  } catch (error) {
    if (!hasCode(error, "VALUE_TOO_LARGE", "REQUEST_TOO_LARGE")) throw error;
    throw errorAt(record, attemptText(error));
  }
}
