/**
 * Joins and converts binary data.
 *
 * @module
 */

import { Buffer } from "node:buffer";

/** A message in pieces, because joining a large one would take long and double its memory. */
export type Pieces = readonly Uint8Array[];

/** A part of a message whose size is known before it is encoded. */
export interface LazyBytes {
  readonly length: number;
  /** Encodes one piece per step. A piece may be empty. */
  pieces(): Iterable<Uint8Array>;
}

/** A message of any size that takes little memory. */
export type Parts = readonly (Uint8Array | LazyBytes)[];

/**
 * A large message, encoded at the pace of its receiver, who must read it to the end or call `stop`.
 */
export interface ByteStream {
  readonly bytes: number;
  /** Resolves with the next piece; null at the end. A rejection ends the stream. */
  next(): Promise<Uint8Array | null>;
  stop(): void;
}

/** An encoded response. */
export type Encoded = Pieces | ByteStream;

/** The same response, whose stream calls `rethrow` with its errors. */
export function mapErrors(
  encoded: Encoded,
  rethrow: (error: unknown) => never,
): Encoded {
  if (!("next" in encoded)) return encoded;
  return { ...encoded, next: () => encoded.next().catch(rethrow) };
}

/**
 * Encodes a message, one piece per step. Unlike a generator, it keeps no piece that it has
 * returned.
 */
export function piecesOf(parts: Parts): IteratorObject<Uint8Array, undefined> {
  return parts.values().flatMap((part) =>
    part instanceof Uint8Array ? [part] : part.pieces()
  );
}

/** Encodes a whole message at once, which is faster than {@linkcode piecesOf}. */
export function allPieces(parts: Parts): Pieces {
  const pieces: Uint8Array[] = [];
  for (const part of parts) {
    if (part instanceof Uint8Array) pieces.push(part);
    else for (const piece of part.pieces()) pieces.push(piece);
  }
  return pieces;
}

export function lengthOf(parts: Parts): number {
  return parts.reduce((sum, { length }) => sum + length, 0);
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
