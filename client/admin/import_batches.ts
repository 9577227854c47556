/**
 * The batches of `putMany` for `dkv import`, which paces its writes, follows their progress, and
 * goes on after a record that an index refuses.
 *
 * @module
 */

import { type KeyReader, requestsOf } from "../key_reader.ts";
import {
  type BatchedPut,
  type BatchOptions,
  PutBatches,
  putTogether,
} from "../keys/put_batches.ts";

/** @internal */
export function batchesOf<Put extends BatchedPut>(
  client: KeyReader,
  options: BatchOptions<Put>,
): PutBatches<Put> {
  return new PutBatches(requestsOf(client), options);
}

/** Writes puts with one shard key in one transaction. @internal */
export function writeBatch(
  client: KeyReader,
  puts: readonly BatchedPut[],
): Promise<void> {
  return putTogether(requestsOf(client), { puts });
}
