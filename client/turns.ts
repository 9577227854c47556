/**
 * Lets calls on the same key go one after the other. A call needs a turn if it can't be handed to the pipeline
 * at once: it waits for an asynchronous schema, or reads before it writes.
 *
 * @module
 */

import { fromLatin1, toLatin1 } from "../base/latin1.ts";
import { type FullTarget, isKey, type Key, toBytes } from "./keys.ts";
import { attend, keepRequestAlive } from "./worker_requests.ts";

/** @internal */
export interface Turn {
  /** Resolves when all earlier turns on the keys have ended. */
  readonly ready: Promise<unknown>;
  end(): void;
}

/** The turn of several calls that follow each other on one key, and keep their order by themselves. */
interface SharedTurn extends Turn {
  readonly holders: Set<Turn>;
  hasBegun: boolean;
}

/** @internal */
export class Turns {
  /** By the name of a key: resolves when all its turns have ended. */
  readonly #last = new Map<string, Promise<unknown>>();
  /** By the name of a key whose last turn is shared. */
  readonly #shared = new Map<string, SharedTurn>();

  /**
   * True if a call must wait for a turn on one of its keys. Ranges have no turns. A read passes a shared turn:
   * otherwise, reads between the updates of a busy key would give each update a turn of its own.
   */
  isTaken(
    { targets, write }: { targets: readonly FullTarget[]; write: boolean },
  ): boolean {
    return this.#last.size > 0 &&
      targets.filter(isKey).map(nameOf).some((name) =>
        this.#last.has(name) && (write || !this.#shared.get(name)?.hasBegun)
      );
  }

  /** Joins the last turn of a key if that turn is shared, or takes a new turn. It ends with its last holder. */
  share(key: Key): Turn {
    const name = nameOf(key);
    const shared = this.#shared.get(name) ?? this.#takeShared(key, name);
    const end = () => {
      if (!shared.holders.delete(turn) || shared.holders.size > 0) return;
      if (this.#shared.get(name) === shared) this.#shared.delete(name);
      shared.end();
    };
    const turn = { ready: shared.ready, end };
    shared.holders.add(turn);
    return turn;
  }

  #takeShared(key: Key, name: string): SharedTurn {
    const hasBegun = !this.#last.has(name);
    const shared = { ...this.take([key]), holders: new Set<Turn>(), hasBegun };
    shared.ready.then(() => shared.hasBegun = true);
    this.#shared.set(name, shared);
    return shared;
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

/** Lets functions wait until other functions have made something true. @internal */
export class Condition {
  #change: PromiseWithResolvers<void> | null = null;

  /** Call after each change that a function may wait for. */
  notify(): void {
    this.#change?.resolve();
    this.#change = null;
  }

  async until(holds: () => boolean): Promise<void> {
    while (!holds()) await (this.#change ??= Promise.withResolvers()).promise;
  }
}

/**
 * The bytes of a key as Latin-1, which sorts like the bytes.
 *
 * @internal
 */
export function nameOf(key: Key): string {
  return typeof key === "string" && isAscii(key) ? key : toLatin1(toBytes(key));
}

/**
 * Reverses {@linkcode nameOf}. Text is much faster to send than bytes.
 *
 * @internal
 */
export function keyOf(name: string): Key {
  return isAscii(name) ? name : fromLatin1(name);
}

function isAscii(text: string): boolean {
  return !/[^ -~]/.test(text);
}
