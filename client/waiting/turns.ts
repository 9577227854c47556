/**
 * Keeps the place of a write that can't be handed to the pipeline at once, because it waits for an
 * asynchronous schema, or until the indexes of its collection are ready.
 *
 * The pipeline keeps calls on one key in the order in which it gets them
 * (`transport/call_order.ts`), so later calls would overtake such a write. The write therefore
 * takes a turn on its keys. While a key has a turn, each later call on the key takes a turn, too,
 * and waits for the turns before it. All other calls go straight to the pipeline.
 *
 * @module
 */

import { isPromise } from "../../base/realms.ts";
import { type FullTarget, isKey, nameOf } from "../calls/keys.ts";
import { checkRoomInLine, type Line } from "../transport/line.ts";
import { LoadShedder } from "../transport/load_shedder.ts";
import { keepRequestAlive } from "../transport/worker_requests.ts";

/** The place of one call in the order of the calls on its keys. @internal */
export interface Turn {
  /** Resolves when all earlier turns on the keys have ended; null if there are none. */
  readonly ready: Promise<unknown> | null;
  /** One line for each key. */
  readonly lines: readonly Required<Line>[];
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
  readonly line: Required<Line>;
}

/** @internal */
export class Turns {
  /** By the name of a key. */
  readonly #last = new Map<string, LastTurn>();
  /** For each turn that has not ended, the promise of its end. */
  readonly #open = new Set<Promise<void>>();
  /** The size of the requests of the calls in `#open`. */
  #bytes = 0;

  /** For each key with turns, a promise that resolves when its present turns have ended. */
  get pending(): Promise<unknown>[] {
    return Array.from(this.#last.values(), ({ ended }) => ended);
  }

  /** True if no key has a turn. */
  get isEmpty(): boolean {
    return this.#last.size === 0;
  }

  /** True if one of the keys has a turn. Ranges have no turns. */
  isTaken(targets: readonly FullTarget[]): boolean {
    return !this.isEmpty &&
      targets.some((target) => isKey(target) && this.#last.has(nameOf(target)));
  }

  /**
   * Takes the next turn on each of the keys.
   *
   * @param bytes The size of the request that the call keeps while it waits. It is a promise if an
   *   asynchronous schema is still making the request; that promise must not reject.
   * @throws {DkvError} OVERLOADED
   */
  take(targets: readonly FullTarget[], bytes: number | Promise<number>): Turn {
    checkRoomInLine(this.#open.size, this.#bytes);
    const names = targets.filter(isKey).map(nameOf);
    const earlier = names.map((name) => this.#last.get(name));
    const ready = earlier.some(Boolean)
      ? Promise.all(earlier.map((turn) => turn?.ended))
      : null;
    const { promise: ended, resolve } = Promise.withResolvers<void>();
    const positions = earlier.map((turn) => turn ? turn.position + 1 : 0);
    const lines = earlier.map((turn) =>
      turn?.line ?? { movedMs: 0, shedder: new LoadShedder() }
    );
    names.forEach((name, at) =>
      this.#last.set(name, {
        ended,
        position: positions[at]!,
        line: lines[at]!,
      })
    );
    this.#open.add(ended);
    keepRequestAlive(ended);
    if (isPromise(bytes)) bytes.then((known) => this.#countUntil(ended, known));
    else this.#countUntil(ended, bytes);
    const release = () => {
      for (const name of names) {
        if (this.#last.get(name)?.ended === ended) this.#last.delete(name);
      }
      this.#open.delete(ended);
      resolve();
    };
    return {
      ready,
      lines,
      countWaiting: () =>
        names.reduce(
          (sum, name, at) =>
            sum + this.#last.get(name)!.position - positions[at]!,
          0,
        ),
      // A call that gives up early must not let later calls overtake the earlier calls.
      end: ready === null ? release : () => void ready.then(release),
    };
  }

  #countUntil(ended: Promise<void>, bytes: number): void {
    this.#bytes += bytes;
    ended.then(() => this.#bytes -= bytes);
  }
}
