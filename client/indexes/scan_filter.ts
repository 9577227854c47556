/**
 * The client's part of a filter and of totals. It tests each record that a scan returns, by the
 * rules of the store (`proto/formats/record_filter.ts`). Where these leave a stored record
 * undecided, it tests the record as a read returns it.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { DkvError } from "../../base/errors.ts";
import { isPromise } from "../../base/realms.ts";
import {
  encodeExtendedJson,
  isPlainObject,
} from "../../proto/formats/extended_json.ts";
import type { PickedFields } from "../../proto/formats/field_picker.ts";
import {
  type GroupTotal,
  GroupTotals,
} from "../../proto/formats/group_totals.ts";
import { NULL } from "../../proto/formats/index_value.ts";
import { jsonTextOf, parseExactly } from "../../proto/formats/json_text.ts";
import { RecordFilter } from "../../proto/formats/record_filter.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import { describe } from "../calls/arguments.ts";
import { describeKey, nameOf } from "../calls/keys.ts";
import type { Entry } from "../calls/result.ts";

/** The totals of the records that have one value in the field `groupBy`. */
export interface Totals<Group = unknown, Amount = number | bigint> {
  /** That value; null for the records that lack the field, and without `groupBy`. */
  readonly group: Group;
  /** The number of records, also of those without a number in the field `of`. */
  readonly count: number;
  /** The sum of the numbers in the field `of`; 0 if there are none. Bigints give a bigint. */
  readonly sum: Amount | 0;
  /** The lowest of these numbers; null if there are none. */
  readonly min: Amount | null;
  /** The highest of these numbers; null if there are none. */
  readonly max: Amount | null;
}

/** The parts of a request that say what a scan asks of each record. @internal */
export type FilterMessage = Pick<
  api.ScanRequest,
  "conditions" | "totals" | "form"
>;

/** Returns the value of a record as a read has it, or its promise. Throws for an invalid record. */
type ReadRecord = (entry: Entry) => unknown;

/** The fields in question of a matching record; null for any other record. */
type Outcome = PickedFields | null;

/** The JSON of the changes that live views examine. A thousand views parse a change only once. */
const parsedChanges = new WeakMap<Entry, unknown>();

/** The filter of one call, and its totals so far. @internal */
export class ScanFilter {
  readonly message: FilterMessage;
  readonly totals: GroupTotals = new GroupTotals();
  /** The position of a page's last match, if the page has found that a further match exists. */
  pageEnd: string | undefined;
  readonly #filter: RecordFilter;
  readonly #read: ReadRecord | undefined;

  /**
   * Without `read`, it tests the values as they are stored.
   *
   * @throws {DkvError} INDEX_INVALID, REQUEST_TOO_LARGE
   */
  constructor(message: FilterMessage, read?: ReadRecord) {
    this.message = message;
    this.#filter = new RecordFilter(message);
    this.#read = read;
  }

  /** Yields the matches. An invalid record may be one, so it is yielded, and shows its error. */
  async *matchesAmong<Item extends { readonly entry: Entry }>(
    candidates: AsyncIterable<Item>,
  ): AsyncGenerator<Item, void, undefined> {
    for await (const candidate of candidates) {
      let isMatch = true;
      try {
        isMatch = await this.#outcomeOf(candidate.entry) !== null;
      } catch (error) {
        if (endsCall(error)) throw error;
      }
      if (isMatch) yield candidate;
    }
  }

  /**
   * Adds the matches to the totals of the nodes, and returns all groups in the order of an index.
   *
   * @throws {DkvError} VALUE_INVALID, REQUEST_TOO_LARGE
   */
  async totalsWith(
    candidates: AsyncIterable<{ readonly entry: Entry }>,
  ): Promise<Totals[]> {
    for await (const { entry } of candidates) {
      const fields = await this.#outcomeOf(entry);
      const option = fields && this.totals.add(this.#filter.totaledOf(fields));
      if (option !== null) throw this.#refusal(entry, option);
    }
    const { groups } = this.totals, { of, groupBy } = this.message.totals!;
    if (groupBy === undefined && !groups.has(NULL)) {
      return [{ group: null, count: 0, sum: 0, min: null, max: null }];
    }
    const totals = [...groups.keys()].sort()
      .map((key) => resultOf(groups.get(key)!, of));
    groups.clear(); // A live view keeps its filter.
    return totals;
  }

  /** False only if the change of a scanned record leaves the result as it is. */
  isAffectedBy(
    versions: readonly [Entry | null, Entry | null],
    { isShown }: { isShown: boolean },
  ): boolean {
    const shares = versions.map((entry) => this.#shareOf(entry, { isShown }));
    return shares.includes(undefined) || shares[0] !== shares[1];
  }

  /** What a record adds to the totals; null for no match. Undefined if it can't be compared. */
  #shareOf(
    entry: Entry | null,
    { isShown }: { isShown: boolean },
  ): string | null | undefined {
    if (entry === null) return null;
    if (!parsedChanges.has(entry)) parsedChanges.set(entry, jsonOf(entry));
    try {
      const outcome = this.#outcomeOf(entry, parsedChanges.get(entry));
      if (isPromise(outcome)) return void outcome.catch(() => {});
      if (outcome === null) return null;
      if (this.message.totals === undefined) return isShown ? undefined : "";
      return JSON.stringify(
        this.#filter.totaledOf(outcome),
        (_, part) => typeof part === "bigint" ? [`${part}`] : part,
      );
    } catch {
      return undefined;
    }
  }

  #outcomeOf(entry: Entry, json = jsonOf(entry)): Outcome | Promise<Outcome> {
    const filter = this.#filter;
    if (!filter.needsValues) return [];
    const fields = filter.fieldsOf(json);
    const matches = fields === null ? undefined : filter.matchesStored(fields);
    if (matches !== undefined) return matches ? fields : null;
    const value = this.#read?.(entry);
    return isPromise(value)
      ? value.then((value) => this.#outcomeOfRead(value))
      : this.#outcomeOfRead(value);
  }

  #outcomeOfRead(value: unknown): Outcome {
    if (!isPlainObject(value)) return null;
    const fields = this.#filter.fieldsOf(value)!.map((field) =>
      field === undefined ? field : parseExactly(encodeExtendedJson(field))
    );
    return this.#filter.matches(fields) ? fields : null;
  }

  #refusal({ keyBytes }: Entry, option: "of" | "groupBy"): DkvError {
    const field = describe(this.message.totals![option]);
    const problem = option === "of"
      ? "isn't a number or a bigint"
      : `is an object, or takes more than ${CLIENT_LIMITS.indexTupleBytesMax} bytes (indexTupleBytesMax)`;
    return new DkvError(
      "VALUE_INVALID",
      `The totals can't take ${
        describeKey(nameOf(keyBytes))
      }: its field ${field} ${problem}`,
      { advice: "correct the record, or leave it out with where" },
    );
  }
}

/** True if the read of a record has failed because its call is over, and not for its value. */
function endsCall(error: unknown): boolean {
  return error instanceof DkvError && error.code === "DEADLINE_EXCEEDED";
}

/** Undefined if the value isn't JSON. */
function jsonOf({ value }: Entry): unknown {
  try {
    return parseExactly(jsonTextOf(value));
  } catch {
    return undefined;
  }
}

/** @throws {DkvError} VALUE_INVALID if no number holds the sum of some integers. */
function resultOf(total: GroupTotal, field: string | undefined): Totals {
  const { group, count, integerSum, otherSum, min = null, max = null } = total;
  if (otherSum !== undefined) {
    return { group, count, sum: Number(integerSum) + otherSum, min, max };
  }
  if (total.hasBigint) {
    const extremes = { min: BigInt(min!), max: BigInt(max!) };
    return { group, count, sum: integerSum, ...extremes };
  }
  const sum = Number(integerSum);
  if (Number.isSafeInteger(sum)) return { group, count, sum, min, max };
  throw new DkvError(
    "VALUE_INVALID",
    `The sum of the field ${
      describe(field)
    } is about ${sum}, which is too large for an exact number`,
    { advice: "store the field as a bigint" },
  );
}
