/**
 * A database adapter and a secondary storage for Better Auth 1.7. `docs/frameworks.md` has an
 * example, and says what differs from PostgreSQL.
 *
 * @module
 */

// The library isn't in `imports.json`, from which every task would download it.
// deno-lint-ignore-file no-import-prefix
// `@opentelemetry/api` is an optional peer of the library. Deno 2.9.3 fails to find the library if
// a program imports that peer only dynamically, as dkv's client does. This empty import avoids the
// failure; the npm package leaves it out.
import {} from "@opentelemetry/api";
import {
  getCurrentAdapter,
  tryGetCurrentAuthEndpointContext,
} from "npm:@better-auth/core@^1.7.30/context";
import {
  getAuthTables,
  type SecondaryStorage,
} from "npm:@better-auth/core@^1.7.30/db";
import {
  type AdapterFactoryCustomizeAdapterCreator,
  createAdapterFactory,
  type CustomAdapter,
  type DBAdapterInstance,
  type DBTransactionAdapter,
} from "npm:@better-auth/core@^1.7.30/db/adapter";
import { generateId } from "npm:@better-auth/core@^1.7.30/utils/id";
import type { Tx } from "../client.ts";
import {
  type AdapterOptions,
  checkDuration,
  checkNames,
  keysOf,
  putFor,
  storableKey,
  storableTtlMs,
} from "./adapter_keys.ts";
import {
  Batches,
  type Deletion,
  type MatchingRows,
  type RowChange,
} from "./better_auth_batches.ts";
import { Database } from "./better_auth_database.ts";
import type { Filter, Row } from "./better_auth_filter.ts";
import { tablesOf } from "./better_auth_schema.ts";
import type { Table } from "./better_auth_table.ts";

/** Options of {@linkcode dkvAdapter}. The default prefix is `auth/`. */
export interface DatabaseOptions extends AdapterOptions {
  /**
   * The time limit of each transaction. Default: 30,000, because a sign-up hashes the password in
   * its transaction, and in a burst waits for the hashes of the other sign-ups.
   */
  readonly transactionTimeoutMs?: number;
}

/**
 * The option `database` of Better Auth. It needs no migrations. In a sharded database, the prefix
 * must determine the shard, as the default does.
 *
 * A call's cost grows with the table if no index answers its filter or order, because the adapter
 * then compares the rows itself. It reads the whole table, or all rows that an index finds for the
 * other conditions, for:
 *
 * - `contains`, `ends_with`, `ne` and `not_in`;
 * - conditions that are joined with OR, or that ignore case;
 * - a range or `starts_with` on `id`;
 * - a condition or a sort on a field without an index, such as a user's `name` or `createdAt`.
 *
 * The fields that Better Auth searches by have indexes, also in its built-in plugins and its
 * plugins for OAuth and Stripe. An indexed value can have 4 KiB. Indexes answer equality, ranges,
 * `starts_with`, sorting and counts.
 *
 * If several indexes fit a query, the adapter takes the index that reads the fewest rows. A sort by
 * a field without an index reads all matching rows, and so does a count, unless one index answers
 * its whole filter. The node skips an `offset` only outside of a transaction, and if one index
 * answers the filter and the order. Any other query receives the skipped rows. `in` with `sortBy`
 * on the same field takes a request for each value until the page is full; for a unique field, the
 * adapter reads all matches and sorts them.
 *
 * If the dependent rows of a deleted row don't fit into one transaction, they go in batches, and
 * the row goes last. A foreign key that forbids the delete refuses it before the first batch. There
 * are no batches in your own `adapter.transaction`, or if a hook changes a foreign key in the
 * transaction that deletes a user.
 *
 * @throws {TypeError} without a client, or for an empty prefix or an unknown option.
 */
export function dkvAdapter(options: DatabaseOptions): DBAdapterInstance {
  checkNames(options, "client", "transactionTimeoutMs");
  const { transactionTimeoutMs: timeoutMs = 30_000 } = options;
  checkDuration("transactionTimeoutMs", timeoutMs);
  const keys = keysOf(options.client, {
    ...options,
    prefix: options.prefix ?? "auth/",
  });
  return (authOptions) => {
    const models = getAuthTables(authOptions);
    const { generateId: ids, defaultFindManyLimit = 100 } =
      authOptions.advanced?.database ?? {};
    const schemas = tablesOf(models, ids === "serial" ? "number" : "string");
    let opened: Database | undefined;
    const open = async () => {
      const keyspace = await keys();
      return opened ??= new Database(keyspace, { schemas, timeoutMs });
    };
    // Better Auth gets the adapter `outside`, whose writes begin their own transactions. Each run
    // of `transaction` gets a new adapter, `inside`, whose reads and writes use that run's `tx`.
    const adapterIn = (txRun?: TransactionRun) =>
      createAdapterFactory({
        config: {
          adapterId: "dkv",
          transaction: txRun ? false : transaction,
          // With serial ids, Better Auth has made a foreign key a number, although the type of its
          // field is "string". `toStored` would turn that number back into text.
          customTransformInput: (
            { data, fieldAttributes: { type, references } },
          ) => references?.field === "id" ? data : toStored(data, type),
        },
        adapter: (helpers) => new Statements(open, { helpers, txRun }),
      })(authOptions);
    /** Serves `adapter.transaction`, in the steps that {@linkcode TransactionRun} lists. */
    async function transaction<Result>(
      run: (adapter: DBTransactionAdapter) => Promise<Result>,
    ): Promise<Result> {
      const database = await open();
      await database.call(() => database.untilIndexed());
      let restore: (() => void) | undefined;
      let deletion: Deletion | undefined;
      const runOnce = async (tx: Tx) => {
        restore?.();
        restore = saveResponse();
        deletion = undefined;
        // In a transaction that Better Auth has begun itself, its current adapter is `inside`.
        const txRun: TransactionRun = new TransactionRun(
          tx,
          async () => await getCurrentAdapter(outside) === inside,
        );
        const inside = adapterIn(txRun);
        const result = await run(inside);
        const users = database.table(models.user!.modelName);
        deletion = txRun.deletionFrom(users, defaultFindManyLimit);
        return result;
      };
      return await database.call(() =>
        new Batches(database).run(
          () => database.transaction(runOnce),
          () => deletion,
        )
      );
    }
    const outside = adapterIn();
    return outside;
  };
}

/**
 * The option `secondaryStorage` of Better Auth, for sessions, tokens and rate limits. The default
 * prefix is `auth:`, which spreads the keys over all shards.
 *
 * @throws {TypeError} without a client, or for an empty prefix or an unknown option.
 */
export function dkvSecondaryStorage(options: AdapterOptions): SecondaryStorage {
  checkNames(options, "client");
  const keys = keysOf(options.client, {
    ...options,
    prefix: options.prefix ?? "auth:",
  });
  // The key of a rate limit has the path of the request, which may be of any length.
  const locate = async (name: string) => {
    const own = await keys();
    return [own, await storableKey(own, name)] as const;
  };
  return {
    async get(name) {
      if (name === "") return null; // A request may have an empty token.
      const [keys, key] = await locate(name);
      return (await keys.get(key))?.text() ?? null;
    },
    async set(name, value, seconds) {
      const [keys, key] = await locate(name);
      const ttlMs = seconds ? 1000 * seconds : undefined;
      await putFor(keys, { key, value, ttlMs });
    },
    async delete(name) {
      const [keys, key] = await locate(name);
      await keys.delete(key);
    },
    async getAndDelete(name) {
      const [keys, key] = await locate(name);
      const result = await keys.delete(key, { returnPrevious: true });
      return result.previous[0]?.text() ?? null;
    },
    async increment(name, seconds) {
      const [keys, key] = await locate(name);
      return await keys.increment(key, {
        ttlMs: storableTtlMs(1000 * seconds),
      });
    },
  };
}

/**
 * Returns a function that resets the cookies and the new session of the current response to their
 * present state. A sign-up sets both before its commit, so a repeated sign-up would otherwise
 * answer with the session of its discarded run.
 */
function saveResponse(): () => void {
  const { responseHeaders, context } = tryGetCurrentAuthEndpointContext() ?? {};
  const cookies = responseHeaders?.getSetCookie() ?? [];
  const session = context?.newSession ?? null;
  return () => {
    responseHeaders?.delete("set-cookie");
    for (const cookie of cookies) responseHeaders?.append("set-cookie", cookie);
    context?.setNewSession(session);
  };
}

/**
 * Gives the values of a filter the type of their column. A date is text if the filter comes from
 * the query of a URL, and a number must find the text as which it was stored.
 */
function toStored(value: unknown, type: unknown): unknown {
  if (Array.isArray(value)) return value.map((item) => toStored(item, type));
  if (type === "date" && typeof value === "string") return new Date(value);
  return type === "string" && typeof value === "number" ? `${value}` : value;
}

/**
 * One run of `adapter.transaction`, which Better Auth or the program has called. Better Auth wraps
 * each deletion of a user in a transaction of its own, so a user with too many dependent rows, such
 * as tokens, could never be deleted. This class notes the run's deletes and updates, to recognize
 * that transaction. `transaction` in `dkvAdapter` takes these steps:
 *
 * 1. It tries to create the indexes. A transaction that finds an index missing runs again, and
 *    would repeat the program's hooks.
 * 2. `runOnce` calls the transaction's function with a new `TransactionRun`. After a conflict, the
 *    client calls `runOnce` again, which first takes back the last run's cookies and session.
 * 3. If the transaction is too large, and `deletionFrom` names one user, the user's dependent rows
 *    go in batches of their own (`better_auth_batches.ts`). Then the transaction runs again.
 */
class TransactionRun {
  readonly tx: Tx;
  readonly #isOfLibrary: () => Promise<boolean>;
  readonly #deletes: MatchingRows[] = [];
  #movesRows = false;

  /** `isOfLibrary` returns false in a program's own call of `adapter.transaction`. */
  constructor(tx: Tx, isOfLibrary: () => Promise<boolean>) {
    this.tx = tx;
    this.#isOfLibrary = isOfLibrary;
  }

  /** Call for each `deleteMany`. Better Auth deletes even a single user with that method. */
  async noteDelete(target: MatchingRows): Promise<void> {
    if (await this.#isOfLibrary()) this.#deletes.push(target);
  }

  /** A hook may give rows to another user. Batches wouldn't see that, and would delete the rows. */
  noteUpdate({ schema }: Table, values: Row): void {
    this.#movesRows ||= schema.references.some(({ column }) =>
      column in values
    );
  }

  /**
   * The run's only delete of users. Undefined if the run has none or several, if it has updated a
   * foreign key, or if the program has begun the transaction itself.
   *
   * In each `deleteMany`, Better Auth runs the program's hooks for the first `rows` rows.
   * `hooked` makes the batches leave these rows to the transaction, so that their hooks still run.
   */
  deletionFrom(users: Table, rows: number): Deletion | undefined {
    const [only, second] = this.#deletes.filter(({ table }) => table === users);
    if (only === undefined || second || this.#movesRows) return undefined;
    const tables = new Set(this.#deletes.map(({ table }) => table));
    return { ...only, hooked: { tables, rows } };
  }
}

type Helpers = Parameters<AdapterFactoryCustomizeAdapterCreator>[0];
type Call<Name extends Exclude<keyof CustomAdapter, "options">> = Parameters<
  NonNullable<CustomAdapter[Name]>
>[0];

/**
 * Runs the queries and writes of Better Auth, in one of its transactions or outside. Better Auth
 * does the joins itself. It has fallbacks for `incrementOne` and `consumeOne`, too, but these give
 * up if other requests change the row meanwhile.
 */
class Statements implements CustomAdapter {
  readonly #open: () => Promise<Database>;
  readonly #helpers: Helpers;
  readonly #txRun: TransactionRun | undefined;

  constructor(
    open: () => Promise<Database>,
    { helpers, txRun }: { helpers: Helpers; txRun: TransactionRun | undefined },
  ) {
    this.#open = open;
    this.#helpers = helpers;
    this.#txRun = txRun;
  }

  get #tx(): Tx | undefined {
    return this.#txRun?.tx;
  }

  async findOne<T>({ model, where }: Call<"findOne">): Promise<T | null> {
    const [row = null] = await this.#call(
      model,
      (table) => table.find(where, { tx: this.#tx, limit: 1 }),
    );
    return row as T | null;
  }

  async findMany<T>(call: Call<"findMany">): Promise<T[]> {
    const { model, modelKey = model, where = [], sortBy, select = [] } = call;
    const columnOf = (field: string) =>
      this.#helpers.getFieldName({ model: modelKey, field });
    const rows = await this.#call(model, (table) =>
      table.find(where, {
        tx: this.#tx,
        limit: Number(call.limit),
        offset: Number(call.offset ?? 0),
        sortBy: sortBy && { ...sortBy, field: columnOf(sortBy.field) },
      }));
    if (select.length === 0) return rows as T[];
    const columns = select.map(columnOf);
    return rows.map((row) =>
      Object.fromEntries(columns.map((column) => [column, row[column]])) as T
    );
  }

  async count({ model, where = [] }: Call<"count">): Promise<number> {
    return await this.#call(model, (table) => table.count(where, this.#tx));
  }

  async create<T>({ model, data }: Call<"create">): Promise<T> {
    const { advanced } = this.#helpers.options;
    const isSerial = advanced?.database?.generateId === "serial";
    const id = data.id ??
      (isSerial ? await (await this.#open()).nextSerial(model) : generateId());
    const row = { ...data, id };
    return await this.#write(model, (table, tx) => table.insert(row, tx)) as T;
  }

  update<T>({ model, where, update }: Call<"update">): Promise<T | null> {
    return this.#write(model, async (table, tx) => {
      this.#txRun?.noteUpdate(table, update as Row);
      const rows = await table.update(where, { values: update as Row, tx });
      return rows[0] as T ?? null;
    });
  }

  incrementOne<T>(call: Call<"incrementOne">): Promise<T | null> {
    return this.#write(call.model, async (table, tx) => {
      const [old] = await table.find(call.where, { tx, limit: 1 });
      if (old === undefined) return null;
      const values = { ...call.set };
      for (const [column, by] of Object.entries(call.increment)) {
        values[column] = Number(old[column]) + by;
      }
      this.#txRun?.noteUpdate(table, values);
      return await table.change(old, { values, tx }) as T;
    });
  }

  async consumeOne<T>(call: Call<"consumeOne">): Promise<T | null> {
    return (await this.#delete(call, 1))[0] as T ?? null;
  }

  async delete(call: Call<"delete">): Promise<void> {
    // An empty filter would match every row of the table.
    if (call.where.length > 0) await this.#delete(call);
  }

  updateMany(call: Call<"updateMany">): Promise<number> {
    return this.#writeMany(call, (table) => ({
      isDelete: false,
      apply: (where, tx) => {
        this.#txRun?.noteUpdate(table, call.update);
        return table.update(where, { values: call.update, tx });
      },
    }));
  }

  deleteMany(call: Call<"deleteMany">): Promise<number> {
    return this.#writeMany(call, (table) => ({
      isDelete: true,
      apply: async (where, tx) => {
        await this.#txRun?.noteDelete({ table, where });
        return await table.delete(where, { tx });
      },
    }));
  }

  async #delete(
    { model, where }: Call<"delete">,
    limit?: number,
  ): Promise<Row[]> {
    const write = () =>
      this.#write(model, (table, tx) => table.delete(where, { tx, limit }));
    if (this.#tx !== undefined) return await write();
    return await this.#call(
      model,
      (table, database) =>
        new Batches(database).run(write, () => ({ table, where, limit })),
    );
  }

  #write<Result>(
    model: string,
    write: (table: Table, tx: Tx) => Promise<Result>,
  ): Promise<Result> {
    return this.#call(
      model,
      (table, database) =>
        database.transaction((tx) => write(table, tx), this.#tx),
    );
  }

  #writeMany(
    { model, where = [] }: { model: string; where: Filter | undefined },
    changeOf: (table: Table) => RowChange,
  ): Promise<number> {
    return this.#call(model, async (table, database) => {
      const change = changeOf(table);
      if (this.#tx === undefined) {
        return await new Batches(database).change({ table, where }, change);
      }
      const write = (tx: Tx) => change.apply(where, tx);
      return (await database.transaction(write, this.#tx)).length;
    });
  }

  async #call<Result>(
    model: string,
    body: (table: Table, database: Database) => Promise<Result>,
  ): Promise<Result> {
    const database = await this.#open();
    return await database.call(() => body(database.table(model), database));
  }
}
