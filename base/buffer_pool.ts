/**
 * Reuses the memory of large responses. New memory must be cleared, and V8 collects its whole heap
 * whenever enough of it has been allocated: that took a third of the time of a large list.
 *
 * @module
 */

const COUNT_MAX = 20;
const BYTES_MIN = 128 * 1024;
const BYTES_MAX = 384 * 1024;

/** Recycled buffers, the oldest first. */
const spares: Uint8Array<ArrayBuffer>[] = [];
const sentOnlyOnce = new WeakSet<Uint8Array>();

/** The array may have old contents, and be a little longer. */
export function allocate(bytes: number): Uint8Array<ArrayBuffer> {
  const at = bytes < BYTES_MIN
    ? -1
    : spares.findLastIndex(({ length }) =>
      length >= bytes && bytes > length * 15 / 16
    );
  return at < 0 ? new Uint8Array(bytes) : spares.splice(at, 1)[0]!;
}

/**
 * Lets {@linkcode allocate} return the whole buffer behind these bytes. Nothing may use it
 * afterwards.
 */
export function recycle(bytes: Uint8Array): void {
  if (bytes.length < BYTES_MIN || bytes.buffer.byteLength > BYTES_MAX) return;
  const spare = new Uint8Array(bytes.buffer as ArrayBuffer);
  if (spares.push(spare) > COUNT_MAX) spares.shift();
}

/**
 * Marks a piece of a response that shares its buffer with nothing, and that nobody reads after it
 * was sent.
 */
export function sendOnlyOnce<Piece extends Uint8Array>(piece: Piece): Piece {
  if (piece.length >= BYTES_MIN) sentOnlyOnce.add(piece);
  return piece;
}

/**
 * Call when a connection has copied all of a piece. Recycles it if {@linkcode sendOnlyOnce} allows
 * that.
 */
export function onSent(piece: Uint8Array): void {
  if (piece.length >= BYTES_MIN && sentOnlyOnce.delete(piece)) recycle(piece);
}
