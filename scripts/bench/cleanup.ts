/**
 * Stops every started process and removes its data when the program ends, fails or is interrupted,
 * even if a start has failed halfway.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { onStop } from "../../cli/signals.ts";

/** The conventional exit code after SIGINT. */
const INTERRUPTED = 130;

/** Owns running processes and other resources. */
export class Cleanup {
  readonly #stack = new AsyncDisposableStack();
  #ended: Promise<void> | null = null;

  /**
   * Starts a resource and disposes of it in {@linkcode end}, which also waits for a pending start.
   *
   * @throws {DkvError} `CANCELLED` after `end` was called.
   */
  async own<T extends AsyncDisposable | null>(
    start: () => Promise<T>,
  ): Promise<T> {
    if (this.#ended !== null) {
      throw new DkvError("CANCELLED", "Interrupted: can't start anything");
    }
    const starting = start();
    this.#stack.defer(async () => {
      const started = await starting.catch(() => null);
      await started?.[Symbol.asyncDispose]();
    });
    return await starting;
  }

  /** Runs a part of a program and then disposes of everything that part owns. */
  async within<T>(part: (inner: Cleanup) => Promise<T>): Promise<T> {
    const inner = new Cleanup();
    this.#stack.defer(() => inner.end());
    try {
      return await part(inner);
    } finally {
      await inner.end();
    }
  }

  /** Disposes of everything, in reverse order. */
  end(): Promise<void> {
    return this.#ended ??= this.#stack.disposeAsync();
  }
}

/** Runs a program until it ends or is interrupted, cleans up, and returns the exit code. */
export async function withCleanup(
  program: (cleanup: Cleanup) => Promise<void>,
): Promise<number> {
  const cleanup = new Cleanup();
  const interrupted = Promise.withResolvers<number>();
  onStop(() => interrupted.resolve(INTERRUPTED));
  // An unhandled rejection must not end this process before it has stopped its children.
  globalThis.addEventListener("unhandledrejection", (event) => {
    event.preventDefault();
    interrupted.reject(event.reason);
  });
  const running = program(cleanup).then(() => 0);
  // An interrupted program fails at some point, after `race` has settled.
  running.catch(() => {});
  try {
    return await Promise.race([running, interrupted.promise]);
  } finally {
    await cleanup.end();
  }
}
