/**
 * Turns the writes to a segment of the journal into writes of whole pages.
 *
 * Before the kernel writes a part of a page that it hasn't cached, it reads that page from the
 * disk, and the main thread waits. The kernel drops a spare segment from its cache long before the
 * segment is reused, so nearly every frame would wait for a read.
 *
 * ```text
 *   │ earlier frames, from memory │ the new frame  │                │ … │ zeros │
 *   └──────────────────── page ────────────────────┴───── page ─────┴── page ───┘
 * ```
 *
 * The disk gets the same pages as if the kernel had read them, except for the zeros after the last
 * frame. So a torn write still changes no byte of an earlier frame.
 *
 * @module
 */

/** The size of a page of the kernel's cache, and of a block of ext4 and XFS. */
export const BLOCK_BYTES = 4096;
/** Up to this size, an append is copied and takes one write. A larger one takes three. */
const COPIED_BYTES_MAX = 16 * BLOCK_BYTES;

/** Shared by all writers, because a write ends before the next one begins. */
const pages = new Uint8Array(COPIED_BYTES_MAX + 2 * BLOCK_BYTES);

/** A file that takes any writes. A read ends at the end of the file. */
export interface PlainFile {
  size(): number;
  read(at: number, length: number): Uint8Array;
  write(at: number, bytes: Uint8Array): void;
}

/** All writes to the file must pass this object. */
export class PageWriter {
  readonly #file: PlainFile;
  /**
   * The file's first page, as far as the file reaches. It begins with the segment's salt: random
   * bytes that are replaced whenever the segment is reused (`journal_salt.ts`).
   */
  readonly #first = new Uint8Array(BLOCK_BYTES);
  /** The page in which the last append has ended, up to `#appendEnd`. */
  readonly #last = new Uint8Array(BLOCK_BYTES);
  #appendEnd: number | null = null;

  /** Reads the first page, so call it only for a new file, or at the start of the node. */
  constructor(file: PlainFile) {
    this.#file = file;
    this.#first.set(file.read(0, BLOCK_BYTES));
  }

  /**
   * Changes only these bytes. That needs no read if they are in the first page, or after the end
   * of the file.
   */
  write(at: number, bytes: Uint8Array): void {
    this.#appendEnd = null;
    const end = at + bytes.length;
    if (end > BLOCK_BYTES) return this.#write(at, bytes);
    pages.set(this.#first);
    pages.set(bytes, at);
    this.#write(0, pages.subarray(0, this.#pageEndOf(end)));
  }

  /** Writes bytes after which the file has nothing of value. */
  append(at: number, bytes: Uint8Array): void {
    if (bytes.length <= COPIED_BYTES_MAX) return this.#appendCopy(at, bytes);
    const middle = BLOCK_BYTES - at % BLOCK_BYTES;
    const tail = bytes.length - (at + bytes.length) % BLOCK_BYTES;
    this.#appendCopy(at, bytes.subarray(0, middle));
    this.#write(at + middle, bytes.subarray(middle, tail));
    this.#appendCopy(at + tail, bytes.subarray(tail));
  }

  #appendCopy(at: number, bytes: Uint8Array): void {
    const head = at % BLOCK_BYTES,
      start = at - head,
      used = head + bytes.length;
    if (head > 0) pages.set(this.#pageBefore(at));
    pages.set(bytes, head);
    const length = this.#pageEndOf(start + used) - start;
    this.#appendEnd = null;
    this.#write(start, pages.fill(0, used, length).subarray(0, length));
    this.#last.set(pages.subarray(used - used % BLOCK_BYTES, used));
    this.#appendEnd = start + used;
  }

  /** Begins with the bytes of a page up to an offset. Only the first append after a start reads. */
  #pageBefore(at: number): Uint8Array {
    if (at < BLOCK_BYTES) return this.#first;
    if (at === this.#appendEnd) return this.#last;
    return this.#file.read(at - at % BLOCK_BYTES, at % BLOCK_BYTES);
  }

  /**
   * How far to fill the page in which a write ends. The file must not grow: the disk may be full.
   */
  #pageEndOf(end: number): number {
    const pageEnd = Math.ceil(end / BLOCK_BYTES) * BLOCK_BYTES;
    return Math.max(end, Math.min(pageEnd, this.#file.size()));
  }

  #write(at: number, bytes: Uint8Array): void {
    this.#file.write(at, bytes);
    if (at < BLOCK_BYTES) {
      this.#first.set(bytes.subarray(0, BLOCK_BYTES - at), at);
    }
  }
}
