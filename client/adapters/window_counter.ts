/**
 * The counter of a rate limit with fixed windows: the first hit creates it, and its TTL ends the
 * window.
 *
 * @module
 */

import type { CallOptions, Entry, Keyspace } from "../client.ts";
import { LowLevel } from "../low_level.ts";
import { storableTtlMs } from "./adapter_keys.ts";

/** The hits of the current window. */
export interface Hits {
  readonly count: number;
  /** When the window ends, as Unix time in milliseconds; null if it never does. */
  readonly endMs: number | null;
}

/**
 * Adds to the counter and reads the end of its window, in one write. With a `windowMs` of 0, the
 * window never ends.
 */
export async function addHits(
  keys: Keyspace,
  { key, by, windowMs, signal }:
    & { key: string; by: number; windowMs: number }
    & Pick<CallOptions, "signal">,
): Promise<Hits> {
  // `modify` ignores `ttlMs` if the key has a TTL already, so later hits don't extend the window.
  const ttl = windowMs > 0 ? { ttlMs: storableTtlMs(windowMs) } : {};
  const { results: [, read] } = await new LowLevel(keys).transact(
    {
      then: [
        { type: "modify", key, function: "add", operand: by, ...ttl },
        { type: "get", key },
      ],
    },
    { signal },
  );
  const entry = read?.type === "get" ? read.entry : null;
  return entry === null ? { count: by, endMs: Date.now() } : hitsOf(entry);
}

/** Null if no window has begun. */
export async function readHits(
  keys: Keyspace,
  key: string,
  options?: CallOptions,
): Promise<Hits | null> {
  const entry = await keys.get(key, options);
  return entry && hitsOf(entry);
}

function hitsOf(entry: Entry): Hits {
  return { count: Number(entry.text()), endMs: entry.expiresAtMs };
}
