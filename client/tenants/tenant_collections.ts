/**
 * A collection that is declared once, and that every tenant has. With the prefix `guest/`, the
 * records of the tenant `acme` are below `acme/guest/`. `tenant_indexes.ts` creates its indexes.
 *
 * @module
 */

import { textOfKey } from "../../base/encoding/latin1.ts";
import { EVERY_TENANT } from "../../proto/formats/tenant.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkOptions,
  describe,
} from "../calls/arguments.ts";
import {
  checkMigration,
  type MigrateOptions,
  type MigrateResult,
} from "../collections/migration.ts";
import type { MigrateFunction } from "../collections/migration_plan.ts";
import { keyOf } from "../calls/keys.ts";
import {
  declarationsOf,
  type DeclaredIndex,
  KnownIndexes,
} from "../collections/declared_indexes.ts";
import type { ValueFormat } from "../collections/schema.ts";
import { Collection } from "../collections/collection.ts";
import type {
  IndexRange,
  IndexValues,
  SearchOption,
} from "../collections/index_types.ts";
import type { CollectionTx } from "../collections/collection_tx.ts";
import type { ListOptions } from "../keys/list.ts";
import type { Requests } from "../keys/requests.ts";
import type { Tx } from "../transactions/transaction.ts";
import {
  AllTenantReads,
  type AllTenants,
  type TenantReader,
} from "./all_tenants.ts";
import { TenantIndexes } from "./tenant_indexes.ts";
import { migrateTenants } from "./tenant_migration.ts";
import type { TenantNames } from "./tenant_names.ts";

/**
 * Lets the collections of a client that declare the same indexes share what is known about them.
 */
const known = new KnownIndexes((requests, declarations) =>
  new TenantIndexes(requests, declarations)
);

/** The same collection in every tenant. `kv.tenants.collection` returns this object. */
export class TenantCollections<Input, Output = Input, Declared = unknown> {
  readonly #names: TenantNames;
  readonly #prefix: string;
  readonly #format: ValueFormat<Output>;
  readonly #declared: Requests;
  readonly #declarations: readonly DeclaredIndex[];
  readonly #indexes: TenantIndexes;

  /** @internal */
  constructor(
    names: TenantNames,
    { prefix, format, indexes }: {
      prefix: string;
      format: ValueFormat<Output>;
      indexes: object;
    },
  ) {
    this.#names = names;
    this.#prefix = prefix;
    this.#format = format;
    this.#declared = names.root.within(keyOf(EVERY_TENANT)).within(prefix);
    this.#declarations = declarationsOf(indexes);
    this.#indexes = known.get(this.#declared, this.#declarations);
  }

  /**
   * Returns the collection of one tenant. It sends nothing, so call it for each request. The
   * collection needs only the permissions for its own prefix, unless it has to create a missing
   * index.
   *
   * A cursor never leads to another tenant's records. A query of an index throws MALFORMED for
   * another tenant's cursor, and a page by key takes it only as a position among this tenant's
   * keys.
   *
   * @throws {TypeError} if the name is empty, contains a `/`, or is reserved.
   */
  of(tenant: string): Collection<Input, Output, Declared> {
    const requests = this.#names.requestsOf(tenant).within(this.#prefix);
    const indexes = this.#indexes.of(tenant, requests);
    const format = { ...this.#format, prefix: requests.prefix };
    return new Collection(requests, { format, indexes });
  }

  /**
   * Returns the collection in a transaction or a live view of one tenant, as from
   * `kv.tenants.of(tenant)` or from a job's context.
   *
   * @throws {TypeError} if the transaction has no tenant. Then use `.of(tenant).in(tx)`.
   */
  in(tx: Tx): CollectionTx<Input, Output, Declared> {
    const prefix = tx?.run?.tenantPrefix;
    if (!prefix) {
      throw new TypeError(
        "A collection for all tenants needs the transaction of one tenant, as from kv.tenants.of(tenant).transaction. Otherwise, name the tenant: .of(tenant).in(tx)",
      );
    }
    return this.of(textOfKey(prefix).slice(0, -1)).in(tx);
  }

  /**
   * Returns the records of all tenants, to count, list and add them up. That is for your own
   * reports: a customer's request needs {@linkcode of}.
   *
   * ```ts
   * import { connect } from "@dkv/client";
   *
   * const kv = await connect("127.0.0.1:50051");
   * const tolls = kv.tenants.collection<{ cents: number }>("toll/");
   * await tolls.of("acme").put("1", { cents: 250 });
   * await tolls.of("globex").put("1", { cents: 100 });
   * const [total] = await tolls.all().totals({ of: "cents" });
   * console.log(total?.sum); // 350
   * await kv.close();
   * ```
   */
  all(): AllTenants<Output, Pick<ListOptions, "prefix" | "partial" | "range">>;
  /**
   * The same, through a declared index.
   *
   * @throws {TypeError} if the collection declares no index with this name.
   */
  all<Name extends keyof Indexes & string, Indexes = Declared>(
    index: Name,
  ): AllTenants<
    Output,
    & IndexRange<IndexValues<Output, Indexes, Name>>
    & ("words" extends keyof Indexes[Name] ? SearchOption : unknown)
  >;
  all(name?: string): unknown {
    const index = this.#declarations.find((index) => index.name === name);
    if (name !== undefined && index === undefined) {
      throw new TypeError(`The collection has no index ${describe(name)}`);
    }
    const readerOf = (tenant: string) => {
      const own = this.of(tenant);
      return (index ? own.by(name as never) : own) as TenantReader;
    };
    return new AllTenantReads(this.#names, {
      declared: this.#declared,
      index,
      readerOf,
    });
  }

  /**
   * Like {@linkcode Collection.migrate}, for the records of all tenants. `change` and the errors
   * have whole keys, such as `acme/fare/OSL`.
   *
   * The cost grows with all tenants and with the keys that have no tenant, because the node
   * searches among them for the records.
   *
   * ```ts
   * import { connect } from "@dkv/client";
   *
   * const kv = await connect("127.0.0.1:50051");
   * await kv.tenants.of("acme").put("fee/late", '{"euros":2}');
   * const toCents = ({ euros, ...old }: { euros: number }) => ({ ...old, cents: 100 * euros });
   * await kv.tenants.collection("fee/", undefined, { upgrades: [toCents] }).migrate();
   * console.log((await kv.get("acme/fee/late"))?.text()); // {"cents":200,"$v":1}
   * await kv.close();
   * ```
   *
   * One tenant's invalid record stops the migration for the later tenants, unless `onError` skips
   * it. The records of a tenant whose erase has begun are left out, and count as `unchanged`.
   *
   * @throws {DkvError} PERMISSION_DENIED unless the user may read all keys.
   */
  async migrate<Old = Output>(
    change?: MigrateFunction<Old, Input>,
    options: MigrateOptions = {},
  ): Promise<MigrateResult> {
    checkMigration(change, options);
    return await migrateTenants(this.#names, this.#prefix, {
      ...options,
      format: this.#format,
      change,
    });
  }

  /**
   * Creates the missing indexes in all shards, and waits until they are built, by default without a
   * time limit. Otherwise, the first put or query creates them. After an error, call it again.
   *
   * If the old records of a tenant have duplicates, this call still resolves, and only the
   * collections of that tenant throw. The `ready` of that tenant's collection names the records.
   *
   * A release that doesn't declare a failed index can go on writing, as long as it adds no
   * duplicate. The index excuses a duplicate only under its present key, so it refuses a rename of
   * the record, and a revert after its delete. Drop the index before you revert the erase of such a
   * tenant.
   *
   * After each new upgrade, a user with all keys should make this call. Until then, a write with a
   * unique index takes three requests for a user of one tenant, and that user's transactions
   * can't commit if they query an index or write to a unique one.
   *
   * @returns the sorted names of the tenants for which an index has failed; empty if there is none.
   *   Each index names at most 1000 tenants of each shard.
   * @throws {DkvError} PERMISSION_DENIED unless the user may read all keys, and for a missing
   *   index, write them; INDEX_INVALID; INDEX_LIMIT.
   */
  async ready(options: CallOptions = {}): Promise<string[]> {
    checkOptions(options, CALL_OPTIONS);
    const failed = await this.#indexes.build(options);
    // Tell the store the number of upgrades, so that the indexes keep doubts for the records of
    // older versions. A user of one tenant has no permission to do that.
    await this.#indexes.announce(this.#format.upgrades?.length ?? 0, options);
    // The store also names reserved prefixes, such as `auth/`, which the client doesn't treat as
    // tenants.
    return failed.filter((tenant) => this.#names.isOfTenant(`${tenant}/`));
  }
}
