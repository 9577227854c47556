/**
 * Keeps the place of a write that can't be handed to the pipeline at once, because it waits for an
 * asynchronous schema, or until the indexes of its collection are ready.
 *
 * The pipeline keeps calls on one key in the order in which it gets them
 * (`transport/call_order.ts`), so later calls would overtake such a write. The write therefore
 * takes a turn on its keys. While a key has a turn, each later call on the key takes a turn, too,
 * and waits for the turns before it. All other calls go straight to the pipeline.
 *
 * A delete that waits for its id takes a turn on all keys (`delete_ids.ts`).
 *
 * @module
 */

import { type FullTarget, isKey, nameOf } from "./keys.ts";
import { keepRequestAlive } from "./transport/worker_requests.ts";

/** The place of one call in the order of the calls on its keys. @internal */
export interface Turn {
  /** Resolves when all earlier turns on the keys have ended; null if there are none. */
  readonly ready: Promise<unknown> | null;
  /** The number of later turns on the keys. Call it only before `end`. */
  countWaiting(): number;
  /** Call when later calls can no longer overtake the call, or when the call has failed. */
  end(): void;
}

/** The latest turn on a key. */
interface LastTurn {
  /** Resolves when this turn and all earlier turns on the key have ended. */
  readonly ended: Promise<void>;
  /** Counts up from 0 while the key has turns. */
  readonly position: number;
}

/** @internal */
export class Turns {
  /** By the name of a key. */
  readonly #last = new Map<string, LastTurn>();
  /** Resolves when the present turns on all keys have ended; null if there are none. */
  #allEnded: Promise<void> | null = null;

  /** For each key with turns, a promise that resolves when its present turns have ended. */
  get pending(): Promise<unknown>[] {
    const ofKeys = Array.from(this.#last.values(), ({ ended }) => ended);
    return ofKeys.concat(this.#allEnded ?? []);
  }

  /** True if no key has a turn. */
  get isEmpty(): boolean {
    return this.#last.size === 0 && this.#allEnded === null;
  }

  /** True if one of the keys has a turn. Ranges have no turns. */
  isTaken(targets: readonly FullTarget[]): boolean {
    if (this.#allEnded !== null) return true;
    return !this.isEmpty &&
      targets.some((target) => isKey(target) && this.#last.has(nameOf(target)));
  }

  /** Takes the next turn on each of the keys. */
  take(targets: readonly FullTarget[]): Turn {
    const names = targets.filter(isKey).map(nameOf);
    const earlier = names.map((name) => this.#last.get(name));
    const ready = earlier.some(Boolean)
      ? Promise.all([this.#allEnded, ...earlier.map((turn) => turn?.ended)])
      : this.#allEnded;
    const { promise: ended, resolve } = Promise.withResolvers<void>();
    const positions = earlier.map((turn) => turn ? turn.position + 1 : 0);
    names.forEach((name, at) =>
      this.#last.set(name, { ended, position: positions[at]! })
    );
    keepRequestAlive(ended);
    const release = () => {
      for (const name of names) {
        if (this.#last.get(name)?.ended === ended) this.#last.delete(name);
      }
      resolve();
    };
    return {
      ready,
      countWaiting: () =>
        names.reduce(
          (sum, name, at) =>
            sum + this.#last.get(name)!.position - positions[at]!,
          0,
        ),
      end: endAfter(ready, release),
    };
  }

  /**
   * Takes a turn that all later calls wait for. It doesn't wait for the turns on single keys,
   * because a function of the program may make the call while it has such a turn.
   */
  takeAll(): Pick<Turn, "ready" | "end"> {
    const ready = this.#allEnded;
    const { promise: ended, resolve } = Promise.withResolvers<void>();
    this.#allEnded = ended;
    keepRequestAlive(ended);
    const release = () => {
      if (this.#allEnded === ended) this.#allEnded = null;
      resolve();
    };
    return { ready, end: endAfter(ready, release) };
  }
}

/** A call that gives up early must not let later calls overtake the earlier calls. */
function endAfter(ready: Turn["ready"], release: () => void): Turn["end"] {
  return ready === null ? release : () => void ready.then(release);
}
