/**
 * Writes and reads single HTTP/2 frames, also invalid ones, and plays the peer of a connection.
 *
 *     const peer = new Peer("server");
 *     const { events, frames } = peer.send(headers(1), data(1, 5, END_STREAM));
 *
 * @module
 */

import { ByteBuffer } from "../../../base/http2/byte_buffer.ts";
import { Http2Connection } from "../../../base/http2/connection.ts";
import * as frame from "../../../base/http2/frame.ts";
import { type Headers, HpackEncoder } from "../../../base/http2/hpack.ts";
import type { Http2Event, Http2Limits } from "../../../base/http2/stream.ts";
import { joinBytes } from "../../../base/encoding/bytes.ts";

export const REQUEST: Headers = [
  ...[":method", "POST", ":scheme", "http", ":path", "/test.Echo/Echo"],
  ...["content-type", "application/grpc", "te", "trailers"],
];
export const RESPONSE: Headers = [":status", "200"];

export function concat(...pieces: readonly Uint8Array[]): Uint8Array {
  return joinBytes(pieces);
}

export function uint32(value: number): Uint8Array {
  const bytes = new Uint8Array(4);
  setUint32(bytes, { at: 0, value });
  return bytes;
}

function setUint32(
  bytes: Uint8Array,
  { at, value }: { at: number; value: number },
): void {
  for (let shift = 24; shift >= 0; shift -= 8) bytes[at++] = value >> shift;
}

export function frameOf(
  type: number,
  { streamId = 0, flags = 0, payload = new Uint8Array(0) }: {
    streamId?: number;
    flags?: number;
    payload?: Uint8Array;
  } = {},
): Uint8Array {
  const bytes = new Uint8Array(9 + payload.length);
  setUint32(bytes, { at: 0, value: payload.length << 8 | type });
  bytes[4] = flags;
  setUint32(bytes, { at: 5, value: streamId });
  bytes.set(payload, 9);
  return bytes;
}

/** A header block that neither uses nor changes the table. */
export function blockOf(list: Headers): Uint8Array {
  const buffer = new ByteBuffer();
  new HpackEncoder().encode(buffer, { constant: [], variable: list });
  return buffer.take();
}

export function headers(
  streamId: number,
  list: Headers = REQUEST,
  flags = 0,
): Uint8Array {
  return frameOf(frame.HEADERS, {
    streamId,
    flags: flags | frame.END_HEADERS,
    payload: blockOf(list),
  });
}

export function data(streamId: number, length = 1, flags = 0): Uint8Array {
  const payload = new Uint8Array(length);
  return frameOf(frame.DATA, { streamId, flags, payload });
}

export function reset(streamId: number, code = frame.CANCEL): Uint8Array {
  return frameOf(frame.RST_STREAM, { streamId, payload: uint32(code) });
}

export function windowUpdate(streamId: number, bytes: number): Uint8Array {
  const payload = uint32(bytes);
  return frameOf(frame.WINDOW_UPDATE, { streamId, payload });
}

export function settings(...pairs: readonly [number, number][]): Uint8Array {
  const payload = concat(
    ...pairs.map(([id, value]) => concat(Uint8Array.of(0, id), uint32(value))),
  );
  return frameOf(frame.SETTINGS, { payload });
}

export function preface(): Uint8Array {
  return new TextEncoder().encode(frame.PREFACE);
}

/** Splits the output of a connection, without a preface. */
export function parse(bytes: Uint8Array): frame.Frame[] {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const frames: frame.Frame[] = [];
  for (let at = 0; at < bytes.length;) {
    const start = at + frame.FRAME_HEADER_BYTES;
    const end = start + (view.getUint32(at) >>> 8);
    frames.push({
      type: bytes[at + 3]!,
      flags: bytes[at + 4]!,
      streamId: view.getUint32(at + 5),
      payload: bytes.slice(start, end),
    });
    at = end;
  }
  return frames;
}

/** Sends raw frames to a connection, after a valid beginning. */
export class Peer {
  readonly connection: Http2Connection<null>;

  constructor(role: "server" | "client", limits: Partial<Http2Limits> = {}) {
    this.connection = new Http2Connection(role, {
      streamsMax: 10,
      headerBytesMax: 20_000,
      windowBytes: frame.WINDOW_BYTES_DEFAULT,
      ...limits,
    });
    this.connection.takeOutput();
    const start = role === "server" ? [preface(), settings()] : [settings()];
    this.send(...start);
  }

  /** Returns the events of the connection, and the frames that it has sent. */
  send(
    ...frames: readonly Uint8Array[]
  ): { events: Http2Event<null>[]; frames: frame.Frame[] } {
    const events = this.connection.receive(concat(...frames));
    return { events, frames: parse(this.connection.takeOutput()) };
  }
}
