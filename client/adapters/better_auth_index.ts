/**
 * Reads the indexes of a table of Better Auth outside of a transaction. A _plan_ names an index,
 * and the queries of that index that find the rows for a filter (`better_auth_plan.ts`). These
 * queries share one offset and one revision. The public methods of a collection don't tell how many
 * records they have skipped, or which revision they have read, so this module uses the collection's
 * internals.
 *
 * @module
 */

import type { Keyspace } from "../client.ts";
import { Agreement } from "../collections/agreement.ts";
import {
  type DeclaredIndexes,
  declareIndexes,
} from "../collections/declared_indexes.ts";
import { ClientIndexSource, queryOf } from "../collections/query.ts";
import { parseJson } from "../collections/schema_reads.ts";
import { requestsOf } from "../key_reader.ts";
import type { QueryReadOptions } from "../operations/operation.ts";
import type { Row } from "./better_auth_filter.ts";
import type { SearchPlan } from "./better_auth_plan.ts";
import type { TableSchema } from "./better_auth_schema.ts";

/**
 * A collection's `Agreement` checks that its defaults and upgrades don't make reads disagree with
 * an index. Rows have neither defaults nor upgrades, so their queries need no such checks.
 */
const FORMAT = { schema: undefined, upgrades: [] };

/** The part of a plan's rows to read. */
export interface Slice {
  readonly offset: number;
  readonly limit: number;
  readonly reverse: boolean;
}

/** Reads the rows of plans for one table. */
export class PlanReader {
  readonly #indexes: DeclaredIndexes;
  readonly #source: ClientIndexSource;

  constructor(keys: Keyspace, { prefix, indexes }: TableSchema) {
    const requests = requestsOf(keys.prefix(prefix));
    this.#indexes = declareIndexes(requests, indexes);
    const declared = { indexes: this.#indexes, format: FORMAT };
    const agreement = new Agreement(requests, declared);
    this.#source = new ClientIndexSource(requests, { ...declared, agreement });
  }

  /**
   * Reads the queries in the given order, all at the revision of the first. Otherwise, a row that
   * moves from one query's range to another's would come twice, or not at all.
   */
  async *read(
    { name, queries }: Pick<SearchPlan, "name" | "queries">,
    { offset, limit, reverse }: Slice,
  ): AsyncGenerator<{ readonly value: Row }> {
    const index = this.#indexes.named(name);
    let state: QueryReadOptions = {};
    for (const filter of queries) {
      const query = { ...queryOf(index, filter), ...state, offset, reverse };
      for await (const page of this.#source.pages(query, limit)) {
        const { revision, hiddenUntilMs, count: skipped } = page;
        // With `hiddenUntilMs`, later queries hide the same expired keys as the first query.
        state = { revision, hiddenUntilMs };
        offset -= skipped;
        for (const entry of page.entries) {
          yield {
            value: await parseJson<Row>(entry, FORMAT),
          };
          if (--limit <= 0) return;
        }
      }
    }
  }
}
