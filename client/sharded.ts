/**
 * The requests for a sharded database. Each shard is a store of its own, and this module finds the one
 * with a key:
 *
 * ```text
 *   put ann/7 ──▶ shard 48 ──▶ pipeline ─┐
 *   get bob/3 ──▶ shard 22 ──▶ pipeline ─┼─▶ one connection per node
 *   list      ──▶ all shards, merged    ─┘
 * ```
 *
 * What needs a common order, such as a transaction, works for keys with the same shard key. With others,
 * it fails, even if they happen to be in the same shard. So a program doesn't depend on the number of
 * shards.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { DkvError } from "../base/errors.ts";
import {
  shardKeyOf,
  shardKeyOfRange,
  shardOf,
} from "../proto/formats/shard_key.ts";
import { prefixEnd, toBytes, toRange } from "./encode.ts";
import { allDeleted } from "./batch.ts";
import { Endpoints } from "./endpoints.ts";
import type { Leases, LeaseStatus } from "./lease.ts";
import { keyAfter, listedKeys, type ListOptions } from "./list.ts";
import {
  type CallOptions,
  type Key,
  type Target,
  targetsOf,
  type Transaction,
} from "./operation.ts";
import { type Requests, StoreRequests } from "./requests.ts";
import type {
  Change,
  DeleteResult,
  Entry,
  PutResult,
  TransactResult,
} from "./result.ts";
import {
  splitToken,
  type StoreWatch,
  type Watch,
  type WatchOptions,
} from "./watch.ts";
import { withCaller } from "./caller.ts";

/** @internal */
export class ShardedRequests implements Requests {
  readonly #endpoints: Endpoints;
  readonly #timeoutMs: number;
  /** Those that were used. */
  readonly #shards: (StoreRequests | undefined)[];

  /** `endpoints` are for the whole database. Each shard gets its own, with the same connections. */
  constructor(endpoints: Endpoints, timeoutMs: number) {
    this.#endpoints = endpoints;
    this.#timeoutMs = timeoutMs;
    this.#shards = Array.from({ length: endpoints.shards });
  }

  get leases(): Leases {
    throw crossShard(
      'A lease belongs to one shard. Create and use it with a client for a prefix, such as kv.prefix("ann/")',
    );
  }

  fullKey(key: Key): Key {
    return key;
  }

  within(prefix: Key): Requests {
    const start = toBytes(prefix);
    const isOne = shardKeyOfRange(start, prefixEnd(start)) !== null;
    return isOne ? this.#shardWith(start) : this;
  }

  shardKeyOf(key: Key): string {
    return Buffer.from(shardKeyOf(toBytes(key))).toString("latin1");
  }

  put(put: Parameters<Requests["put"]>[0]): Promise<PutResult> {
    return this.#shardWith(put.key).put(put);
  }

  get(
    get: Parameters<Requests["get"]>[0],
  ): Promise<{ readonly entry: Entry | null }> {
    return this.#shardWith(get.key).get(get);
  }

  async delete(
    remove: Parameters<Requests["delete"]>[0],
  ): Promise<DeleteResult> {
    const shards = this.#shardsWith(remove);
    return await allDeleted(shards.map((shard) => shard.delete(remove)));
  }

  async transact(
    transaction: Transaction,
    options: CallOptions,
  ): Promise<TransactResult> {
    const [first] = targetsOf(transaction);
    const shard = this.#shardWith(first === undefined ? "" : startOf(first));
    return await shard.transact(transaction, options);
  }

  list(
    options: ListOptions,
    convert: (entry: Entry) => Entry,
  ): AsyncGenerator<Entry, void, undefined> {
    const shards = this.#shardsWith(listedKeys(options), options.revision);
    const [first] = shards;
    if (shards.length === 1 && first) return first.list(options, convert);
    return merge(shards.map((shard) => shard.list(options, convert)), options);
  }

  async count(count: Parameters<Requests["count"]>[0]): Promise<number> {
    const shards = this.#shardsWith(count, count.revision);
    const counts = await Promise.all(shards.map((shard) => shard.count(count)));
    return counts.reduce((sum, one) => sum + one, 0);
  }

  watch(
    options: Target & WatchOptions,
    convert: (change: Change) => Change,
  ): Watch {
    const { from = "" } = options;
    const revision = typeof from === "number" ? from : 0;
    const shards = this.#shardsWith(options, revision);
    const [first] = shards;
    if (shards.length === 1 && first) return first.watch(options, convert);
    const tokens = splitToken(
      typeof from === "string" ? from : "",
      shards.length,
    );
    return new ShardedWatch(shards.length, (at, take) => {
      const resumed = { ...options, from: tokens[at]! };
      return shards[at]!.watch(resumed, (change) => take(convert(change)));
    });
  }

  async timeToLive(
    lease: bigint,
    options: CallOptions,
  ): Promise<LeaseStatus> {
    return await this.leases.timeToLive(lease, options);
  }

  async ttl(key: Key, options: CallOptions): Promise<number | null> {
    return await this.#shardWith(key).ttl(key, options);
  }

  close(): void {
    for (const shard of this.#shards) shard?.close();
  }

  #shardWith(key: Key): StoreRequests {
    return this.#shard(shardOf(key, this.#shards.length));
  }

  #shard(shard: number): StoreRequests {
    return this.#shards[shard] ??= this.#open(shard);
  }

  #open(shard: number): StoreRequests {
    const { connections, shardedDatabase: database } = this.#endpoints;
    const endpoints = new Endpoints(
      connections,
      `${database}#${shard}/${this.#shards.length}`,
    );
    return new ShardRequests(endpoints, this.#timeoutMs);
  }

  /**
   * The shards that can have some of these keys: one or all.
   *
   * @throws {DkvError} CROSS_SHARD for a revision of several shards.
   */
  #shardsWith(target: Target, revision = 0): StoreRequests[] {
    if (shardKeyIn(target) !== null) return [this.#shardWith(startOf(target))];
    if (revision === 0) return this.#shards.map((_, at) => this.#shard(at));
    throw crossShard(
      `Each shard has its own revisions, so revision ${revision} needs a key, or a prefix such as ann/`,
    );
  }
}

/** One shard. A transaction can contain the guard of a lock in another one. */
class ShardRequests extends StoreRequests {
  override async transact(
    transaction: Transaction,
    options: CallOptions,
  ): Promise<TransactResult> {
    checkShardKeys(targetsOf(transaction));
    return await super.transact(transaction, options);
  }
}

/** Merges sorted lists. */
async function* merge(
  lists: readonly AsyncGenerator<Entry, void, undefined>[],
  { reverse = false, limit = Infinity }: ListOptions,
): AsyncGenerator<Entry, void, undefined> {
  const sign = reverse ? -1 : 1;
  const compare = (a: Entry, b: Entry) =>
    sign * Buffer.compare(a.keyBytes, b.keyBytes);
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

/** The first key. */
function startOf(target: Target): Uint8Array {
  return "key" in target ? toBytes(target.key) : toRange(target).start;
}

/** The shard key of all keys of a target; null if they can have different ones. */
function shardKeyIn(target: Target): Uint8Array | null {
  const start = startOf(target);
  const end = "key" in target ? keyAfter(start) : toRange(target).end;
  return shardKeyOfRange(start, end);
}

/** @throws {DkvError} CROSS_SHARD unless all keys have the same shard key. */
function checkShardKeys(targets: readonly Target[]): void {
  let first: { shardKey: Uint8Array; target: Target } | undefined;
  for (const target of targets) {
    const shardKey = shardKeyIn(target);
    if (shardKey === null) {
      throw crossShard(
        `The keys in ${nameOf(target)} can be in different shards`,
      );
    }
    first ??= { shardKey, target };
    if (Buffer.compare(first.shardKey, shardKey) === 0) continue;
    const names = `${nameOf(first.target)} and ${nameOf(target)}`;
    throw crossShard(`${names} can be in different shards`);
  }
}

/** Short enough for an error message. */
function nameOf(target: Target): string {
  const key = new TextDecoder().decode(startOf(target).subarray(0, 100));
  if ("key" in target) return JSON.stringify(key);
  return `the range from ${JSON.stringify(key)}`;
}

function crossShard(message: string): DkvError {
  return new DkvError("CROSS_SHARD", message);
}

// ------------------------------------------------------------------ watches
// Merges the watches of all shards. The changes of each shard stay in order; those of different shards
// have no common order, and are delivered as they arrive.

/** The watch of one shard. */
interface Part {
  readonly watch: StoreWatch;
  /** The next change, which the program hasn't consumed yet. */
  next: Change | null;
}

/** @internal */
class ShardedWatch implements Watch {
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
