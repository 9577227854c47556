/**
 * Buffers the input of a connection without a valid login, and handles it in small pieces, because a few
 * bytes are enough to start a call.
 *
 * The rest waits here, where it counts for the limits on memory. Pausing the socket wouldn't do: in
 * Deno 2.9.3, a paused `TLSSocket` keeps reading into a buffer without a limit.
 *
 * @module
 */

import { ByteBuffer } from "../http2/byte_buffer.ts";
import type { PacedCall } from "./request_pacer.ts";
import type { StrangerPacer } from "./stranger_pacer.ts";

export interface StrangerInputOptions {
  readonly pacer: StrangerPacer;
  /** The same that its calls pass to the pacer, so that the next piece waits for them. */
  readonly connection: object;
  readonly isUnauthenticated: () => boolean;
  readonly handle: (bytes: Uint8Array) => void;
}

const PIECE_BYTES = 1024;
/** The start of a connection doesn't wait for floods: it is enough to log in and make a call. */
const FIRST_BYTES = 1024;
const EMPTY: Uint8Array = new Uint8Array(0);

export class StrangerInput {
  readonly #options: StrangerInputOptions;
  /** Waits from `#at` on. */
  #data = EMPTY;
  #at = 0;
  /** Follows `#data`. */
  #later: ByteBuffer | null = null;
  #handledBytes = 0;
  /** The step that the pacer will run. */
  #next: PacedCall | null = null;

  constructor(options: StrangerInputOptions) {
    this.#options = options;
  }

  get waitingBytes(): number {
    return this.#data.length - this.#at + (this.#later?.length ?? 0);
  }

  get memoryBytes(): number {
    return this.#data.length + (this.#later?.capacity ?? 0);
  }

  push(data: Uint8Array): void {
    if (this.#data.length === 0) this.#data = data;
    else (this.#later ??= new ByteBuffer()).append(data);
    this.#schedule();
  }

  /** Call when the connection is closed. */
  clear(): void {
    const { pacer, connection } = this.#options;
    if (this.#next !== null) pacer.remove(this.#next, connection);
    this.#next = null;
    this.#data = EMPTY;
    this.#at = 0;
    this.#later = null;
  }

  #schedule(): void {
    if (this.#next !== null) return;
    const { pacer, connection } = this.#options;
    this.#next = { step: () => this.#step() };
    if (this.#handledBytes < FIRST_BYTES) pacer.runFirst(this.#next);
    else pacer.run(this.#next, connection);
  }

  #step(): false {
    this.#next = null;
    this.#handle(PIECE_BYTES);
    while (this.waitingBytes > 0 && !this.#options.isUnauthenticated()) {
      this.#handle(Infinity);
    }
    if (this.waitingBytes > 0) this.#schedule();
    return false;
  }

  #handle(bytesMax: number): void {
    // A copy, because a view would keep all of the data in memory.
    const piece = new Uint8Array(
      this.#data.subarray(this.#at, this.#at + bytesMax),
    );
    this.#at += piece.length;
    if (this.#at === this.#data.length) {
      this.#data = this.#later?.take() ?? EMPTY;
      this.#at = 0;
      this.#later = null;
    }
    this.#handledBytes += piece.length;
    this.#options.handle(piece);
  }
}
