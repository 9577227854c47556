/**
 * A collection that is declared once, and that every tenant has.
 *
 * @module
 */

import { EVERY_TENANT } from "../../proto/formats/tenant.ts";
import { CALL_OPTIONS, type CallOptions, checkOptions } from "../arguments.ts";
import type {
  MigrateOptions,
  MigrateResult,
} from "../collections/migration.ts";
import type { MigrateFunction } from "../collections/migration_plan.ts";
import { keyOf } from "../keys.ts";
import type { Requests } from "../requests.ts";
import {
  declarationsOf,
  KnownIndexes,
} from "../collections/declared_indexes.ts";
import type { StandardSchema } from "../collections/schema.ts";
import { Collection } from "../collections/collection.ts";
import { TenantIndexes } from "./tenant_indexes.ts";
import { migrateTenants } from "./tenant_migration.ts";
import { requestsOfTenant } from "./tenant_requests.ts";

const known = new KnownIndexes((requests, declarations) =>
  new TenantIndexes(requests, declarations)
);

/** The same collection in every tenant. `kv.tenants.collection` returns this object. */
export class TenantCollections<Input, Output = Input, Declared = unknown> {
  readonly #root: Requests;
  readonly #prefix: string;
  readonly #schema: StandardSchema<Input, Output> | undefined;
  readonly #indexes: TenantIndexes;

  /** @internal */
  constructor(
    root: Requests,
    { prefix, schema, indexes }: {
      prefix: string;
      schema: StandardSchema<Input, Output> | undefined;
      indexes: object;
    },
  ) {
    this.#root = root;
    this.#prefix = prefix;
    this.#schema = schema;
    const declaration = root.within(keyOf(EVERY_TENANT)).within(prefix);
    this.#indexes = known.get(declaration, declarationsOf(indexes));
  }

  /**
   * Returns the collection of one tenant. It sends nothing, so call it for each request. The
   * collection needs only the permissions for its own prefix, unless it has to create a missing
   * index.
   *
   * @throws {TypeError} if the name is empty, or contains a `/`.
   */
  of(tenant: string): Collection<Input, Output, Declared> {
    const requests = requestsOfTenant(this.#root, tenant).within(this.#prefix);
    const indexes = this.#indexes.of(tenant, requests);
    return new Collection(requests, { schema: this.#schema, indexes });
  }

  /**
   * Like {@linkcode Collection.migrate}, for the records of all tenants. `change` and the errors
   * have whole keys, such as `acme/fare/OSL`. A `name` belongs to all tenants together: once that
   * migration has ended, it changes no record again, whichever tenants come or go.
   *
   * The cost grows with all tenants and with the keys that have no tenant, because the node
   * searches among them for the records.
   *
   * ```ts
   * import { connect } from "@dkv/client";
   *
   * await using kv = await connect("127.0.0.1:50051");
   * const fees = kv.tenants.collection<number>("fee/");
   * await fees.of("acme").put("late", 2);
   * await fees.migrate((euros) => 100 * euros, { name: "cents" });
   * console.log(await fees.of("acme").get("late")); // 200
   * ```
   *
   * @throws {DkvError} PERMISSION_DENIED unless the user may read all keys, and with a `name`,
   *   write them; MALFORMED if a tenant has a cursor of its own under that name.
   */
  async migrate<Old = Output>(
    change?: MigrateFunction<Old, Input>,
    options: MigrateOptions = {},
  ): Promise<MigrateResult> {
    return await migrateTenants(this.#root, this.#prefix, {
      ...options,
      schema: this.#schema,
      change,
    });
  }

  /**
   * Creates the missing indexes in all shards, and waits until they are built, by default without a
   * time limit. Otherwise, the first put or query creates them. After an error, call it again.
   *
   * If the old records of a tenant have duplicates, this call still resolves: only the collections
   * of that tenant throw, and `kv.tenants.indexes.list` reports the error.
   *
   * @throws {DkvError} PERMISSION_DENIED unless the user may read all keys, and for a missing
   *   index, write them; INDEX_INVALID; INDEX_LIMIT.
   */
  async ready(options: CallOptions = {}): Promise<void> {
    checkOptions(options, CALL_OPTIONS);
    await this.#indexes.build(options);
  }
}
