/**
 * Serves the gateway of a node of release 0.3.0 during a rolling upgrade. When that gateway passes
 * a call on, it asks for two copies of a large response: it measures the first copy, and sends the
 * second as one chunk. With only one copy, it would cut its client off.
 *
 * No later release asks for two copies. So this module, and `ByteStream.repeat`, can go once a
 * cluster can no longer have nodes of 0.3.0.
 *
 * @module
 */

import { headerOf } from "../../base/http2/headers.ts";
import type { Headers } from "../../base/http2/hpack.ts";
import { isEtcdCall } from "./call.ts";

/** The metadata with which the gateway of 0.3.0 asks for two copies. */
export const SEND_TWICE_HEADER = "dkv-send-twice";

/** A message up to this size is sent once, because that gateway can hold all of its JSON. */
const SENT_ONCE_BYTES_MAX = 64 * 1024;

/** True if the unary call with these headers gets two copies of a response of this size. */
export function isSentTwice(headers: Headers, messageBytes: number): boolean {
  return messageBytes > SENT_ONCE_BYTES_MAX &&
    headerOf(headers, SEND_TWICE_HEADER) === "1" && isEtcdCall(headers);
}
