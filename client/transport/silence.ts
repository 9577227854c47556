/**
 * Decides when a call counts as dead, because not even its heartbeats arrive
 * (`proto/formats/heartbeat.ts`).
 *
 * Silence is counted in the ticks of the channel's timer, one per second (`channel.ts`), and not
 * read from a clock. A program that blocks its event loop for a minute thus counts one tick, and
 * then reads the heartbeats that have waited.
 *
 * @module
 */

import { SILENT_TICKS_MAX } from "../../proto/formats/heartbeat.ts";

/**
 * The slowest upload that is expected. A node may send nothing before it has the whole request, so
 * a request gets one more tick for this many of its bytes.
 */
const UPLOAD_BYTES_PER_TICK = 16 * 1024;

/** The silence of one call. */
export class Silence {
  #ticks = 0;
  /** The bytes of the request; null once the response has begun. */
  #uploadBytes: number | null = 0;
  #isInLargeMessage = false;

  /**
   * True if a part of a message has arrived since the last tick, and the rest is on its way. On a
   * slow link, the heartbeats of other calls may be stuck behind that message.
   */
  get isInLargeMessage(): boolean {
    return this.#isInLargeMessage;
  }

  /** Call when another HTTP request begins to carry the call. */
  restart(): void {
    this.#ticks = this.#uploadBytes = 0;
  }

  /** Call for the bytes of the request. */
  sent(bytes: number): void {
    if (this.#uploadBytes !== null) this.#uploadBytes += bytes;
  }

  /** Call for any bytes of the response. `partialBytes` is 0 unless a message is incomplete. */
  received(partialBytes: number): void {
    this.#ticks = 0;
    this.#uploadBytes = null;
    this.#isInLargeMessage = partialBytes > 0;
  }

  /**
   * Counts a tick, and returns true if the call is dead. `isExcused` says that a heartbeat could
   * not have arrived, for example because the program has paused the call.
   */
  tick({ isExcused }: { isExcused: boolean }): boolean {
    this.#isInLargeMessage = false;
    if (isExcused) return false;
    const uploadTicks = (this.#uploadBytes ?? 0) / UPLOAD_BYTES_PER_TICK;
    return ++this.#ticks > SILENT_TICKS_MAX + uploadTicks;
  }
}
