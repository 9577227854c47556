/**
 * The tables of Better Auth, and the transactions in which they change.
 *
 * @module
 */

import type { DkvError, Keyspace, Tx } from "../client.ts";
import type { Filter, Row } from "./better_auth_filter.ts";
import type { TableSchema } from "./better_auth_schema.ts";
import { Table } from "./better_auth_table.ts";

/** Changes the rows that match a filter, and returns them. */
export type Change = (where: Filter, tx: Tx) => Promise<readonly Row[]>;

/** The most matches that `changeInBatches` changes in one transaction. */
const BATCH_ROWS = 500;
/** A long build must not hold up the transactions that don't need its index. */
const BUILD_WAIT_MS = 5000;

/** The tables below one prefix. */
export class Database {
  readonly #keys: Keyspace;
  readonly #timeoutMs: number;
  readonly #schemas: readonly TableSchema[];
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
    this.#schemas = options.schemas;
    const tables = this.#tables;
    for (const schema of options.schemas) {
      tables.set(schema.name, new Table(schema, { keys, tables }));
    }
  }

  /** Better Auth has checked that the table exists. */
  table(name: string): Table {
    return this.#tables.get(name)!;
  }

  /**
   * Tries once to create all indexes. A transaction that finds an index missing runs again, so the
   * first sign-up would repeat its hooks. An error is left to the calls that need the index.
   */
  async untilIndexed(): Promise<void> {
    this.#indexed ??= Promise.allSettled(
      this.#schemas.flatMap(({ prefix, indexes }) =>
        Object.entries(indexes).map(([name, index]) =>
          this.#keys.indexes.create({ prefix, name, ...index }, {
            timeoutMs: BUILD_WAIT_MS,
          })
        )
      ),
    );
    await this.#indexed;
  }

  /** An id for a row to which Better Auth has given none. Serial ids may have gaps, as in SQL. */
  async newId(table: string, isSerial: boolean): Promise<number | string> {
    if (isSerial) {
      return await this.#keys.increment(`${encodeURIComponent(table)}:serial`);
    }
    const bytes = crypto.getRandomValues(new Uint8Array(16));
    return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0"))
      .join("");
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
      const result = await run(tx);
      await this.#lastWrites.get(tx);
      return result;
    }, { timeoutMs: this.#timeoutMs });
  }

  /**
   * Changes any number of rows, and returns that number. Each batch is a transaction that checks
   * the filter again, so a row that has stopped matching stays as it is.
   *
   * @throws {Error} with the error of a batch as its cause, if earlier batches have changed rows.
   */
  async changeInBatches(
    table: Table,
    { where, change }: { where: Filter; change: Change },
  ): Promise<number> {
    let changed = 0;
    const commit = async (ids: readonly unknown[]) => {
      const batch = [{ field: "id", operator: "in", value: ids }, ...where];
      try {
        changed += (await this.transaction((tx) => change(batch, tx))).length;
      } catch (error) {
        // Large rows, or a cascade, can make a batch exceed the limits of a transaction.
        if (ids.length === 1 || !isTooLarge(error)) throw error;
        const half = Math.ceil(ids.length / 2);
        await commit(ids.slice(0, half));
        await commit(ids.slice(half));
      }
    };
    try {
      const ids = [];
      for await (const { id } of table.rows(where)) {
        if (ids.push(id) === BATCH_ROWS) await commit(ids.splice(0));
      }
      if (ids.length > 0) await commit(ids);
      return changed;
    } catch (cause) {
      if (changed === 0) throw cause;
      throw new Error(`${changed} rows were changed before ${cause}`, {
        cause,
      });
    }
  }
}

function isTooLarge(error: unknown): boolean {
  const { code } = error as DkvError;
  return code === "TOO_MANY_OPERATIONS" || code === "REQUEST_TOO_LARGE";
}
