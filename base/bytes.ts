/**
 * Joins and converts binary data.
 *
 * @module
 */

import { Buffer } from "node:buffer";

/** A message in pieces, because joining a large one would take long and double its memory. */
export type Pieces = readonly Uint8Array[];

export function lengthOf(pieces: Pieces): number {
  return pieces.reduce((sum, { length }) => sum + length, 0);
}

/** One array with the contents of all parts. */
export function joinBytes(parts: Pieces): Uint8Array {
  const all = new Uint8Array(lengthOf(parts));
  let at = 0;
  for (const part of parts) {
    all.set(part, at);
    at += part.length;
  }
  return all;
}

/** The same bytes as a `Buffer`, which the types of grpc-js require, without a copy. */
export function toBuffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}
