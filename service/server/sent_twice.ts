/**
 * Lets etcd's gateway send a unary response of any size as one chunk of HTTP/1.1, without holding
 * it in memory. Clients such as Net::Etcd 0.022 read only the first chunk.
 *
 * A chunk begins with its size, which the gateway knows only after it has printed the JSON. So the
 * gateway asks its gRPC call to send a large message twice: it measures the first copy, and passes
 * the second copy on. This also works if another node serves the call, and a write is still applied
 * only once.
 *
 * @module
 */

import { headerOf } from "../../base/http2/headers.ts";
import type { Headers } from "../../base/http2/hpack.ts";
import { isEtcdCall } from "./call.ts";

/** The metadata with which the gateway asks for two copies. */
export const SEND_TWICE_HEADER = "dkv-send-twice";

/** A message up to this size is sent once, because the gateway can hold all of its JSON. */
const SENT_ONCE_BYTES_MAX = 64 * 1024;

/** True if the unary call with these headers asks for two copies of a large response. */
export function asksForTwoCopies(headers: Headers): boolean {
  return headerOf(headers, SEND_TWICE_HEADER) === "1" && isEtcdCall(headers);
}

/** True if the unary call with these headers gets two copies of a response of this size. */
export function isSentTwice(headers: Headers, messageBytes: number): boolean {
  return messageBytes > SENT_ONCE_BYTES_MAX && asksForTwoCopies(headers);
}
