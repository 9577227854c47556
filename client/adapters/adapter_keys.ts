/**
 * The keys of an adapter. Adapters import only the types of the client, so each stays a small file.
 *
 * @module
 */

import type { Keyspace } from "../client.ts";

/** Where an adapter keeps its data. */
export interface AdapterOptions {
  /** A client, or the promise that `connect` returns. The adapter never closes it. */
  readonly client: Keyspace | Promise<Keyspace>;
  /**
   * Precedes all keys of the adapter, which may delete any key that has it. In a sharded database, a prefix
   * with a `/` puts them all in one shard.
   */
  readonly prefix?: string;
}

/** @throws {TypeError} without a client, or for an empty prefix, with which `clear` would delete everything. */
export function keysOf(
  client: AdapterOptions["client"],
  prefix: string,
): Promise<Keyspace> {
  if (typeof client !== "object" || client === null) {
    throw new TypeError(
      "The adapter needs the result of connect() as its client, or storeClient",
    );
  }
  if (typeof prefix !== "string" || prefix === "") {
    throw new TypeError("prefix must be a string that isn't empty");
  }
  const keys = Promise.resolve(client).then((one) => one.prefix(prefix));
  // Each call of the adapter reports a failed connection.
  keys.catch(() => {});
  return keys;
}

/** @throws {TypeError} for an unknown option, such as one that only the adapter for Redis has. */
export function checkNames(options: object, ...more: string[]): void {
  const names = ["client", "prefix", ...more];
  const unknown = Object.keys(options).find((one) => !names.includes(one));
  if (unknown === undefined) return;
  throw new TypeError(`Unknown option ${unknown}. Known: ${names.join(", ")}`);
}

/** Stores a value for `ttlMs`, or without one forever. A time that is over deletes the key. */
export async function putFor(
  keys: Keyspace,
  { key, value, ttlMs }: {
    key: string;
    value: string;
    ttlMs: number | undefined;
  },
): Promise<void> {
  if (ttlMs === undefined || ttlMs === Infinity) await keys.put(key, value);
  else if (ttlMs <= 0) await keys.delete(key);
  else await keys.put(key, value, { ttlMs: Math.ceil(ttlMs) });
}
