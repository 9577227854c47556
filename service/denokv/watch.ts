/**
 * The response to a watch request of Deno KV: a stream of frames, each with the state of all
 * watched keys at one revision.
 *
 * A frame is created only when the connection can send it. So a slow client doesn't need a buffer:
 * it gets several changes in one frame.
 *
 * @module
 */

import type { Caller } from "../../store/caller.ts";
import { type DenoKvEntry, writeWatch } from "./messages.ts";
import type { BodySource } from "../server/http_routes.ts";
import type { KeyValueService } from "../key_value_service.ts";
import { rangeOf } from "../../store/range.ts";

export interface WatchBodyOptions {
  readonly service: KeyValueService;
  /** Whose permissions count. */
  readonly caller: Caller;
  /** The watched keys, as keys of the store. */
  readonly keys: readonly string[];
  readonly read: (key: string) => DenoKvEntry | null;
  /** Called if a frame can't be created. */
  readonly onError: (error: unknown) => void;
}

/** An empty frame is sent after this time without changes. */
const PING_MS = 5000;
const PING = new Uint8Array(4);

/**
 * Starts the watches and returns the body. Await `KeyValueService.ready` first.
 *
 * @throws {DkvError} OVERLOADED
 */
export function watchBody(options: WatchBodyOptions): BodySource {
  return new KeysWatch(options);
}

class KeysWatch implements BodySource {
  readonly #options: WatchBodyOptions;
  readonly #stops: (() => void)[] = [];
  /** True if the state has changed since the last frame. */
  #isDirty = true;
  #isEnded = false;
  #wake: (() => void) | null = null;

  constructor(options: WatchBodyOptions) {
    this.#options = options;
    try {
      for (const key of new Set(options.keys)) this.#watch(key);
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
      fromRevision: service.revision + 1,
      withPrevious: false,
      noPuts: false,
      noDeletes: false,
      hasRoom: () => true,
      deliver: (events) => {
        if (events.length > 0) {
          this.#isDirty = true;
          this.#wake?.();
        }
        return true;
      },
      // The client opens a new watch, which starts with the current state, unless it is refused.
      cancel: () => this.stop(),
    });
    this.#stops.push(stop);
  }

  stop(): void {
    this.#isEnded = true;
    for (const stop of this.#stops.splice(0)) stop();
    this.#wake?.();
  }

  /** Waits for the next frame; null at the end. */
  async next(): Promise<Uint8Array | null> {
    if (!this.#isDirty && !this.#isEnded) await this.#sleep(PING_MS);
    if (this.#isEnded) return null;
    if (!this.#isDirty) return PING;
    this.#isDirty = false;
    try {
      const { keys, read } = this.#options;
      return writeWatch(keys.map(read));
    } catch (error) {
      this.stop();
      this.#options.onError(error);
      return null;
    }
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, ms);
      this.#wake = () => {
        clearTimeout(timer);
        resolve();
      };
    });
  }
}
