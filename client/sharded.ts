/**
 * Sharded databases. Each shard is a store of its own, and this module finds the store with a key:
 *
 * ```text
 *   put ann/7 ──▶ shard 48 ──▶ pipeline ─┐
 *   get bob/3 ──▶ shard 22 ──▶ pipeline ─┼─▶ one connection per node
 *   list      ──▶ all shards, merged    ─┘
 * ```
 *
 * What needs a common order, such as a transaction, works for keys with the same shard key. With other keys,
 * it fails, even if they happen to be in the same shard. So a program doesn't depend on the number of
 * shards.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import {
  shardKeyOf,
  shardKeyOfRange,
  shardOf,
} from "../proto/formats/shard_key.ts";
import type { CallOptions } from "./arguments.ts";
import { withCaller } from "./caller.ts";
import { Endpoints } from "./endpoints.ts";
import {
  compareBytes,
  type FullTarget,
  isKey,
  rangeOf,
  toBytes,
} from "./keys.ts";
import type { ListOptions } from "./list.ts";
import type { Change, Entry } from "./result.ts";
import { Store } from "./store.ts";
import type { StoreWatch, Watch } from "./watch.ts";

/** The stores of a sharded database. Each is opened when it is first used. */
export class Shards {
  readonly #endpoints: Endpoints;
  readonly #stores: (Store | undefined)[];

  /** `endpoints` are for the whole database. Each shard gets its own endpoints, with the same connections. */
  constructor(endpoints: Endpoints) {
    this.#endpoints = endpoints;
    this.#stores = Array.from({ length: endpoints.shards });
  }

  /** The store with all keys of a target; null if they can be in different shards. */
  storeWith(target: FullTarget): Store | null {
    if (!isKey(target) && shardKeyIn(target) === null) return null;
    return this.#store(
      shardOf(isKey(target) ? target : target.start, this.#stores.length),
    );
  }

  get all(): Store[] {
    return this.#stores.map((_, shard) => this.#store(shard));
  }

  close(): void {
    for (const store of this.#stores) store?.close();
  }

  #store(shard: number): Store {
    const { connections, shardedDatabase } = this.#endpoints;
    return this.#stores[shard] ??= new Store(
      new Endpoints(
        connections,
        `${shardedDatabase}#${shard}/${this.#stores.length}`,
      ),
    );
  }
}

/** Merges sorted lists. */
export async function* merge(
  lists: readonly AsyncGenerator<Entry, void, undefined>[],
  { reverse = false, limit = Infinity }: ListOptions,
): AsyncGenerator<Entry, void, undefined> {
  const sign = reverse ? -1 : 1;
  const compare = (a: Entry, b: Entry) =>
    sign * compareBytes(a.keyBytes, b.keyBytes);
  try {
    const firsts = await Promise.all(lists.map((list) => list.next()));
    const heads = firsts.flatMap(({ value: entry }, at) =>
      entry ? [{ entry, list: lists[at]! }] : []
    ).sort((a, b) => compare(a.entry, b.entry));
    for (let left = limit; left > 0; left--) {
      const head = heads.shift();
      if (head === undefined) return;
      yield head.entry;
      const { value: entry } = await head.list.next();
      if (!entry) continue;
      const after = heads.findIndex((one) => compare(one.entry, entry) > 0);
      const at = after < 0 ? heads.length : after;
      heads.splice(at, 0, { entry, list: head.list });
    }
  } finally {
    for (const list of lists) list.return().catch(() => {});
  }
}

// ------------------------------------------------------------------ shard keys

/** The shard key of all keys of a target; null if they can have different shard keys. */
function shardKeyIn(target: FullTarget): Uint8Array | null {
  return isKey(target)
    ? shardKeyOf(toBytes(target))
    : shardKeyOfRange(target.start, target.end);
}

/** @throws {DkvError} CROSS_SHARD unless all keys have the same shard key. */
export function checkShardKeys(targets: readonly FullTarget[]): void {
  let first: { shardKey: Uint8Array; target: FullTarget } | undefined;
  for (const target of targets) {
    const shardKey = shardKeyIn(target);
    if (shardKey === null) {
      throw crossShard(
        `The keys in ${nameOf(target)} can be in different shards`,
      );
    }
    first ??= { shardKey, target };
    if (compareBytes(first.shardKey, shardKey) === 0) continue;
    const names = `${nameOf(first.target)} and ${nameOf(target)}`;
    throw crossShard(`${names} can be in different shards`);
  }
}

/** Short enough for an error message. */
function nameOf(target: FullTarget): string {
  const key = new TextDecoder().decode(rangeOf(target).start.subarray(0, 100));
  if (isKey(target)) return JSON.stringify(key);
  return `the range from ${JSON.stringify(key)}`;
}

export function crossShard(message: string): DkvError {
  return new DkvError("CROSS_SHARD", message);
}

// ------------------------------------------------------------------ watches
// Merges the watches of all shards. The changes of each shard stay in order; the changes of different
// shards have no common order, and are delivered as they arrive.

/** The watch of one shard. */
interface Part {
  readonly watch: StoreWatch;
  /** The next change, which the program hasn't consumed yet. */
  next: Change | null;
}

export class ShardedWatch implements Watch {
  readonly #parts: readonly Part[];
  /** The parts with a change, in the order of arrival. */
  #ready: Part[] = [];
  #waiters: (() => void)[] = [];
  #ended: { error: unknown } | null = null;
  /** While the program handles a change: who waits until it asks for the next change. */
  #afterChange: (() => void)[] | null = null;

  /** `open` opens the watch of a shard, which passes each change to `take` when it returns it. */
  constructor(
    shards: number,
    open: (shard: number, take: (change: Change) => void) => StoreWatch,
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

  async synced(): Promise<void> {
    await Promise.all(this.#parts.map(({ watch }) => watch.synced()));
    // A shard is done as soon as the program gets its last entry.
    await new Promise<void>((done) => this.#afterChange?.push(done) ?? done());
  }

  async next(): Promise<IteratorResult<Change, undefined>> {
    this.#endChange();
    while (true) {
      const part = this.#ready.shift();
      if (part?.next) {
        const change = part.next;
        part.next = null;
        this.#afterChange ??= [];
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

  /** Waits for the next change of a shard. So each shard has at most one change outside of its own buffer. */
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
    this.#endChange();
  }

  #endChange(): void {
    this.#afterChange?.forEach((done) => done());
    this.#afterChange = null;
  }

  #wake(): void {
    const waiters = this.#waiters;
    this.#waiters = [];
    for (const resolve of waiters) resolve();
  }
}
