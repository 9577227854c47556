/**
 * The frames of HTTP/2 (RFC 9113): their types, flags, settings and error codes, a reader and a
 * writer.
 *
 * ```text
 *   frame   length │ type │ flags │ stream id │ payload
 *             3        1      1         4
 * ```
 *
 * @module
 */

import { ByteBuffer, uint32 } from "./byte_buffer.ts";
import { type HeaderList, HpackEncoder } from "./hpack.ts";

export const PREFACE = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
export const FRAME_HEADER_BYTES = 9;
/** The largest payload that both sides accept by default. */
export const FRAME_BYTES_MAX = 16_384;
export const WINDOW_BYTES_DEFAULT = 65_535;
export const WINDOW_BYTES_MAX = 2 ** 31 - 1;
export const STREAM_ID_MAX = 2 ** 31 - 1;

export const DATA = 0;
export const HEADERS = 1;
export const PRIORITY = 2;
export const RST_STREAM = 3;
export const SETTINGS = 4;
export const PUSH_PROMISE = 5;
export const PING = 6;
export const GOAWAY = 7;
export const WINDOW_UPDATE = 8;
export const CONTINUATION = 9;

export const END_STREAM = 0x1;
export const ACK = 0x1;
export const END_HEADERS = 0x4;
export const PADDED = 0x8;
export const HAS_PRIORITY = 0x20;

export const HEADER_TABLE_SIZE = 1;
export const ENABLE_PUSH = 2;
export const MAX_CONCURRENT_STREAMS = 3;
export const INITIAL_WINDOW_SIZE = 4;
export const MAX_FRAME_SIZE = 5;
export const MAX_HEADER_LIST_SIZE = 6;

export const NO_ERROR = 0;
export const PROTOCOL_ERROR = 1;
export const INTERNAL_ERROR = 2;
export const FLOW_CONTROL_ERROR = 3;
export const STREAM_CLOSED = 5;
export const FRAME_SIZE_ERROR = 6;
export const REFUSED_STREAM = 7;
export const CANCEL = 8;
export const COMPRESSION_ERROR = 9;
export const ENHANCE_YOUR_CALM = 11;

// ------------------------------------------------------------------ reading
// Splits received bytes into frames, and joins the fragments of header blocks.

export interface Frame {
  readonly type: number;
  readonly flags: number;
  readonly streamId: number;
  /** A view of the received bytes. For HEADERS, the whole block without padding and priority. */
  readonly payload: Uint8Array;
}

/** The peer has broken the protocol, and the connection must be closed. */
export class ConnectionError extends Error {
  /** An error code of HTTP/2, or a status of HTTP/1.1. */
  readonly code: number;

  constructor(code: number, reason: string) {
    super(reason);
    this.code = code;
  }
}

export function protocolError(reason: string): never {
  throw new ConnectionError(PROTOCOL_ERROR, reason);
}

export function sizeError(name: string): never {
  const reason = `${name} has the wrong size`;
  throw new ConnectionError(FRAME_SIZE_ERROR, reason);
}

/** Checks a window that the peer has set or enlarged. */
export function checkWindow(bytes: number): void {
  if (bytes <= WINDOW_BYTES_MAX) return;
  throw new ConnectionError(FLOW_CONTROL_ERROR, "a window above 2^31-1");
}

/**
 * Checks that a stream's priority doesn't depend on the stream itself (RFC 9113, 5.3.1). Apart from
 * this check, dkv ignores priorities.
 */
export function checkDependency(streamId: number, payload: Uint8Array): void {
  if ((uint32(payload, 0) & 0x7fff_ffff) === streamId) {
    protocolError("a stream depends on itself");
  }
}

/** A header block whose last CONTINUATION frame hasn't arrived yet. */
interface PartialBlock {
  readonly streamId: number;
  readonly flags: number;
  readonly fragments: ByteBuffer;
}

const NO_BYTES = new Uint8Array(0);
/**
 * An incomplete DATA frame is passed on in parts once this much of its payload has arrived. Joining
 * the parts would allocate a large message once more. Smaller parts wait, so that a peer that sends
 * a frame byte by byte doesn't seem to make progress.
 */
const DATA_PART_BYTES_MIN = 256;

export class FrameReader {
  readonly #blockBytesMax: number;
  readonly #onNuisance: () => void;
  #hasPreface: boolean;
  /** The beginning of a frame that has not arrived completely. */
  #rest = NO_BYTES;
  #block: PartialBlock | null = null;

  /**
   * `onNuisance` is called for each CONTINUATION frame, so that the connection can stop a flood of
   * them (see `flood_guard.ts`).
   */
  constructor(
    { expectsPreface, blockBytesMax, onNuisance }: {
      expectsPreface: boolean;
      blockBytesMax: number;
      onNuisance: () => void;
    },
  ) {
    this.#hasPreface = !expectsPreface;
    this.#blockBytesMax = blockBytesMax;
    this.#onNuisance = onNuisance;
  }

  /** The memory that an incomplete frame or header block takes. */
  get partialBytes(): number {
    return this.#rest.length + (this.#block?.fragments.capacity ?? 0);
  }

  /**
   * Calls `onFrame` for each complete frame. An incomplete frame is kept until later calls complete
   * it, but a large DATA frame may be reported as several smaller DATA frames.
   *
   * @throws {ConnectionError}
   */
  read(bytes: Uint8Array, onFrame: (frame: Frame) => void): void {
    let at = 0;
    // If the previous call has left an incomplete frame, copy just the bytes that complete it:
    // first its head, which has the length, and then its payload. The other frames need no copy.
    while (this.#rest.length > 0 && at < bytes.length) {
      const rest = this.#rest;
      const wanted = !this.#hasPreface ? PREFACE.length : FRAME_HEADER_BYTES +
        (rest.length < FRAME_HEADER_BYTES ? 0 : uint32(rest, 0) >>> 8);
      const more = bytes.subarray(at, at += wanted - rest.length);
      if (more.length >= DATA_PART_BYTES_MIN && this.#isDivisible(rest)) {
        this.#passOnPart(rest, { payload: more, onFrame });
        continue;
      }
      const joined = new Uint8Array(rest.length + more.length);
      joined.set(rest);
      joined.set(more, rest.length);
      this.#readFrames(joined, onFrame);
    }
    if (at < bytes.length) {
      this.#readFrames(at === 0 ? bytes : bytes.subarray(at), onFrame);
    }
  }

  #readFrames(data: Uint8Array, onFrame: (frame: Frame) => void): void {
    let at = this.#hasPreface ? 0 : this.#readPreface(data);
    while (this.#hasPreface && at + FRAME_HEADER_BYTES <= data.length) {
      const length = uint32(data, at) >>> 8;
      if (length > FRAME_BYTES_MAX) sizeError("a frame");
      const start = at + FRAME_HEADER_BYTES;
      if (start + length > data.length) break;
      const received = {
        type: data[at + 3]!,
        flags: data[at + 4]!,
        streamId: uint32(data, at + 5) & 0x7fff_ffff,
        payload: data.subarray(start, start + length),
      };
      at = start + length;
      const whole = this.#joinBlock(received);
      if (whole !== null) onFrame(whole);
    }
    const start = at + FRAME_HEADER_BYTES;
    if (data.length - start >= DATA_PART_BYTES_MIN) {
      const head = data.subarray(at, start);
      if (this.#isDivisible(head)) {
        return this.#passOnPart(head, {
          payload: data.subarray(start),
          onFrame,
        });
      }
    }
    this.#rest = at === data.length ? NO_BYTES : data.slice(at);
  }

  /** True if `head` is exactly the header of a DATA frame that can be passed on in parts. */
  #isDivisible(head: Uint8Array): boolean {
    return head.length === FRAME_HEADER_BYTES && head[3] === DATA &&
      (head[4]! & PADDED) === 0 && this.#block === null;
  }

  /** Reports the next `payload` of a DATA frame, and keeps a header for the missing payload. */
  #passOnPart(
    head: Uint8Array,
    { payload, onFrame }: {
      payload: Uint8Array;
      onFrame: (frame: Frame) => void;
    },
  ): void {
    const missing = (uint32(head, 0) >>> 8) - payload.length;
    this.#rest = missing === 0 ? NO_BYTES : new Uint8Array(head);
    if (missing > 0) this.#rest.set([missing >> 16, missing >> 8, missing]);
    // Only the last part may end the stream.
    const flags = missing === 0 ? head[4]! : 0;
    const streamId = uint32(head, 5) & 0x7fff_ffff;
    onFrame({ type: DATA, flags, streamId, payload });
  }

  #readPreface(data: Uint8Array): number {
    const { length } = PREFACE;
    for (let i = 0; i < Math.min(length, data.length); i++) {
      if (data[i] !== PREFACE.charCodeAt(i)) {
        protocolError("no HTTP/2 preface");
      }
    }
    this.#hasPreface = data.length >= length;
    return this.#hasPreface ? length : 0;
  }

  /** Returns the frame, or null if it is only a part of a header block. */
  #joinBlock(received: Frame): Frame | null {
    const { type, flags, streamId } = received;
    const block = this.#block;
    const isContinuation = type === CONTINUATION;
    if (
      isContinuation !== (block !== null) ||
      (block !== null && block.streamId !== streamId)
    ) protocolError("a header block is interrupted");
    if (type !== HEADERS && !isContinuation) return received;
    const payload = isContinuation ? received.payload : fragmentOf(received);
    const isWhole = (flags & END_HEADERS) !== 0;
    if (payload.length + (block?.fragments.length ?? 0) > this.#blockBytesMax) {
      const reason = `headers of more than ${this.#blockBytesMax} bytes`;
      throw new ConnectionError(ENHANCE_YOUR_CALM, reason);
    }
    if (block !== null) this.#onNuisance();
    else if (isWhole) return { type, flags, streamId, payload };
    const first = block ?? { streamId, flags, fragments: new ByteBuffer() };
    first.fragments.append(payload);
    this.#block = isWhole ? null : first;
    if (!isWhole) return null;
    const whole = first.fragments.take();
    return { type: HEADERS, flags: first.flags, streamId, payload: whole };
  }
}

/** The fragment of a header block in a HEADERS frame. */
function fragmentOf({ flags, streamId, payload }: Frame): Uint8Array {
  if (streamId === 0) protocolError("HEADERS without a stream");
  const content = (flags & PADDED) === 0 ? payload : unpadded(payload);
  if ((flags & HAS_PRIORITY) === 0) return content;
  if (content.length < 5) sizeError("HEADERS");
  checkDependency(streamId, content);
  return content.subarray(5);
}

export function unpadded(payload: Uint8Array): Uint8Array {
  const padding = payload[0] ?? payload.length;
  if (padding >= payload.length) protocolError("more padding than payload");
  return payload.subarray(1, payload.length - padding);
}

// ------------------------------------------------------------------ writing
// Writes frames into a buffer that is sent as a whole.

export class FrameWriter extends ByteBuffer {
  readonly encoder = new HpackEncoder();
  readonly #block = new ByteBuffer();

  settings(settings: readonly (readonly [id: number, value: number])[]): void {
    this.#head(SETTINGS, { length: 6 * settings.length });
    for (const [id, value] of settings) {
      this.byte(id >> 8);
      this.byte(id);
      this.uint32(value);
    }
  }

  settingsAck(): void {
    this.#head(SETTINGS, { length: 0, flags: ACK });
  }

  headers(
    streamId: number,
    { headers, isEnd }: { headers: HeaderList; isEnd: boolean },
  ): void {
    const block = this.#block;
    this.encoder.encode(block, headers);
    let type = HEADERS;
    let at = 0;
    do {
      const end = Math.min(at + FRAME_BYTES_MAX, block.length);
      const endStream = isEnd && type === HEADERS ? END_STREAM : 0;
      const flags = (end === block.length ? END_HEADERS : 0) | endStream;
      this.#head(type, { length: end - at, streamId, flags });
      this.appendFrom(block, at, end);
      type = CONTINUATION;
      at = end;
    } while (at < block.length);
    this.#block.clear();
  }

  /** The head of a DATA frame; the caller appends as many bytes as it announces. */
  dataHead(streamId: number, length: number, isEnd: boolean): void {
    const flags = isEnd ? END_STREAM : 0;
    this.#head(DATA, { length, streamId, flags });
  }

  reset(streamId: number, code: number): void {
    this.#head(RST_STREAM, { length: 4, streamId });
    this.uint32(code);
  }

  windowUpdate(streamId: number, bytes: number): void {
    this.#head(WINDOW_UPDATE, { length: 4, streamId });
    this.uint32(bytes);
  }

  /** An acknowledgement repeats the payload of the peer's ping; a new ping has any 8 bytes. */
  ping(payload: Uint8Array, isAck: boolean): void {
    this.#head(PING, { length: 8, flags: isAck ? ACK : 0 });
    this.append(payload);
  }

  goAway(lastStreamId: number, code: number): void {
    this.#head(GOAWAY, { length: 8 });
    this.uint32(lastStreamId);
    this.uint32(code);
  }

  #head(
    type: number,
    { length, streamId = 0, flags = 0 }: {
      length: number;
      streamId?: number;
      flags?: number;
    },
  ): void {
    this.uint32(length << 8 | type);
    this.byte(flags);
    this.uint32(streamId);
  }
}
