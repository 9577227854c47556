/**
 * The tables in which the adapter for the login library Better Auth (`better_auth.ts`) keeps its
 * rows, and the transactions in which they change.
 *
 * @module
 */

import type { Keyspace, Tx } from "../client.ts";
import type { TableSchema } from "./better_auth_schema.ts";
import { Table } from "./better_auth_table.ts";

/** The tables below one prefix. */
export class Database {
  readonly #keys: Keyspace;
  readonly #timeoutMs: number;
  readonly #tables = new Map<string, Table>();
  /** The last write that has joined each transaction. */
  readonly #lastWrites = new WeakMap<Tx, Promise<unknown>>();
  #indexed: Promise<unknown> | undefined;

  /** `timeoutMs` limits each transaction. */
  constructor(
    keys: Keyspace,
    options: { schemas: readonly TableSchema[]; timeoutMs: number },
  ) {
    this.#keys = keys;
    this.#timeoutMs = options.timeoutMs;
    const tables = this.#tables;
    for (const schema of options.schemas) {
      tables.set(schema.name, new Table(schema, { keys, tables }));
    }
  }

  /** The table with this name. Better Auth has already refused unknown names. */
  table(name: string): Table {
    return this.#tables.get(name)!;
  }

  /**
   * Runs a call of the adapter, which may come from the function of a program's transaction. There,
   * the client would otherwise refuse the adapter's own transactions, and its use of collections.
   */
  call<Result>(body: () => Result): Result {
    return this.#keys.outsideTransaction(body);
  }

  /**
   * Tries once to create all indexes. A transaction that finds an index missing runs again, so the
   * first sign-up would otherwise repeat its hooks.
   */
  async untilIndexed(): Promise<void> {
    this.#indexed ??= Promise.all(
      Array.from(this.#tables.values(), (table) => table.prepareIndexes()),
    );
    await this.#indexed;
  }

  /** The next id of a table with serial ids. They may have gaps, as in SQL. */
  nextSerial(table: string): Promise<number> {
    return this.#keys.increment(`${encodeURIComponent(table)}:serial`);
  }

  /**
   * Runs a function in a new transaction, or as a write in `outer`. As in PostgreSQL, the writes of
   * a transaction take turns, and a failed write fails the transaction. Otherwise, concurrent
   * updates of a row would overwrite each other, and half of a cascade could be committed.
   */
  transaction<Result>(
    run: (tx: Tx) => Promise<Result>,
    outer?: Tx,
  ): Promise<Result> {
    if (outer !== undefined) {
      const previous = this.#lastWrites.get(outer) ?? Promise.resolve();
      const write = previous.then(() => run(outer));
      this.#lastWrites.set(outer, write);
      return write;
    }
    return this.#keys.transaction(async (tx) => {
      // Better Auth calls the program's hooks in here. They get no `tx`, so without
      // `outsideTransaction`, the client would refuse their reads and writes of collections.
      const result = await this.#keys.outsideTransaction(() => run(tx));
      await this.#lastWrites.get(tx);
      return result;
    }, { timeoutMs: this.#timeoutMs });
  }
}
