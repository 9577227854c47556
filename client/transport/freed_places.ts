/**
 * Lets a call take the place of a call that was just answered, in a line that refuses new calls
 * because of an overload (`line.ts`). Otherwise, a program's work would fail between two calls.
 *
 * A program that awaits a get and then makes a put adds no load, but the put looks like a new call.
 * The client tells such a call from new work by its time: the program makes the put in the
 * microtasks that the answer has started, whereas new work begins in another task of the event
 * loop.
 *
 * @module
 */

/**
 * A place lasts for this many rounds of microtasks, about one for each `await` between the answer
 * and the next call. Not all runtimes can tell when the microtasks have ended.
 */
const ROUNDS = 100;

/** @internal */
export class FreedPlaces {
  /** The calls in all lines of the client. While none waits, no call needs a place. */
  waitingCalls = 0;
  #places = 0;
  #roundsLeft = 0;

  /** Call when the results of some calls are on their way to the program. */
  free(count: number): void {
    if (this.waitingCalls === 0 || count === 0) return;
    this.#places += count;
    const isCounting = this.#roundsLeft > 0;
    this.#roundsLeft = ROUNDS;
    if (!isCounting) this.#countRound();
  }

  /** Takes a place for a new call. False if there is none. */
  take(): boolean {
    if (this.#places === 0) return false;
    this.#places--;
    return true;
  }

  readonly #countRound = (): void => {
    if (--this.#roundsLeft === 0) this.#places = 0;
    else Promise.resolve().then(this.#countRound);
  };
}
