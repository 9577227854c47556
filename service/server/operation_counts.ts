/**
 * Counts the operations of all APIs by database and error code, for the metric
 * `dkv_operations_total`. It counts each call, each request of Deno KV, and each request within a
 * stream that gets a result of its own.
 *
 * Clients choose the names in their requests, so only the databases of the catalogue get counters.
 *
 * @module
 */

import { ERROR_TABLE } from "../../base/error_table.ts";
import { type ErrorCode, isErrorCode } from "../../base/errors.ts";
import type { MetricsText, Series } from "../../base/monitoring/metrics.ts";
import { DEFAULT } from "../../store/catalogue/catalogue.ts";

/** How an operation has ended. OTHER is an error that only etcd or Deno KV has a name for. */
export type OperationCode = "OK" | "OTHER" | ErrorCode;

/** The label `database` of an operation whose database doesn't exist, or isn't known. */
export const NO_DATABASE = "";

/** The codes for the gRPC statuses that can come without the trailer `dkv-code`. */
const CODES_OF_STATUSES: Readonly<Record<number, OperationCode>> = {
  0: "OK",
  1: "CANCELLED",
  4: "DEADLINE_EXCEEDED",
  7: "PERMISSION_DENIED",
  14: "UNREACHABLE",
  16: "AUTH_TOKEN_INVALID",
};

/** The code of a gRPC call, from its status and its trailer `dkv-code`. */
export function codeOfCall(status: number, ownCode?: string): OperationCode {
  if (ownCode !== undefined && isErrorCode(ownCode)) return ownCode;
  return CODES_OF_STATUSES[status] ?? "OTHER";
}

/** The operations of one database. A success costs one increment. */
export class DatabaseCounts {
  #successes = 0;
  readonly #failures = new Map<Exclude<OperationCode, "OK">, number>();

  add(code: OperationCode): void {
    if (code === "OK") this.#successes++;
    else this.#failures.set(code, (this.#failures.get(code) ?? 0) + 1);
  }

  *series(database: string): Generator<Series> {
    yield [{ database, code: "OK", class: "ok" }, this.#successes];
    for (const [code, count] of this.#failures) {
      const errorClass = code === "OTHER" ? "other" : ERROR_TABLE[code].class;
      yield [{ database, code, class: errorClass }, count];
    }
  }
}

/** The operations of one node. */
export class OperationCounts {
  readonly #exists: (database: string) => boolean;
  readonly #databases = new Map<string, DatabaseCounts>();
  readonly #withoutDatabase = new DatabaseCounts();

  /** `exists` says whether the catalogue has a database. By default, there is only `default`. */
  constructor(exists: (database: string) => boolean = () => false) {
    this.#exists = (database) => database === DEFAULT || exists(database);
  }

  /** The counters for the name of a database, or of a shard such as `events#3`. */
  of(name: string = DEFAULT): DatabaseCounts {
    const end = name.indexOf("#");
    const database = end < 0 ? name : name.slice(0, end);
    const known = this.#databases.get(database);
    if (known !== undefined) return known;
    if (!this.#exists(database)) return this.#withoutDatabase;
    this.#forgetDeleted();
    return this.#databases.getOrInsert(database, new DatabaseCounts());
  }

  /** `labelOf` returns the name under which the reader of the metrics sees a database. */
  write(text: MetricsText, labelOf: (database: string) => string): void {
    this.#forgetDeleted();
    const series = this.#databases.entries()
      .flatMap(([database, counts]) => counts.series(labelOf(database)));
    text.add({
      dkv_operations_total: [
        "Operations of all APIs that have ended, by database and code.",
        [...this.#withoutDatabase.series(NO_DATABASE), ...series],
      ],
    });
  }

  #forgetDeleted(): void {
    for (const database of this.#databases.keys()) {
      if (!this.#exists(database)) this.#databases.delete(database);
    }
  }
}
