/**
 * A condition variable for asynchronous functions.
 *
 * @module
 */

/** Lets functions wait until other functions have made something true. @internal */
export class Condition {
  #change: PromiseWithResolvers<void> | null = null;

  /** Call after each change that a function may wait for. */
  notify(): void {
    this.#change?.resolve();
    this.#change = null;
  }

  /** Resolves once `holds` returns true. It is called now, and again after each `notify`. */
  async until(holds: () => boolean): Promise<void> {
    while (!holds()) await (this.#change ??= Promise.withResolvers()).promise;
  }
}
