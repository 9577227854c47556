/**
 * Brings a part of a file into the kernel's cache, on another thread, before SQLite overwrites it.
 *
 * Before the kernel writes a part of a page that it hasn't cached, it reads that page from the
 * disk. Each frame of SQLite's write-ahead log ends in the middle of a page, and the kernel may
 * have dropped the log long before it is reused. A commit of 4 MB would then make the main thread
 * wait for 500 reads. The journal avoids such reads by writing whole pages (`page_writer.ts`), but
 * only SQLite writes its log.
 *
 * @module
 */

import { BLOCK_BYTES } from "./page_writer.ts";

/** Shared by all reads, also by concurrent reads, because nobody looks at the bytes. */
const DISCARDED = new Uint8Array(1024 * 1024);

/** A file that is open for reading. Nothing else may depend on its position. */
export type ReadableFile = Pick<Deno.FsFile, "statSync" | "seekSync" | "read">;

export class ReadAhead {
  readonly #file: ReadableFile;
  readonly #onEnd: () => void;
  /** The offset for which the last read was begun; null before the first read. */
  #at: number | null = null;
  #isReading = false;

  /** @param onEnd Called when a read has ended, and never from within {@linkcode prepare}. */
  constructor(file: ReadableFile, onEnd: () => void) {
    this.#file = file;
    this.#onEnd = onEnd;
  }

  get isReading(): boolean {
    return this.#isReading;
  }

  /**
   * Starts to read the pages for a write of up to `bytes` at the offset `at`. It does nothing while
   * a read is running, or if the last read was for the same offset. So a caller that repeats the
   * call after each read gets to its write, even if that write has grown meanwhile.
   */
  prepare(at: number, bytes: number): void {
    if (this.#isReading || at === this.#at) return;
    this.#at = at;
    const start = at - at % BLOCK_BYTES;
    const end = Math.min(at + bytes, this.#file.statSync().size);
    if (end <= start) return;
    this.#isReading = true;
    const onEnd = () => {
      this.#isReading = false;
      this.#onEnd();
    };
    // A failed read only makes the write slower. If the disk has failed, the write reports that.
    this.#read(start, end).then(onEnd, onEnd);
  }

  async #read(start: number, end: number): Promise<void> {
    this.#file.seekSync(start, Deno.SeekMode.Start);
    for (let at = start; at < end;) {
      at += await this.#file.read(DISCARDED.subarray(0, end - at)) ?? Infinity;
    }
  }
}
