/**
 * Encodes a lease with any number of keys, for dkv's `TimeToLiveResponse` and for etcd's
 * `LeaseTimeToLiveResponse`. The keys are read page by page, while the response is sent.
 *
 * @module
 */

import type { Parts } from "../base/encoding/bytes.ts";
import { varintBytes, Writer } from "../base/encoding/protobuf.ts";
import type { Steps } from "../base/resources/scheduler.ts";
import type { LeaseOrDeadline } from "../proto/formats/deadline.ts";
import type { LeaseInfo } from "../store/timers.ts";
import type { Key } from "../store/range.ts";
import type { LeaseView } from "../store/reads/lease_view.ts";

/** The number of the field `keys` in both messages. */
const KEYS_FIELD = 5;

/**
 * Pages have their own writer. If they shared the buffers in which other responses are encoded, a
 * small response that a slow client hasn't read could keep a whole page in memory.
 */
const writer = new Writer();

/**
 * Measures the response, whose size gRPC sends first, and returns its parts. `encodeInfo` encodes
 * all fields but the keys.
 */
export function* leaseLayout(
  leases: LeaseView,
  { lease, encodeInfo }: {
    lease: LeaseOrDeadline;
    encodeInfo: (info: LeaseInfo) => Uint8Array;
  },
): Steps<Parts> {
  const { bytes, pages, ...info } = yield* leases.withKeys(lease, encodedBytes);
  const keys = { length: bytes, pieces: () => pages().map(encodePage) };
  return [encodeInfo(info), keys];
}

function encodedBytes({ length }: Key): number {
  // The field's tag, the length, and the key.
  return 1 + varintBytes(length) + length;
}

function encodePage(keys: readonly Key[]): Uint8Array {
  writer.reset();
  for (const key of keys) writer.latin1(KEYS_FIELD, key);
  return writer.finish();
}
