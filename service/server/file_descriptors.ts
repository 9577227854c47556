/**
 * Keeps the sockets of clients from taking all file descriptors. Without a free descriptor, the
 * next write to the journal would stop the node.
 *
 * The node has no permission to ask the system for its limit, so it counts the free descriptors by
 * opening a file many times.
 *
 * @module
 */

/**
 * The descriptors that ordinary connections must leave free. Spare connections, TLS handshakes and
 * the sockets since the last count take some of these descriptors. The rest is for the disk.
 */
const FREE_MIN = 128;
/** The descriptors that TLS handshakes must leave free. */
const DISK_MIN = 32;
/** By how many the sockets may grow until the free descriptors are counted again. */
const UNCOUNTED_MAX = 16;

export class FileDescriptors {
  readonly #readable: string | undefined;
  /** How many more sockets may open without a count. */
  #uncountedLeft = 0;
  #isShort = false;

  /** @param readable A file or directory to open. Without it, there is never a shortage. */
  constructor(readable?: string) {
    this.#readable = readable;
  }

  /** True during a shortage, in which the node opens no further sockets for clients. */
  get isShort(): boolean {
    return this.#isShort;
  }

  /** Call when a socket takes a descriptor. Returns false during a shortage. */
  take(): boolean {
    if (!this.#isShort && --this.#uncountedLeft <= 0) {
      this.#uncountedLeft = UNCOUNTED_MAX;
      this.#isShort = !this.#canOpen(FREE_MIN);
    }
    return !this.#isShort;
  }

  /** True if the disk has enough descriptors. Counts them on every call, which is slow. */
  sufficeForDisk(): boolean {
    return this.#canOpen(DISK_MIN);
  }

  /**
   * Call when a socket has closed. That makes room for another socket, because counting would take
   * a fifth of the time for short-lived clients.
   */
  release(): void {
    this.#uncountedLeft++;
  }

  /**
   * Call every second. Returns true during a shortage, and once more after it. Only this method
   * ends a shortage, or its caller would miss a brief shortage.
   */
  tick(): boolean {
    this.#uncountedLeft = 0; // New replicas may have taken the descriptors of closed sockets.
    const wasShort = this.#isShort || !this.#canOpen(1);
    if (wasShort) this.#isShort = !this.#canOpen(FREE_MIN);
    return wasShort;
  }

  #canOpen(count: number): boolean {
    if (this.#readable === undefined) return true;
    const files: Deno.FsFile[] = [];
    try {
      while (files.length < count) files.push(Deno.openSync(this.#readable));
      return true;
    } catch {
      return false;
    } finally {
      for (const file of files) file.close();
    }
  }
}
