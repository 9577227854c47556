/**
 * Turns the queued data of an HTTP/2 connection's streams into DATA frames, as far as the peer's
 * flow-control windows allow (RFC 9113, section 5.2). The streams take turns, one frame each, so
 * that a large response doesn't delay the small responses behind it.
 *
 * @module
 */

import { SlidingMap } from "../collections/sliding_map.ts";
import { onSent } from "../resources/buffer_pool.ts";
import {
  checkWindow,
  FRAME_BYTES_MAX,
  FRAME_HEADER_BYTES,
  type FrameWriter,
  WINDOW_BYTES_DEFAULT,
} from "./frame.ts";
import type { Http2Stream } from "./stream.ts";

/** Data is put into frames until this many bytes wait for the socket. */
export const OUTPUT_BYTES = 256 * 1024;

export class DataScheduler<Owner> {
  readonly #output: FrameWriter;
  /** The streams that have data and room in their windows, by the numbers of their turns. */
  readonly #sendable = new SlidingMap<Http2Stream<Owner>>();
  #lastTurn = 0;
  /** The bytes that the peer still accepts on all streams together. */
  #sendWindow = WINDOW_BYTES_DEFAULT;
  #queuedBytes = 0;

  constructor(output: FrameWriter) {
    this.#output = output;
  }

  /** The data of all streams that is not in a frame yet. */
  get queuedBytes(): number {
    return this.#queuedBytes;
  }

  /** True if a stream has data that the peer's windows let it send now. */
  get canSend(): boolean {
    return this.#sendable.size > 0 && this.#sendWindow > 0;
  }

  /** Adds data to the queue of a stream. The data must not be empty. */
  enqueue(stream: Http2Stream<Owner>, data: Uint8Array): void {
    stream.queue.push(data);
    stream.queuedBytes += data.length;
    this.#queuedBytes += data.length;
    this.#schedule(stream);
  }

  /** Drops the queued data of a stream that has been closed. */
  discard(stream: Http2Stream<Owner>): void {
    this.#queuedBytes -= stream.queuedBytes;
    stream.queuedBytes = 0;
    stream.queue.length = 0;
    this.#unschedule(stream);
  }

  /**
   * Call when the peer has sent a WINDOW_UPDATE for the whole connection.
   *
   * @throws {ConnectionError} if the window becomes larger than HTTP/2 allows.
   */
  enlargeWindow(bytes: number): void {
    this.#sendWindow += bytes;
    checkWindow(this.#sendWindow);
  }

  /** Call after changing the `sendWindow` of a stream. */
  onWindowChange(stream: Http2Stream<Owner>): void {
    if (stream.sendWindow <= 0) this.#unschedule(stream);
    else this.#schedule(stream);
  }

  /**
   * Writes one DATA frame of the stream whose turn it is, and returns that stream. Returns null if
   * no stream can send, or if the output is full. The frame has the flag END_STREAM if it holds the
   * last data of a stream that ends without trailers.
   */
  writeFrame(): Http2Stream<Owner> | null {
    const output = this.#output;
    if (this.#sendWindow <= 0 || output.length >= OUTPUT_BYTES) return null;
    const stream = this.#sendable.get(this.#sendable.first ?? 0);
    if (stream === undefined) return null;
    const isLarge =
      Math.min(stream.queuedBytes, stream.sendWindow) >= FRAME_BYTES_MAX;
    if (isLarge && output.length < FRAME_BYTES_MAX) this.#reserve();
    this.#unschedule(stream);
    this.#writeData(stream);
    this.#schedule(stream);
    return stream;
  }

  /** Gives a stream the last turn, unless the stream has a turn already or can't send. */
  #schedule(stream: Http2Stream<Owner>): void {
    if (
      stream.turn > 0 || stream.queuedBytes === 0 || stream.sendWindow <= 0
    ) return;
    stream.turn = ++this.#lastTurn;
    this.#sendable.set(stream.turn, stream);
  }

  #unschedule(stream: Http2Stream<Owner>): void {
    if (stream.turn > 0) this.#sendable.delete(stream.turn);
    stream.turn = 0;
  }

  /**
   * Grows the output buffer in one step for all frames that are about to be written, because each
   * growth copies the buffer. The size includes the heads of the frames, some room for trailers,
   * and the last frame, which may go beyond `OUTPUT_BYTES`.
   */
  #reserve(): void {
    const bytes = Math.min(this.#queuedBytes, this.#sendWindow, OUTPUT_BYTES);
    const frames = Math.ceil(bytes / FRAME_BYTES_MAX) + 1;
    const lastBytes = bytes < OUTPUT_BYTES ? 0 : FRAME_BYTES_MAX;
    const allBytes = bytes + frames * FRAME_HEADER_BYTES + lastBytes;
    this.#output.reserve(allBytes + (allBytes >> 8));
  }

  #writeData(stream: Http2Stream<Owner>): void {
    const length = Math.min(
      stream.queuedBytes,
      stream.sendWindow,
      this.#sendWindow,
      FRAME_BYTES_MAX,
    );
    const isEnd = stream.isEnding && stream.trailers === null &&
      length === stream.queuedBytes;
    const { queue } = stream;
    this.#output.dataHead(stream.id, length, isEnd);
    let left = length;
    let sent = 0;
    while (left > 0) {
      const piece = queue[sent]!;
      const start = stream.queueOffset;
      const end = Math.min(piece.length, start + left);
      const isWhole = end - start === piece.length;
      this.#output.append(isWhole ? piece : piece.subarray(start, end));
      left -= end - start;
      stream.queueOffset = end % piece.length;
      if (end < piece.length) break;
      onSent(piece);
      sent++;
    }
    // Remove all sent pieces at once, because each removal moves the rest of the queue.
    queue.splice(0, sent);
    stream.queuedBytes -= length;
    stream.sendWindow -= length;
    stream.sentBytes += length;
    this.#queuedBytes -= length;
    this.#sendWindow -= length;
    if (stream.sendWindow <= 0 || this.#sendWindow <= 0) stream.shrinkQueue();
  }
}
