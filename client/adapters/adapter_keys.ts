/**
 * Helpers for all adapters: access to their keys, and checks of their options.
 *
 * An _adapter_ implements the storage interface of another library, such as express-session or
 * keyv, with the keys below one prefix.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { toBase64Url } from "../../base/encoding/base64.ts";
import { type PartialOption, toBytes } from "../calls/keys.ts";
import { checkSeparator } from "../calls/separator.ts";
import type { Keyspace } from "../client.ts";
import { requestsOf } from "../key_reader.ts";

/** Where an adapter keeps its data. */
export interface AdapterOptions extends PartialOption {
  /**
   * A client, or the promise that `connect` returns. If that promise rejects, later calls of the
   * adapter try to connect again. The adapter never closes the client.
   */
  readonly client: Keyspace | Promise<Keyspace>;
  /**
   * Precedes all keys of the adapter, which may delete any key that has it. In a sharded database,
   * a prefix with a `/` puts them all in one shard.
   */
  readonly prefix?: string;
}

/**
 * Returns a function that resolves with the adapter's keys: the keys of `client` with `prefix`.
 *
 * The client's timeout usually starts again whenever the store answers a call ahead in the line.
 * For all calls on these keys, it is a fixed limit instead. Adapters run in servers, and their
 * users can't pass a timeout, so under overload, the waits would otherwise grow with the line.
 * Their libraries can't pass a `tx` either, so the function of a transaction may call them.
 *
 * @throws {TypeError} without a client, or for an empty prefix, with which `clear` would delete
 *   everything; for a prefix without a separator, unless it has `partial`.
 */
export function keysOf(
  client: AdapterOptions["client"],
  { prefix, partial }: { prefix: string } & PartialOption,
): () => Promise<Keyspace> {
  if (typeof client !== "object" || client === null) {
    throw new TypeError(
      "The adapter needs the result of connect() as its client, or storeClient",
    );
  }
  if (typeof prefix !== "string" || prefix === "") {
    throw new TypeError("prefix must be a string that isn't empty");
  }
  checkSeparator({ prefix, partial });
  let connectAgain: (() => Promise<Keyspace>) | undefined;
  const open = () => {
    const opened = Promise.resolve(connectAgain?.() ?? client)
      .then((keyspace) =>
        keyspace.prefix(prefix, { partial }).withFixedTimeout()
          .standingAlone()
      );
    // The calls that are waiting get the error, and the next call opens the keys again. An error of
    // `connect` carries a function that connects again with the same arguments.
    opened.catch((error) => {
      connectAgain ??= error?.connectAgain;
      keys = null;
    });
    return opened;
  };
  let keys: Promise<Keyspace> | null = open();
  return () => keys ??= open();
}

/** @throws {TypeError} for an unknown option, such as one that only the adapter for Redis has. */
export function checkNames(options: object, ...more: string[]): void {
  const names = ["prefix", "partial", ...more];
  const unknown = Object.keys(options).find((name) => !names.includes(name));
  if (unknown === undefined) return;
  throw new TypeError(`Unknown option ${unknown}. Known: ${names.join(", ")}`);
}

/** @throws {TypeError} unless the option is absent, or a number from 0 on. */
export function checkDuration(name: string, value: unknown = 0): void {
  if (typeof value === "number" && value >= 0) return;
  throw new TypeError(`${name} must be a number from 0 on, not ${value}`);
}

/**
 * The key in `keys` for a name that a visitor may have chosen, such as the value of a header. The
 * libraries' own stores take any name, so a name that is empty or too long is replaced by its hash.
 * Otherwise, that visitor would get an error, or would never be limited. Only an adapter that never
 * lists its keys can use this, and only on a server: a page without HTTPS has no `crypto.subtle`.
 */
export async function storableKey(
  keys: Keyspace,
  name: unknown,
): Promise<string> {
  const text = String(name);
  const { length } = toBytes(requestsOf(keys).prefix.add(text));
  if (text !== "" && length <= CLIENT_LIMITS.keyBytesMax) return text;
  const hash = await crypto.subtle.digest(
    "SHA-256",
    new TextEncoder().encode(text),
  );
  return `sha256:${toBase64Url(new Uint8Array(hash))}`;
}

/** A whole TTL within the store's limit. Programs pass huge numbers when they mean "forever". */
export function storableTtlMs(ttlMs: number): number {
  return Math.min(Math.ceil(ttlMs), CLIENT_LIMITS.leaseTtlMsMax);
}

/**
 * Stores a value for `ttlMs`, or forever if that is undefined. With 0 or less, it deletes the key.
 */
export async function putFor(
  keys: Keyspace,
  { key, value, ttlMs, signal }: {
    key: string;
    value: string;
    ttlMs: number | undefined;
    signal?: AbortSignal | undefined;
  },
): Promise<void> {
  if (ttlMs === undefined || ttlMs === Infinity) {
    await keys.put(key, value, { signal });
  } else if (ttlMs <= 0) await keys.delete(key, { signal });
  else await keys.put(key, value, { ttlMs: storableTtlMs(ttlMs), signal });
}
