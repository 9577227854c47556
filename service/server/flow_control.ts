/**
 * Keeps a slow or eager client from filling a node's memory with the messages of a stream. The
 * handlers of watches, pipelines and renewals of leases use it.
 *
 * @module
 */

import type { Cancel } from "../../base/time/clock.ts";
import type { Budget } from "../../base/resources/budget.ts";
import type { DuplexStream, EncodedResponse } from "./call.ts";
import { LIMITS } from "../../base/limits.ts";

/**
 * Sends the responses of a stream at the pace of the client: after `write`, check `hasRoom` before
 * you create the next response.
 */
export class ResponseWriter<Response = unknown> {
  readonly #call: DuplexStream<unknown, Response>;
  readonly #onRoom: () => void;
  readonly #unsentBytes: Budget | undefined;
  #cancelWait: Cancel | null = null;

  /**
   * `onRoom` is called when `hasRoom` becomes true again. If the node's budget `unsentBytes` is
   * given, `hasRoom` is also false while that budget is exceeded.
   */
  constructor(
    call: DuplexStream<unknown, Response>,
    onRoom: () => void = () => {},
    unsentBytes?: Budget,
  ) {
    this.#call = call;
    this.#onRoom = onRoom;
    this.#unsentBytes = unsentBytes;
    call.on("drain", onRoom);
    call.on("close", () => this.#cancelWait?.());
  }

  /** False while the client is behind. */
  get hasRoom(): boolean {
    if (this.#call.writableNeedDrain) return false;
    if (!this.#unsentBytes?.isExceeded) return true;
    this.#cancelWait ??= this.#unsentBytes.acquire(0, () => {
      this.#cancelWait = null;
      this.#onRoom();
    });
    return false;
  }

  write(message: Response | EncodedResponse): void {
    if (!this.#call.cancelled) this.#call.write(message);
  }
}

/**
 * Pauses a stream while too many of its requests have no response. Returns a function `begin`: call
 * it for each request, and call the function that `begin` returns when that request is done.
 */
export function limitInFlight(
  call: Pick<DuplexStream, "pause" | "resume">,
): () => () => void {
  let count = 0;
  const end = () => {
    if (count-- === LIMITS.streamInFlightMax) call.resume();
  };
  return () => {
    if (++count === LIMITS.streamInFlightMax) call.pause();
    return end;
  };
}
