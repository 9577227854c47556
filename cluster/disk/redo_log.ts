/**
 * The statements of an open SQLite transaction, in memory. SQLite rolls a transaction back if the
 * disk has no space for its pages, while the store still refers to its rows. Running the statements
 * again restores the transaction, and the commit can wait for space: the journal has all
 * acknowledged writes. Each restart of the write-ahead log restores a transaction in the same way
 * (`wal.ts`).
 *
 * @module
 */

type ColumnValue = number | string | Uint8Array;

/** A statement that changes rows. */
export interface WriteStatement {
  run(...values: ColumnValue[]): void;
}

/**
 * At this size, the transaction should be committed without delay, because the redo log is kept in
 * memory.
 */
const BYTES_MAX = 8 * 1024 * 1024;
/**
 * The size that each statement adds to the log besides its blobs. It estimates the disk space of
 * the commit: even a statement without data changes a page, which it usually shares with other
 * statements.
 */
const STATEMENT_BYTES = 1024;

const CHUNK_BYTES = 32 * 1024;

/**
 * Unused chunks for blobs, which all redo logs share. Allocating new memory for each blob made a
 * put take 6 % more CPU time.
 */
const freeChunks: Uint8Array[] = [];

/** Where a log keeps a blob, counted from the start of its first chunk. */
interface Extent {
  readonly start: number;
  readonly end: number;
}

type LoggedValue = number | string | Extent;

export class RedoLog {
  #steps: { statement: WriteStatement; values: LoggedValue[] }[] = [];
  /**
   * Copies of the blobs that the statements have written, one after the other. Keeping the original
   * blobs would cost more: each may be a view that keeps a whole message from another node in
   * memory.
   */
  readonly #chunks: Uint8Array[] = [];
  #blobBytes = 0;
  /** The most bytes that the blobs of one statement have. */
  #stepBytesMax = 0;

  get bytes(): number {
    return this.#blobBytes + this.#steps.length * STATEMENT_BYTES;
  }

  get isFull(): boolean {
    return this.bytes >= BYTES_MAX;
  }

  /** Returns a statement whose runs are recorded. */
  recording(statement: WriteStatement): WriteStatement {
    return {
      run: (...values) => {
        statement.run(...values);
        const bytesBefore = this.#blobBytes;
        const copies = values.map((value) => this.#save(value));
        this.#steps.push({ statement, values: copies });
        const stepBytes = this.#blobBytes - bytesBefore;
        this.#stepBytesMax = Math.max(this.#stepBytesMax, stepBytes);
      },
    };
  }

  /** Runs all statements again, in a new transaction. */
  replay(): void {
    // SQLite copies the values of a statement, so all statements can use the same memory.
    const buffer = new Uint8Array(this.#stepBytesMax);
    for (const { statement, values } of this.#steps) {
      let at = 0;
      statement.run(...values.map((value) => {
        if (typeof value !== "object") return value;
        const blob = buffer.subarray(at, at + value.end - value.start);
        this.#read(value.start, blob);
        at += blob.length;
        return blob;
      }));
    }
  }

  /** Call when the transaction has been committed or discarded. */
  clear(): void {
    this.#steps = [];
    this.#blobBytes = this.#stepBytesMax = 0;
    for (const chunk of this.#chunks.splice(0)) {
      if (freeChunks.length < BYTES_MAX / CHUNK_BYTES) freeChunks.push(chunk);
    }
  }

  /** Fills `target` with the bytes of the chunks from `start` on. */
  #read(start: number, target: Uint8Array): void {
    for (let at = 0; at < target.length;) {
      const chunk = this.#chunks[Math.floor((start + at) / CHUNK_BYTES)]!;
      const offset = (start + at) % CHUNK_BYTES;
      const part = chunk.subarray(offset, offset + target.length - at);
      target.set(part, at);
      at += part.length;
    }
  }

  #save(value: ColumnValue): LoggedValue {
    if (!(value instanceof Uint8Array)) return value;
    const start = this.#blobBytes;
    for (let at = 0; at < value.length;) {
      const offset = (start + at) % CHUNK_BYTES;
      if (offset === 0) {
        this.#chunks.push(freeChunks.pop() ?? new Uint8Array(CHUNK_BYTES));
      }
      const room = CHUNK_BYTES - offset;
      const part = at === 0 && value.length <= room
        ? value
        : value.subarray(at, at + room);
      this.#chunks.at(-1)!.set(part, offset);
      at += room;
    }
    return { start, end: this.#blobBytes += value.length };
  }
}
