/**
 * Reuses the buffers of large responses. A new buffer must be filled with zeros, and V8 collects
 * its whole heap whenever enough buffers have been allocated. Without reuse, that took a third of
 * the time of a large list.
 *
 * @module
 */

/** The pool keeps at most this many buffers, each with a size between the following two bounds. */
const COUNT_MAX = 20;
const BYTES_MIN = 128 * 1024;
const BYTES_MAX = 384 * 1024;

/** Recycled buffers, the oldest first. */
const spares: Uint8Array<ArrayBuffer>[] = [];
/** The pieces that {@linkcode sendOnlyOnce} has marked. */
const sentOnlyOnce = new WeakSet<Uint8Array>();

/**
 * Returns an array of at least `bytes` bytes. An array from the pool still has its old contents,
 * and may be a little longer than requested.
 */
export function allocate(bytes: number): Uint8Array<ArrayBuffer> {
  const at = bytes < BYTES_MIN
    ? -1
    : spares.findLastIndex(({ length }) =>
      length >= bytes && bytes > length * 15 / 16
    );
  return at < 0 ? new Uint8Array(bytes) : spares.splice(at, 1)[0]!;
}

/**
 * Gives the whole buffer behind these bytes to the pool, if its size is suitable. The caller must
 * not use any part of the buffer afterwards, because {@linkcode allocate} may hand it out again.
 */
export function recycle(bytes: Uint8Array): void {
  if (bytes.length < BYTES_MIN || bytes.buffer.byteLength > BYTES_MAX) return;
  const spare = new Uint8Array(bytes.buffer as ArrayBuffer);
  if (spares.push(spare) > COUNT_MAX) spares.shift();
}

/**
 * Marks a piece of a response so that {@linkcode onSent} recycles its buffer. The caller promises
 * that nothing else shares the buffer, and that nobody reads the piece after it has been sent.
 */
export function sendOnlyOnce<Piece extends Uint8Array>(piece: Piece): Piece {
  if (piece.length >= BYTES_MIN) sentOnlyOnce.add(piece);
  return piece;
}

/**
 * Call when a connection has copied a whole piece into its output. Recycles the piece if
 * {@linkcode sendOnlyOnce} has marked it.
 */
export function onSent(piece: Uint8Array): void {
  if (piece.length >= BYTES_MIN && sentOnlyOnce.delete(piece)) recycle(piece);
}
