/**
 * Writes lines to standard output or standard error without ever blocking the program. With
 * `console.error`, a full disk would end the process, and a pipe that nobody reads would stall it.
 *
 * @module
 */

/** A line is dropped if the lines that wait before it have this many characters. */
export const WAITING_CHARACTERS_MAX = 512 * 1024;
/** How long a program that ends waits for its last lines. */
const CLOSE_MS_MAX = 1000;
const NEWLINE = 0x0a;

const encoder = new TextEncoder();

export class LineWriter implements AsyncDisposable {
  readonly #file: Pick<Deno.FsFile, "write">;
  /** The lines for the next write. Only one write runs at a time. */
  #waiting = "";
  /** Resolves when the newest write has ended, with false if it has failed. */
  #written = Promise.resolve(true);
  /** True if the bytes in the file end in the middle of a line. */
  #isInLine = false;

  constructor(file: Pick<Deno.FsFile, "write">) {
    this.#file = file;
  }

  /**
   * Resolves with true when the line is written, and with false if it is dropped. Never rejects.
   * An important line, such as the reason for an exit, has room even if other lines are dropped.
   */
  write(line: string, { isImportant = false } = {}): Promise<boolean> {
    const charactersMax = (isImportant ? 2 : 1) * WAITING_CHARACTERS_MAX;
    if (this.#waiting.length >= charactersMax) return Promise.resolve(false);
    if (this.#waiting === "") {
      this.#written = this.#written.then(() => this.#writeWaiting());
    }
    this.#waiting += `${line}\n`;
    return this.#written;
  }

  /** Waits until all lines are written or dropped. A pipe that nobody reads prevents that. */
  async flush(): Promise<void> {
    await this.#written;
  }

  /** Like {@linkcode flush}, but waits only briefly. Call before the process exits. */
  [Symbol.asyncDispose](): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, CLOSE_MS_MAX);
      void this.flush().then(() => {
        clearTimeout(timer);
        resolve();
      });
    });
  }

  async #writeWaiting(): Promise<boolean> {
    // End the line that a failed write has torn, or it would spoil the next line, too.
    const bytes = encoder.encode(
      `${this.#isInLine ? "\n" : ""}${this.#waiting}`,
    );
    this.#waiting = "";
    try {
      for (let at = 0; at < bytes.length;) {
        const count = await this.#file.write(bytes.subarray(at));
        if (count === 0) return false;
        at += count;
        this.#isInLine = bytes[at - 1] !== NEWLINE;
      }
      return true;
    } catch {
      return false;
    }
  }
}
