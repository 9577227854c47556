/**
 * Connects the console, dkv's web interface, to the client library, which calls the node that
 * served the page. The pages keep keys and values as {@linkcode Bytes}, which they can compare and
 * put into URLs.
 *
 * @module
 */

import { fromLatin1, prefixEnd, toLatin1 } from "../base/encoding/latin1.ts";
import { SingleNode } from "../client/admin/single_node.ts";
import type { Entry } from "../client/calls/result.ts";
import { session } from "./session.ts";

/** Bytes as a string with one code unit per byte: see `base/encoding/latin1.ts`. */
export type Bytes = string;

/** An entry as the pages keep it. */
export interface ShownEntry
  extends Pick<Entry, "version" | "modRevision" | "lease"> {
  readonly key: Bytes;
  readonly value: Bytes;
}

/** `end` is exclusive, and empty for no upper bound. */
export interface Range {
  readonly start: Bytes;
  readonly end: Bytes;
}

/**
 * The base URL for calls. It is relative to the page, because a proxy may serve the console below a
 * path.
 */
export const url = new URL(".", location.href).href.slice(0, -1);

/** The node that served the page. `node.client(database)` gives the client for a database. */
export const node = new SingleNode(url, session.token);

export function toShown(
  { keyBytes, value, version, modRevision, lease }: Entry,
): ShownEntry {
  return {
    key: toLatin1(keyBytes),
    value: toLatin1(value),
    version,
    modRevision,
    lease,
  };
}

export function keyRange(key: Bytes): Range {
  return { start: key, end: `${key}\0` };
}

export function prefixRange(prefix: Bytes): Range {
  return { start: prefix, end: prefixEnd(prefix) };
}

/**
 * Converts a range for the client library, where an open range has no `end` instead of an empty
 * one.
 */
export function keysIn({ start, end }: Range) {
  const from = { start: fromLatin1(start) };
  return { range: end === "" ? from : { ...from, end: fromLatin1(end) } };
}
