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
import { tryGetCurrentAuthEndpointContext } from "npm:@better-auth/core@^1.7.30/context";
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
} from "./adapter_keys.ts";
import { type Change, Database } from "./better_auth_database.ts";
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
 * @throws {TypeError} without a client, or for an empty prefix or an unknown option.
 */
export function dkvAdapter(options: DatabaseOptions): DBAdapterInstance {
  checkNames(options, "client", "transactionTimeoutMs");
  const { transactionTimeoutMs: timeoutMs = 30_000 } = options;
  checkDuration("transactionTimeoutMs", timeoutMs);
  const keys = keysOf(options.client, options.prefix ?? "auth/");
  return (authOptions) => {
    const schemas = tablesOf(getAuthTables(authOptions));
    let opened: Database | undefined;
    const open = async () => {
      const keyspace = await keys();
      return opened ??= new Database(keyspace, { schemas, timeoutMs });
    };
    const adapterIn = (tx?: Tx) =>
      createAdapterFactory({
        config: {
          adapterId: "dkv",
          transaction: tx ? false : transaction,
          customTransformInput: (
            { data, fieldAttributes: { type, references } },
          ) => references?.field === "id" ? data : toStored(data, type),
        },
        adapter: (helpers) => new Statements(open, { helpers, tx }),
      })(authOptions);
    async function transaction<Result>(
      run: (adapter: DBTransactionAdapter) => Promise<Result>,
    ): Promise<Result> {
      const database = await open();
      await database.untilIndexed();
      let restore: (() => void) | undefined;
      return await database.transaction((tx) => {
        restore?.();
        restore = saveResponse();
        return run(adapterIn(tx));
      });
    }
    return adapterIn();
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
  const keys = keysOf(options.client, options.prefix ?? "auth:");
  return {
    async get(key) {
      if (key === "") return null; // A request may have an empty token.
      return (await (await keys()).get(key))?.text() ?? null;
    },
    async set(key, value, seconds) {
      const ttlMs = seconds ? 1000 * seconds : undefined;
      await putFor(await keys(), { key, value, ttlMs });
    },
    async delete(key) {
      if (key !== "") await (await keys()).delete(key);
    },
    async getAndDelete(key) {
      const result = await (await keys()).delete(key, { returnPrevious: true });
      return result.previous[0]?.text() ?? null;
    },
    async increment(key, seconds) {
      const ttlMs = Math.ceil(1000 * seconds);
      return await (await keys()).increment(key, { ttlMs });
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
  readonly #tx: Tx | undefined;

  constructor(
    open: () => Promise<Database>,
    { helpers, tx }: { helpers: Helpers; tx: Tx | undefined },
  ) {
    this.#open = open;
    this.#helpers = helpers;
    this.#tx = tx;
  }

  async findOne<T>({ model, where }: Call<"findOne">): Promise<T | null> {
    const table = (await this.#open()).table(model);
    const [row = null] = await table.find(where, { tx: this.#tx, limit: 1 });
    return row as T | null;
  }

  async findMany<T>(call: Call<"findMany">): Promise<T[]> {
    const { model, modelKey = model, where = [], sortBy, select = [] } = call;
    const columnOf = (field: string) =>
      this.#helpers.getFieldName({ model: modelKey, field });
    const rows = await (await this.#open()).table(model).find(where, {
      tx: this.#tx,
      limit: Number(call.limit),
      offset: Number(call.offset ?? 0),
      sortBy: sortBy && { ...sortBy, field: columnOf(sortBy.field) },
    });
    if (select.length === 0) return rows as T[];
    const columns = select.map(columnOf);
    return rows.map((row) =>
      Object.fromEntries(columns.map((column) => [column, row[column]])) as T
    );
  }

  async count({ model, where = [] }: Call<"count">): Promise<number> {
    return await (await this.#open()).table(model).count(where, this.#tx);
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
      return await table.change(old, { values, tx }) as T;
    });
  }

  consumeOne<T>({ model, where }: Call<"consumeOne">): Promise<T | null> {
    return this.#write(model, async (table, tx) => {
      const rows = await table.delete(where, { tx, limit: 1 });
      return rows[0] as T ?? null;
    });
  }

  async delete({ model, where }: Call<"delete">): Promise<void> {
    if (where.length === 0) return;
    await this.#write(model, (table, tx) => table.delete(where, { tx }));
  }

  updateMany(call: Call<"updateMany">): Promise<number> {
    return this.#writeMany(
      call,
      (table) => (where, tx) =>
        table.update(where, { values: call.update, tx }),
    );
  }

  deleteMany(call: Call<"deleteMany">): Promise<number> {
    return this.#writeMany(
      call,
      (table) => (where, tx) => table.delete(where, { tx }),
    );
  }

  async #write<Result>(
    model: string,
    write: (table: Table, tx: Tx) => Promise<Result>,
  ): Promise<Result> {
    const database = await this.#open();
    const table = database.table(model);
    return await database.transaction((tx) => write(table, tx), this.#tx);
  }

  async #writeMany(
    { model, where = [] }: { model: string; where: Filter | undefined },
    changeOf: (table: Table) => Change,
  ): Promise<number> {
    const database = await this.#open();
    const table = database.table(model), change = changeOf(table);
    if (this.#tx === undefined) {
      return await database.changeInBatches(table, { where, change });
    }
    const write = (tx: Tx) => change(where, tx);
    return (await database.transaction(write, this.#tx)).length;
  }
}
