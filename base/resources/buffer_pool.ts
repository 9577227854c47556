/**
 * Reuses the buffers of large messages. A new buffer must be filled with zeros, and V8 collects
 * its whole heap whenever enough buffers have been allocated. Without reuse, that took a third of
 * the time of a large list.
 *
 * Returning a buffer is always optional. Whoever isn't sure that all views of a buffer are out of
 * use, for example after an error, leaves the buffer to the garbage collector.
 *
 * @module
 */

/** Smaller buffers are never reused. Several small messages may share such a buffer. */
export const POOLED_BYTES_MIN = 48 * 1024;
/** The total size of the buffers that the pool keeps. */
const SPARE_BYTES_MAX = 32 * 1024 * 1024;
/**
 * A spare is freed when it has been unused for one whole period of this many calls of
 * `dropIdleSpares`.
 */
const PERIOD_TICKS = 10;

/** Returns an array of at least `bytes` bytes, with any contents. */
export type Allocator = (bytes: number) => Uint8Array<ArrayBuffer>;

/** Recycled buffers, the oldest first. */
const spares: Uint8Array<ArrayBuffer>[] = [];
let spareBytes = 0;
/** How many of the oldest spares have been unused since the current period began. */
let idleCount = 0;
let ticks = 0;
/** The buffers that {@linkcode borrow} has handed out, and that haven't come back. */
const borrowed = new WeakSet<ArrayBufferLike>();
/** The pieces that {@linkcode sendOnlyOnce} has marked. */
const sentOnlyOnce = new WeakSet<Uint8Array>();

/**
 * Returns an array of at least `bytes` bytes. An array from the pool still has its old contents,
 * and may be a little longer than requested.
 */
export function allocate(bytes: number): Uint8Array<ArrayBuffer> {
  return takeSpare(bytes, bytes * 16 / 15) ?? new Uint8Array(bytes);
}

/**
 * Like {@linkcode allocate}, for one short-lived message, whose last user calls
 * {@linkcode giveBack}. The array may be a quarter longer than requested, so that messages of
 * varying sizes find a spare.
 */
export function borrow(bytes: number): Uint8Array<ArrayBuffer> {
  if (bytes < POOLED_BYTES_MIN) return new Uint8Array(bytes);
  const array = takeSpare(bytes, bytes * 5 / 4) ?? new Uint8Array(bytes);
  borrowed.add(array.buffer);
  return array;
}

/** True if the message is large, and has a buffer from {@linkcode borrow}. */
export function isBorrowed(message: Uint8Array): boolean {
  return message.length >= POOLED_BYTES_MIN && borrowed.has(message.buffer);
}

/**
 * Recycles the buffer of a message if it {@linkcode isBorrowed}. Any other buffer may have further
 * users, and is left alone. Nobody may use the message or a view of it afterwards.
 */
export function giveBack(message: Uint8Array): void {
  if (!isBorrowed(message)) return;
  borrowed.delete(message.buffer);
  recycle(message);
}

/**
 * Gives the whole buffer behind these bytes to the pool, if its size is suitable. The caller must
 * not use any part of the buffer afterwards, because {@linkcode allocate} may hand it out again.
 */
export function recycle(bytes: Uint8Array): void {
  if (bytes.length < POOLED_BYTES_MIN) return;
  spares.push(new Uint8Array(bytes.buffer as ArrayBuffer));
  spareBytes += bytes.buffer.byteLength;
  while (spareBytes > SPARE_BYTES_MAX) removeSpare(0);
}

/**
 * Call about once per second. Frees the buffers that nobody has needed for 10 to 20 seconds, so
 * that a node without large messages keeps none.
 */
export function dropIdleSpares(): void {
  if (++ticks % PERIOD_TICKS !== 0) return;
  while (idleCount > 0) removeSpare(0);
  idleCount = spares.length;
}

function takeSpare(
  bytesMin: number,
  bytesMax: number,
): Uint8Array<ArrayBuffer> | null {
  if (bytesMin < POOLED_BYTES_MIN) return null;
  const at = spares.findLastIndex(({ length }) =>
    length >= bytesMin && length <= bytesMax
  );
  return at < 0 ? null : removeSpare(at);
}

function removeSpare(at: number): Uint8Array<ArrayBuffer> {
  const spare = spares.splice(at, 1)[0]!;
  spareBytes -= spare.length;
  if (at < idleCount) idleCount--;
  return spare;
}

/**
 * Marks a piece of a response so that {@linkcode onSent} recycles its buffer. The caller promises
 * that nothing else shares the buffer, and that nobody reads the piece after it has been sent.
 */
export function sendOnlyOnce<Piece extends Uint8Array>(piece: Piece): Piece {
  if (piece.length >= POOLED_BYTES_MIN) sentOnlyOnce.add(piece);
  return piece;
}

/**
 * Call when a connection has copied a whole piece into its output. Recycles the piece if
 * {@linkcode sendOnlyOnce} has marked it.
 */
export function onSent(piece: Uint8Array): void {
  if (piece.length >= POOLED_BYTES_MIN && sentOnlyOnce.delete(piece)) {
    recycle(piece);
  }
}
