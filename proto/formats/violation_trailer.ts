/**
 * The gRPC trailer that tells a client which index has refused its write, and for which key. It
 * holds the message `IndexViolation` of `proto/kvstore.proto`, in the form of a URL's query, with
 * the keys in base64:
 *
 * ```text
 *   dkv-violation: index=email&key=dXNlcnMvYm9i&other_key=dXNlcnMvYW5u
 * ```
 *
 * @module
 */

import type { IndexViolation } from "../../base/errors.ts";

export const VIOLATION_TRAILER = "dkv-violation";

/** A longer key is left out. Many clients of gRPC fail a call with more than 8 KiB of trailers. */
const KEY_BYTES_MAX = 1024;

export function formatViolation(
  { index, key, otherKey }: IndexViolation,
): string {
  const query = new URLSearchParams({ index });
  if (key.length <= KEY_BYTES_MAX) query.set("key", btoa(key));
  if (otherKey !== undefined && otherKey.length <= KEY_BYTES_MAX) {
    query.set("other_key", btoa(otherKey));
  }
  return query.toString();
}

/** Returns undefined if the trailer is missing or invalid. */
export function parseViolation(
  trailer: string | undefined,
): IndexViolation | undefined {
  const query = new URLSearchParams(trailer);
  const index = query.get("index");
  const otherKey = query.get("other_key");
  if (index === null) return undefined;
  try {
    const key = atob(query.get("key") ?? "");
    return { index, key, otherKey: otherKey ? atob(otherKey) : undefined };
  } catch {
    return undefined;
  }
}
