/**
 * What a connection of the server knows about the calls on its streams, gRPC or not.
 *
 * @module
 */

import type { DkvError } from "../base/errors.ts";
import type { Http2Stream } from "../http2/stream.ts";

export interface StreamOwner {
  /** The memory that the request takes. */
  readonly requestBytes: number;
  /** The part of {@linkcode requestBytes} that the connection has counted. */
  countedBytes: number;
  /** True if the call may go on for as long as the client wants. */
  readonly isStream: boolean;
  /** Takes data from the client. */
  receive(data: Uint8Array, isEnd: boolean): void;
  /** The client has cancelled the call, or is gone. */
  cancel(): void;
  /** Call about once per second. */
  tick(): void;
  /** Call when queued data has been sent. */
  onSent(): void;
  fail(error: DkvError): void;
}

export type CallStream = Http2Stream<StreamOwner>;

/**
 * Replaces a call that is over. Its stream stays until the client has read the response, and must not
 * keep the request in memory, which no longer counts for the limits.
 */
export const ENDED_CALL: StreamOwner = {
  requestBytes: 0,
  countedBytes: 0,
  isStream: false,
  receive() {},
  cancel() {},
  tick() {},
  onSent() {},
  fail() {},
};
