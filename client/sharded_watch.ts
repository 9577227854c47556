/**
 * Merges the watches of all shards. The changes of each shard stay in order; those of different shards
 * have no common order, and are delivered as they arrive.
 *
 * @module
 */

import { withCaller } from "./caller.ts";
import type { CallOptions } from "./operation.ts";
import type { Change } from "./result.ts";
import type { StoreWatch, Watch } from "./watch.ts";

/** The watch of one shard. */
interface Part {
  readonly watch: StoreWatch;
  /** The next change, which the program hasn't consumed yet. */
  next: Change | null;
}

/** @internal */
export class ShardedWatch implements Watch {
  readonly #parts: readonly Part[];
  /** The parts with a change, in the order of arrival. */
  #ready: Part[] = [];
  #waiters: (() => void)[] = [];
  #ended: { error: unknown } | null = null;

  /** `open` opens the watch of a shard, which passes each change to `take` when it returns it. */
  constructor(
    shards: number,
    open: (shard: number, take: (change: Change) => Change) => StoreWatch,
  ) {
    this.#parts = Array.from({ length: shards }, (_, shard) => {
      const take = (change: Change) => part.next = change;
      const watch = open(shard, take);
      const part: Part = { watch, next: null };
      return part;
    });
    for (const part of this.#parts) this.#pull(part);
  }

  get token(): string {
    return this.#parts.map(({ watch, next }) =>
      next === null ? watch.token : watch.previousToken
    ).join();
  }

  async started(options: CallOptions = {}): Promise<number> {
    await Promise.all(this.#parts.map(({ watch }) => watch.started(options)));
    return 0;
  }

  async next(): Promise<IteratorResult<Change, undefined>> {
    while (true) {
      const part = this.#ready.shift();
      if (part?.next) {
        const change = part.next;
        part.next = null;
        this.#pull(part);
        return { done: false, value: change };
      }
      if (this.#ended !== null) {
        const { error } = this.#ended;
        this.#ended = { error: undefined }; // An iterator throws only once.
        if (error === undefined) return { done: true, value: undefined };
        throw withCaller(error);
      }
      await new Promise<void>((resolve) => this.#waiters.push(resolve));
    }
  }

  return(): Promise<IteratorResult<Change, undefined>> {
    this.#ready = [];
    this.#end(undefined);
    return Promise.resolve({ done: true, value: undefined });
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return();
  }

  /** Waits for the next change of a shard. So each shard has at most one outside of its own buffer. */
  #pull(part: Part): void {
    part.watch.next().then(({ value }) => {
      if (this.#ended !== null) return;
      if (value === undefined) return this.#end(undefined);
      this.#ready.push(part);
      this.#wake();
    }, (error) => this.#end(error));
  }

  #end(error: unknown): void {
    if (this.#ended !== null) return;
    this.#ended = { error };
    for (const { watch } of this.#parts) void watch.return();
    this.#wake();
  }

  #wake(): void {
    const waiters = this.#waiters;
    this.#waiters = [];
    for (const resolve of waiters) resolve();
  }
}
