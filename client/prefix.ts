/**
 * Restricts requests to the keys with a prefix. Keys get the prefix on the way to the cluster and lose
 * it on the way back:
 *
 * ```text
 *   kv.prefix("order/").put("17", …)   ──▶ "17" ──▶ "order/17" ──▶
 *   entry.key                          ◀── "17" ◀── "order/17" ◀──
 * ```
 *
 * @module
 */

import { unreachable } from "../base/errors.ts";
import { prefixEnd, toBytes } from "./encode.ts";
import type { Leases, LeaseStatus } from "./lease.ts";
import type { ListOptions } from "./list.ts";
import {
  type CallOptions,
  type Compare,
  isFullKey,
  type Key,
  type KeyRange,
  type Target,
  type Transaction,
} from "./operation.ts";
import type { Requests } from "./requests.ts";
import {
  type Change,
  changeOf,
  type DeleteResult,
  Entry,
  type OperationResult,
  type PutResult,
  type TransactResult,
} from "./result.ts";
import type { Watch, WatchOptions } from "./watch.ts";

/** @internal */
export class PrefixRequests implements Requests {
  readonly #all: Requests;
  readonly #prefix: Uint8Array;
  /** The prefix as text; null if it is binary. Text is faster to concatenate. */
  readonly #text: string | null;

  constructor(all: Requests, prefix: Key) {
    this.#all = all;
    this.#prefix = toBytes(prefix).slice();
    // Decoded again, because half a surrogate pair at the end could combine with the key.
    this.#text = typeof prefix === "string"
      ? new TextDecoder("utf-8", { ignoreBOM: true }).decode(this.#prefix)
      : null;
  }

  get leases(): Leases {
    return this.#all.leases;
  }

  fullKey(key: Key): Key {
    return this.#all.fullKey(this.#add(key));
  }

  within(prefix: Key): Requests {
    const inner = this.#all.within(this.#add(prefix));
    return inner === this.#all ? this : new PrefixRequests(inner, this.#prefix);
  }

  shardKeyOf(key: Key): string {
    return this.#all.shardKeyOf(this.#add(key));
  }

  async put(put: Parameters<Requests["put"]>[0]): Promise<PutResult> {
    return this.#written(await this.#all.put(this.#target(put)));
  }

  async get(
    get: Parameters<Requests["get"]>[0],
  ): Promise<{ entry: Entry | null }> {
    const { entry } = await this.#all.get(this.#target(get));
    return { entry: this.#entry(entry) };
  }

  async delete(
    remove: Parameters<Requests["delete"]>[0],
  ): Promise<DeleteResult> {
    return this.#deleted(await this.#all.delete(this.#target(remove)));
  }

  async count(
    count: Parameters<Requests["count"]>[0],
  ): Promise<number> {
    return await this.#all.count(this.#target(count));
  }

  async transact(
    transaction: Transaction,
    options: CallOptions,
  ): Promise<TransactResult> {
    const { compares = [], then = [], else: otherwise = [] } = transaction;
    const result = await this.#all.transact({
      compares: compares.map((compare) => this.#compare(compare)),
      then: then.map((operation) => this.#target(operation)),
      else: otherwise.map((operation) => this.#target(operation)),
    }, options);
    const results = result.results.map((one) => this.#result(one));
    return { ...result, results };
  }

  list(
    options: ListOptions,
    convert: (entry: Entry) => Entry,
  ): AsyncGenerator<Entry, void, undefined> {
    const { prefix = "", range, ...rest } = options;
    const keys = this.#target(range === undefined ? { prefix } : { range });
    return this.#all.list(
      { ...rest, ...keys },
      (entry) => convert(this.#strip(entry)),
    );
  }

  watch(
    options: Target & WatchOptions,
    convert: (change: Change) => Change,
  ): Watch {
    return this.#all.watch(this.#target(options), (change) => {
      return convert(changeOf({
        ...change,
        keyBytes: change.keyBytes.subarray(this.#prefix.length),
        entry: this.#entry(change.entry),
        previous: this.#entry(change.previous),
      }));
    });
  }

  async timeToLive(
    lease: bigint,
    options: CallOptions & { readonly withKeys?: boolean },
  ): Promise<LeaseStatus> {
    const status = await this.#all.timeToLive(lease, options);
    const keys = status.keys.filter((key) => this.#includes(key))
      .map((key) => key.subarray(this.#prefix.length));
    return { ...status, keys };
  }

  async ttl(key: Key, options: CallOptions): Promise<number | null> {
    return await this.#all.ttl(this.#key(key), options);
  }

  // ---------------------------------------------------------------- to the cluster

  #add(key: Key): Key {
    if (typeof key === "string" && this.#text !== null) return this.#text + key;
    const bytes = toBytes(key);
    const all = new Uint8Array(this.#prefix.length + bytes.length);
    all.set(this.#prefix);
    all.set(bytes, this.#prefix.length);
    return all;
  }

  /** An empty key stays invalid. Otherwise, a forgotten key would write to the prefix itself. */
  #key(key: Key): Key {
    return key.length === 0 ? key : this.#add(key);
  }

  /** Adds the prefix to the keys of any operation. */
  #target<Operation extends Target>(operation: Operation): Operation {
    if ("key" in operation) {
      return { ...operation, key: this.#key(operation.key) };
    }
    if ("prefix" in operation) {
      return { ...operation, prefix: this.#add(operation.prefix) };
    }
    return { ...operation, range: this.#range(operation.range) };
  }

  #range({ start = "", end = "" }: KeyRange): KeyRange {
    return {
      start: this.#add(start),
      end: end.length === 0 ? prefixEnd(this.#prefix) : this.#add(end),
    };
  }

  #compare(compare: Compare): Compare {
    if (isFullKey(compare)) return compare;
    return { ...compare, key: this.#key(compare.key) };
  }

  // ---------------------------------------------------------------- from the cluster

  #includes(key: Uint8Array): boolean {
    return this.#prefix.every((byte, at) => key[at] === byte);
  }

  #strip(entry: Entry): Entry {
    const keyBytes = entry.keyBytes.subarray(this.#prefix.length);
    return new Entry({ ...entry, keyBytes });
  }

  #entry(entry: Entry | null): Entry | null {
    return entry === null ? null : this.#strip(entry);
  }

  #written<Result extends { readonly previous: Entry | null }>(
    result: Result,
  ): Result {
    return { ...result, previous: this.#entry(result.previous) };
  }

  #deleted<Result extends DeleteResult>(result: Result): Result {
    const previous = result.previous.map((entry) => this.#strip(entry));
    return { ...result, previous };
  }

  #result(result: OperationResult): OperationResult {
    switch (result.type) {
      case "put":
      case "modify":
        return this.#written(result);
      case "get":
        return { ...result, entry: this.#entry(result.entry) };
      case "delete":
        return this.#deleted(result);
      case "list": {
        const entries = result.entries.map((entry) => this.#strip(entry));
        return { ...result, entries };
      }
      default:
        return unreachable(result);
    }
  }
}
