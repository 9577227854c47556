/**
 * Deletes the records that match a query, in batches, while other programs write.
 *
 * The query reads one revision. So it ends however fast others add records, and misses no record
 * that moves within the index. A record is only deleted in a version that is known to match.
 *
 * @module
 */

import { hasCode } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import { allWrites, inSteps } from "../base/outcome.ts";
import type { IndexSelection } from "../proto/formats/index_selection.ts";
import type { CallOptions } from "./arguments.ts";
import {
  type QueryDeleteResult,
  type QueryOperation,
  selectionOf,
} from "./index_query.ts";
import { describeKey, nameOf } from "./keys.ts";
import type { Transaction } from "./operation.ts";
import type { Requests } from "./requests.ts";
import type { Entry } from "./result.ts";

/** A query whose index has its whole definition. The timeout applies to each batch. */
type Query = QueryOperation & CallOptions;

/** See `Indexes.delete`. @internal */
export function deleteMatches(
  requests: Requests,
  query: Query,
): Promise<QueryDeleteResult> {
  return inSteps((noteChange) =>
    new Deletion(requests, query, noteChange).run()
  );
}

/** One call of `deleteMatches`. */
class Deletion {
  readonly #requests: Requests;
  readonly #query: Query;
  readonly #selection: IndexSelection;
  readonly #noteChange: (known: string) => void;
  #deleted = 0;

  constructor(
    requests: Requests,
    query: Query,
    noteChange: (known: string) => void,
  ) {
    this.#requests = requests;
    this.#query = query;
    this.#selection = selectionOf(query, requests.prefix);
    this.#noteChange = noteChange;
  }

  async run(): Promise<QueryDeleteResult> {
    const size = LIMITS.transactionOperationsMax;
    while (true) {
      try {
        for await (
          const { entries } of this.#requests.queryPages(this.#query)
        ) {
          for (let at = 0; at < entries.length; at += size) {
            await this.#deleteBatch(entries.slice(at, at + size));
          }
        }
        return { deleted: this.#deleted };
      } catch (error) {
        // A long deletion can outlast the history. A new query finds the records that are left.
        if (!hasCode(error, "REVISION_COMPACTED")) throw error;
      }
    }
  }

  /** After a conflict, each record gets its own write, so that a busy record holds up no other. */
  async #deleteBatch(records: readonly Entry[]): Promise<void> {
    const { succeeded } = await this.#requests.transact(
      deleteIfUnchanged(records),
      this.#query,
    );
    if (succeeded) this.#noteDeleted(records.length);
    else await allWrites(records.map((record) => this.#deleteOne(record)));
  }

  /** Tries until the record is gone, or no longer matches. */
  async #deleteOne(record: Entry): Promise<void> {
    const deadline = this.#requests.deadline(this.#query);
    const key = record.keyBytes;
    const name = nameOf(this.#requests.prefix.add(key));
    do {
      const startMs = performance.now();
      const { succeeded, results: [read] } = await this.#requests.transact(
        { ...deleteIfUnchanged([record]), else: [{ type: "get", key }] },
        deadline.left(),
      );
      if (succeeded) return this.#noteDeleted(1);
      if (read?.type !== "get" || read.entry === null) return;
      deadline.noteConflict(startMs, describeKey(name));
      record = read.entry;
    } while (
      this.#selection.positionOfRecord(name, record.value) !== undefined
    );
  }

  #noteDeleted(count: number): void {
    this.#deleted += count;
    this.#noteChange(`${this.#deleted} of the matching records were deleted`);
  }
}

function deleteIfUnchanged(records: readonly Entry[]): Transaction {
  return {
    compares: records.map(({ keyBytes: key, modRevision }) => ({
      key,
      modRevision,
    })),
    then: records.map(({ keyBytes: key }) => ({ type: "delete", key })),
  };
}
