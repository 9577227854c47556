/**
 * Keeps the sockets of clients from taking all file descriptors. Without a free descriptor, the
 * next write to the journal would stop the node.
 *
 * The node has no permission to ask the system for its limit, so it counts the free descriptors by
 * opening a file many times. A _shortage_ begins when such a count finds too few.
 *
 * @module
 */

import type { Socket } from "node:net";

/**
 * The descriptors that ordinary connections must leave free. Spare connections (`server.ts`), TLS
 * handshakes and the sockets since the last count take some of these descriptors. The rest is for
 * the disk.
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
  /**
   * Outgoing sockets that haven't connected yet. They get their descriptors in the background, so a
   * count alone would miss a whole burst of such sockets.
   */
  readonly #connecting = new Set<Socket>();

  /** @param readable A file or directory to open. Without it, there is never a shortage. */
  constructor(readable?: string) {
    this.#readable = readable;
  }

  /** True during a shortage, in which the node opens no further sockets for clients. */
  get isShort(): boolean {
    return this.#isShort;
  }

  /** Call for an accepted socket, and before an outgoing socket. False during a shortage. */
  take(): boolean {
    if (!this.#isShort && --this.#uncountedLeft <= 0) {
      // The count leaves room for the connecting sockets to double in number. With a fixed
      // interval, the counts of a burst would take quadratic time.
      const burst = this.#connecting.size;
      this.#uncountedLeft = UNCOUNTED_MAX + burst;
      this.#isShort = !this.#canOpen(FREE_MIN + 2 * burst);
    }
    return !this.#isShort;
  }

  /** Call for a new outgoing socket. Its descriptor is released when the socket closes. */
  trackOutgoing(socket: Socket): void {
    this.#connecting.add(socket);
    socket.once("connect", () => this.#connecting.delete(socket));
    socket.once("close", () => {
      this.#connecting.delete(socket);
      this.release();
    });
  }

  /** True if the disk has enough descriptors. Counts them on every call, which is slow. */
  sufficeForDisk(): boolean {
    return this.#canOpen(DISK_MIN);
  }

  /**
   * Call when a socket has closed. Another socket may then open without a count. Otherwise,
   * counting would take a fifth of the time for short-lived clients.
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
