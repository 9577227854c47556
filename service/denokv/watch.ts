/**
 * The response to a watch request of Deno KV: a stream of frames, each with the state of all
 * watched keys at one revision.
 *
 * A frame is created only when the connection can send it. So a slow client doesn't need a buffer:
 * it gets several changes in one frame.
 *
 * @module
 */

import { encode } from "../../base/encoding/protobuf.ts";
import { writeWatchOutput } from "../../proto/generated/kvconnect.ts";
import { type DataCall, fromEntry } from "./convert.ts";
import type { BodySource } from "../server/http_routes.ts";
import { rangeOf } from "../../store/range.ts";
import { entryBytes } from "../../store/result.ts";
import { keyAccess } from "../../cluster/group/read_gate.ts";

/** An empty frame is sent after this time without changes. */
const PING_MS = 5000;
/** A frame begins with the size of its message, in little-endian order. */
const PREFIX_BYTES = 4;
const PING = new Uint8Array(PREFIX_BYTES);

export class KeysWatch implements BodySource {
  readonly #keys: readonly string[];
  readonly #options: DataCall;
  readonly #watches = new DisposableStack();
  /** True if the state has changed since the last frame. */
  #isDirty = true;
  #wake: (() => void) | null = null;

  /**
   * Starts to watch keys of the store. Await `KeyValueService.admit` first, which checks the
   * permissions and brings the replica up to date for the first frame.
   *
   * @throws {DkvError} OVERLOADED
   */
  constructor(keys: readonly string[], options: DataCall) {
    this.#keys = keys;
    this.#options = options;
    try {
      for (const key of new Set(keys)) this.#watch(key);
    } catch (error) {
      this.stop();
      throw error;
    }
  }

  #watch(key: string): void {
    const { service, caller } = this.#options;
    const { stop } = service.watch({
      caller,
      range: rangeOf(key),
      fromRevision: service.replica.store.revision + 1,
      deliver: (events) => {
        if (events.length > 0) {
          this.#isDirty = true;
          this.#wake?.();
        }
        return true;
      },
      // If the store cancels the watch, end the response. The client then sends a new request,
      // whose first frame has the current state, so it misses nothing. If it has lost its
      // permission, the new request gets the error.
      cancel: () => this.stop(),
    });
    this.#watches.defer(stop);
  }

  stop(): void {
    this.#watches.dispose();
    this.#wake?.();
  }

  /** Waits for the next frame; null at the end. */
  async next(): Promise<Uint8Array | null> {
    if (!this.#isDirty && !this.#watches.disposed) {
      const { promise, resolve } = Promise.withResolvers<void>();
      const timer = setTimeout(resolve, PING_MS);
      this.#wake = resolve;
      await promise;
      clearTimeout(timer);
    }
    if (this.#watches.disposed) return null;
    if (!this.#isDirty) return PING;
    this.#isDirty = false;
    try {
      return this.#frame();
    } catch (error) {
      this.stop();
      this.#options.onError(error);
      return null;
    }
  }

  #frame(): Uint8Array {
    const { service, caller, database } = this.#options;
    const keys = this.#keys.map((key) => {
      // An expired key stays in the frames until the log deletes it. If it were hidden before, and
      // a renewal were applied afterwards, no event would tell the client that the key is back.
      const access = keyAccess(key);
      const entry = service.gate.get(access, { caller });
      if (entry !== null) {
        service.reads.countSent(entryBytes(entry), access, this.#options);
      }
      const entryIfChanged = entry && fromEntry(entry, database);
      // With `changed: false`, clients would treat an unchanged key as if it didn't exist.
      return { changed: true, entryIfChanged };
    });
    const message = encode(writeWatchOutput, { status: "readSuccess", keys });
    const frame = new Uint8Array(PREFIX_BYTES + message.length);
    new DataView(frame.buffer).setUint32(0, message.length, true);
    frame.set(message, PREFIX_BYTES);
    return frame;
  }
}
