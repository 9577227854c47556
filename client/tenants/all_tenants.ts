/**
 * The reads of one collection in all tenants, which `TenantCollections.all` returns.
 *
 * @module
 */

import { checkGroups } from "../../proto/formats/filter_message.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkOptions,
  type Kinds,
  limitsOf,
} from "../calls/arguments.ts";
import { checkKeys, KEYS } from "../calls/keys.ts";
import { type ListIterator, listIterator } from "../calls/list_iterator.ts";
import { copyPlainData } from "../calls/plain_data.ts";
import type { DeclaredIndex } from "../collections/declared_indexes.ts";
import type {
  GroupFields,
  SumPaths,
  TotalsOf,
  TotalsOptions,
  WhereOption,
} from "../collections/filter_types.ts";
import {
  type FilterOptions,
  TOTALS,
  WHERE,
} from "../collections/filtered_reads.ts";
import { FILTER, queryOf } from "../collections/query.ts";
import type {
  CollectionRecord,
  ReadRecord,
  RevisionOption,
} from "../collections/results.ts";
import { COST_OF, ScanCost } from "../indexes/scan_cost.ts";
import { ScanFilter } from "../indexes/scan_filter.ts";
import { JOIN_INTO, shapeOf, type Totals } from "../indexes/totals_result.ts";
import type { Requests } from "../keys/requests.ts";
import { totalsOf } from "../operations/totals_options.ts";
import { copyOfWhere } from "../operations/where.ts";
import { checkCollectionRead } from "../transactions/running_functions.ts";
import { listTenants, readTenants, type TenantWalk } from "./across_tenants.ts";
import type { TenantNames } from "./tenant_names.ts";
import { listNames } from "./tenant_scan.ts";

/** A record or a total, with the name of its tenant. */
export type OfTenant<Item> = Item & {
  /** The name, as `of` takes it. */
  readonly tenant: string;
};

/**
 * The records of a collection in all tenants. `Selection` has the options that select records
 * within each tenant, by their keys or by an index.
 *
 * A call makes a request for each tenant, and reads each tenant at a revision of its own, so it
 * can't be part of a transaction. One timeout covers a whole count or totals. If the read of one
 * tenant throws, such as INDEX_STALE, so does the call. It throws PERMISSION_DENIED unless the user
 * may read all keys.
 */
export interface AllTenants<Output, Selection> {
  /** Counts the records. */
  count(
    options?: Selection & WhereOption<Output> & CallOptions,
  ): Promise<number>;
  /**
   * Iterates over the records, tenant by tenant, so an index sorts only within a tenant. `limit` is
   * for all tenants together. The timeout starts again with each match.
   */
  list<Flag extends boolean = false>(
    options?:
      & Selection
      & WhereOption<Output>
      & CallOptions
      & RevisionOption<Flag>
      & { readonly limit?: number | undefined },
  ): ListIterator<OfTenant<ReadRecord<Output, Flag>>>;
  /** Like `Collection.totals`. The sums of all tenants are added exactly, and rounded once. */
  totals<
    const Of extends SumPaths<Output> = never,
    const By extends GroupFields<Output> = never,
  >(
    options?: Selection & TotalsOptions<Output, Of, By> & CallOptions,
  ): Promise<TotalsOf<Output, Of, By>>;
  /**
   * The totals of each tenant that has a match, sorted by tenant and then by group. The limit of
   * groups is for all tenants together.
   */
  totalsByTenant<
    const Of extends SumPaths<Output> = never,
    const By extends GroupFields<Output> = never,
  >(
    options?: Selection & TotalsOptions<Output, Of, By> & CallOptions,
  ): Promise<OfTenant<TotalsOf<Output, Of, By>[number]>[]>;
}

type AnyTotals = Totals<unknown, unknown>;

/** A tenant's collection, or one of its indexes. @internal */
export interface TenantReader {
  count(options: object): Promise<number>;
  list(options: object): AsyncIterable<CollectionRecord<unknown>>;
  totals(options: object): Promise<AnyTotals[]>;
}

const LIST = { ...WHERE, limit: "number", returnRevision: "boolean" } as const;

/** {@linkcode AllTenants} at run time, when its arguments can be anything. @internal */
export class AllTenantReads {
  readonly #names: TenantNames;
  readonly #declared: Requests;
  readonly #index: DeclaredIndex | undefined;
  readonly #readerOf: (tenant: string) => TenantReader;

  constructor(
    names: TenantNames,
    { declared, index, readerOf }: {
      /** Its prefix begins with the placeholder for tenants. */
      declared: Requests;
      index: DeclaredIndex | undefined;
      readerOf: (tenant: string) => TenantReader;
    },
  ) {
    this.#names = names;
    this.#declared = declared;
    this.#index = index;
    this.#readerOf = readerOf;
  }

  async count(given: FilterOptions = {}): Promise<number> {
    const { walk, options } = this.#begin(given, WHERE);
    const counts = readTenants(
      walk,
      (tenant, limits) =>
        this.#readerOf(tenant).count({ ...options, ...limits }),
    );
    let sum = 0;
    for await (const count of counts) sum += count;
    return sum;
  }

  list(
    given: FilterOptions = {},
  ): ListIterator<OfTenant<CollectionRecord<unknown>>> {
    const { walk, options } = this.#begin(given, LIST);
    const found = listTenants(
      { ...walk, limit: options.limit },
      (tenant, limits) =>
        this.#readerOf(tenant).list({ ...options, ...limits }),
    );
    return listIterator(withTenants(found));
  }

  async totals(given: FilterOptions = {}): Promise<AnyTotals[]> {
    const { walk, options } = this.#begin(given, TOTALS);
    const sum = new ScanFilter({ conditions: [], totals: totalsOf(options) });
    const reads = readTenants(
      walk,
      (tenant, limits) =>
        this.#readerOf(tenant).totals({
          ...options,
          ...limits,
          [JOIN_INTO]: sum,
        }),
    );
    for await (const _ of reads);
    return await sum.totalsWith([], shapeOf(options));
  }

  async totalsByTenant(
    given: FilterOptions = {},
  ): Promise<OfTenant<AnyTotals>[]> {
    const { walk, options } = this.#begin(given, TOTALS);
    const sums = totalsOf(options).plan!.of.length;
    const reads = readTenants(walk, async (tenant, limits) => ({
      tenant,
      totals: await this.#readerOf(tenant).totals({ ...options, ...limits }),
    }));
    const all: OfTenant<AnyTotals>[] = [];
    for await (const { tenant, totals } of reads) {
      for (const total of totals) {
        if (total.count > 0) all.push({ tenant, ...total });
      }
      checkGroups(all.length, sums);
    }
    return all;
  }

  /** Checks the options, and copies them, because the program may change them during the call. */
  #begin(
    given: FilterOptions,
    kinds: Kinds,
  ): { walk: TenantWalk; options: FilterOptions } {
    const names = this.#names, { root } = names;
    checkCollectionRead(root.shards);
    const copies = {
      ...this.#selectionOf(given, { ...kinds, ...CALL_OPTIONS }),
      where: copyOfWhere(given),
      of: Array.isArray(given.of) ? [...given.of] : given.of,
      groupBy: Array.isArray(given.groupBy)
        ? [...given.groupBy]
        : given.groupBy,
    };
    const present = Object.entries(copies).filter(([name]) => name in given);
    const cost = new ScanCost();
    return {
      options: { ...given, ...Object.fromEntries(present), [COST_OF]: cost },
      walk: {
        ...limitsOf(given),
        tenants: (limits) => listNames(names, limits),
        deadline: (limits) => root.deadline(limits),
        onEnd: () => cost.report(this.#declared, this.#index?.name),
      },
    };
  }

  #selectionOf(given: FilterOptions, kinds: Kinds): object {
    if (this.#index === undefined) {
      checkKeys(given, { ...KEYS, ...kinds });
      const { prefix, range } = given;
      return {
        prefix: copyPlainData(prefix),
        range: copyPlainData(range),
      };
    }
    checkOptions(given, { ...FILTER, search: "text", ...kinds });
    const { equals, anyOf, range } = queryOf(this.#index, given);
    return { equals, anyOf, range };
  }
}

/** Changes each record, because a copy of an invalid record would read its `value`, and throw. */
async function* withTenants<Item extends object>(
  found: AsyncIterable<{ tenant: string; item: Item }>,
): AsyncGenerator<OfTenant<Item>, void, undefined> {
  for await (const { tenant, item } of found) {
    yield Object.assign(item, { tenant });
  }
}
