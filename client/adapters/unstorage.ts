/**
 * A driver for unstorage 1.17 and 2. It behaves like the driver `redis`, and can also watch.
 * `docs/redis.md` has an example.
 *
 * @module
 */

import process from "node:process";
import type { Keyspace, Watch } from "../client.ts";
import {
  type AdapterOptions,
  checkDuration,
  checkNames,
  keysOf,
  putFor,
} from "./adapter_keys.ts";

/** Options of {@linkcode dkvDriver}. The default prefix is `unstorage:`. */
export interface DriverOptions extends AdapterOptions {
  /**
   * Seconds after which items are deleted, unless `setItem` has a `ttl`. Default, and for 0: never.
   */
  readonly ttl?: number;
}

/** Gets the changes that any program makes, expiry included. */
export type WatchCallback = (event: "update" | "remove", key: string) => void;

/**
 * The part of unstorage's `Driver` that dkv implements. The client batches calls for several items
 * by itself.
 */
export interface Driver {
  readonly name: string;
  readonly flags: { readonly ttl: boolean };
  hasItem(key: string): Promise<boolean>;
  getItem(key: string): Promise<string | null>;
  setItem(
    key: string,
    value: string,
    options?: { ttl?: number },
  ): Promise<void>;
  removeItem(key: string): Promise<void>;
  /** `ttl` is the number of seconds left. */
  getMeta(key: string): Promise<{ ttl?: number } | null>;
  getKeys(base?: string): Promise<string[]>;
  clear(base?: string): Promise<void>;
  watch(callback: WatchCallback): Promise<() => Promise<void>>;
  dispose(): Promise<void>;
}

/** @throws {TypeError} without a client, or for an empty prefix or an unknown option. */
export function dkvDriver(options: DriverOptions): Driver {
  checkNames(options, "client", "ttl");
  checkDuration("ttl", options.ttl);
  const keys = keysOf(options.client, {
    ...options,
    prefix: options.prefix ?? "unstorage:",
  });
  const watches = new Set<Watch>();
  const unwatch = async (watch: Watch) => {
    watches.delete(watch);
    await watch.return();
  };
  return {
    name: "dkv",
    flags: { ttl: true },
    hasItem: async (key) => await (await keys()).get(key) !== null,
    getItem: async (key) => (await (await keys()).get(key))?.text() ?? null,
    async setItem(key, value, { ttl = options.ttl } = {}) {
      const ttlMs = ttl ? ttl * 1000 : undefined;
      await putFor(await keys(), { key, value, ttlMs });
    },
    removeItem: async (key) => void await (await keys()).delete(key),
    async getMeta(key) {
      const ttlMs = await (await keys()).ttl(key);
      if (ttlMs === null) return null;
      return ttlMs === Infinity ? {} : { ttl: ttlMs / 1000 };
    },
    getKeys: async (base = "") => await keysBelow(await keys(), base),
    clear: async (prefix = "") =>
      void await (await keys()).deleteRange({ prefix }),
    async watch(callback) {
      const watch = (await keys()).watch();
      watches.add(watch); // So that `dispose` also ends the wait for the cluster.
      await watch.started();
      follow(watch, callback).catch((error) => {
        if (error?.code === "CANCELLED") return; // The client is closed.
        process.emitWarning(`A watch of unstorage has ended: ${error}`);
      });
      return () => unwatch(watch);
    },
    dispose: async () => void await Promise.all([...watches].map(unwatch)),
  };
}

async function keysBelow(keys: Keyspace, prefix: string): Promise<string[]> {
  const found = [];
  for await (
    const { key } of keys.list({ prefix, partial: true, keysOnly: true })
  ) {
    found.push(key);
  }
  return found;
}

async function follow(watch: Watch, callback: WatchCallback): Promise<void> {
  for await (const { type, key } of watch) {
    callback(type === "put" ? "update" : "remove", key);
  }
}
