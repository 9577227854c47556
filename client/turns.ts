/**
 * Lets calls on the same key go one after the other. A call needs a turn if it can't be handed to
 * the pipeline at once: it waits for an asynchronous schema, or reads before it writes.
 *
 * @module
 */

import { type FullTarget, isKey, nameOf } from "./keys.ts";
import { attend, keepRequestAlive } from "./transport/worker_requests.ts";

/** @internal */
export interface Turn {
  /** Resolves when all earlier turns on the keys have ended. */
  readonly ready: Promise<unknown>;
  end(): void;
}

/** @internal */
export class Turns {
  /** By the name of a key: resolves when all its turns have ended. */
  readonly #last = new Map<string, Promise<unknown>>();
  /** By the name of a key: its last turn, if further calls may share that turn. */
  readonly #shared = new Map<string, { turn: Turn; holders: number }>();

  /** True if one of the keys has a turn. Ranges have no turns. */
  isTaken(targets: readonly FullTarget[]): boolean {
    return this.#last.size > 0 &&
      targets.some((one) => isKey(one) && this.#last.has(nameOf(one)));
  }

  /**
   * Like `take`, for calls that needn't wait for each other: updates and reads. If reads took turns
   * of their own, they would keep the updates between them from sharing a write.
   */
  share(targets: readonly FullTarget[]): Turn {
    const joined = targets.filter(isKey).map((key) => {
      const name = nameOf(key);
      const shared = this.#shared.get(name) ??
        { turn: this.take([key]), holders: 0 };
      this.#shared.set(name, shared);
      shared.holders++;
      return { name, shared };
    });
    const end = () => {
      for (const { name, shared } of joined.splice(0)) {
        if (--shared.holders > 0) continue;
        if (this.#shared.get(name) === shared) this.#shared.delete(name);
        shared.turn.end();
      }
    };
    const ready = Promise.all(joined.map(({ shared }) => shared.turn.ready));
    return { ready, end };
  }

  take(targets: readonly FullTarget[]): Turn {
    const names = targets.filter(isKey).map(nameOf);
    const ready = Promise.all(names.map((name) => this.#last.get(name)));
    const { promise, resolve: end } = Promise.withResolvers<void>();
    // A call that gives up early must not let later calls overtake the earlier calls.
    const ended = Promise.all([ready, promise]).then(() => {
      for (const name of names) {
        if (this.#last.get(name) === ended) this.#last.delete(name);
      }
    });
    for (const name of names) {
      this.#last.set(name, ended);
      this.#shared.delete(name);
    }
    keepRequestAlive(ended);
    return { ready: attend(ready), end };
  }

  /** Lets no call join the present turns. Resolves when they have ended; null if there are none. */
  finish(): Promise<unknown> | null {
    this.#shared.clear();
    return this.#last.size === 0 ? null : Promise.all(this.#last.values());
  }
}
