/**
 * The statements of an open SQLite transaction, in memory. SQLite rolls a transaction back if the disk
 * has no space for its commit, while the store still refers to its rows. Running the statements again
 * restores the transaction, and the commit can wait for space: the journal has all acknowledged writes.
 *
 * @module
 */

import type { SQLInputValue } from "node:sqlite";

/** A statement that changes rows. */
export interface WriteStatement {
  run(...values: SQLInputValue[]): void;
}

/** The log and the changed pages stay in memory, so a commit is overdue at this size. */
const BYTES_MAX = 8 * 1024 * 1024;
/** Counted for each statement: even one without data changes a page, usually with others. */
const STATEMENT_BYTES = 1024;

export class RedoLog {
  #steps: { statement: WriteStatement; values: SQLInputValue[] }[] = [];
  #bytes = 0;

  get bytes(): number {
    return this.#bytes;
  }

  get isFull(): boolean {
    return this.#bytes >= BYTES_MAX;
  }

  /** Returns a statement whose runs are recorded. */
  recording(statement: WriteStatement): WriteStatement {
    return {
      run: (...values) => {
        statement.run(...values);
        this.#bytes += STATEMENT_BYTES;
        const copies = values.map((value) => this.#copy(value));
        this.#steps.push({ statement, values: copies });
      },
    };
  }

  /** Runs all statements again, in a new transaction. */
  replay(): void {
    for (const { statement, values } of this.#steps) statement.run(...values);
  }

  /** Call when the transaction has been committed or discarded. */
  clear(): void {
    this.#steps = [];
    this.#bytes = 0;
  }

  /** A view would keep a whole message from another node in memory. */
  #copy(value: SQLInputValue): SQLInputValue {
    if (!(value instanceof Uint8Array) || value.length === 0) return value;
    this.#bytes += value.length;
    return new Uint8Array(value);
  }
}
