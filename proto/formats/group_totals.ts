/**
 * Counts records by group, and adds up one of their fields. The store does that for each step of a
 * scan. The client joins the steps and the shards, and adds the records that were left to it.
 *
 * Integers are added exactly, apart from the other numbers. So their sum doesn't depend on how the
 * records are divided among steps and shards.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { DkvError } from "../../base/errors.ts";
import { decodeExtendedJson, encodeExtendedJson } from "./extended_json.ts";
import { encodeQueryValue } from "./index_entry.ts";
import { encodeValue } from "./index_value.ts";
import { unwrap } from "./json_wrappers.ts";
import type { TotaledValues } from "./record_filter.ts";

type Numeric = number | bigint;

/** The message `GroupTotal`, as the store and the client have it. */
export interface TotalMessage {
  readonly group: string;
  readonly count: number;
  readonly integerSum: string;
  readonly otherSum?: string | undefined;
  readonly min?: string | undefined;
  readonly max?: string | undefined;
  readonly hasBigint: boolean;
}

/** The totals of one group so far. */
export class GroupTotal {
  /** The value of the group's field, as a read returns it. */
  readonly group: unknown;
  count = 0;
  /** The sum of the numbers that aren't integers; undefined if there are none. */
  otherSum: number | undefined;
  min: Numeric | undefined;
  max: Numeric | undefined;
  hasBigint = false;
  /** The sum of the integers has two parts, because adding to a bigint is slow. */
  #small = 0;
  #large = 0n;

  constructor(group: unknown) {
    this.group = group;
  }

  get integerSum(): bigint {
    return this.#large + BigInt(this.#small);
  }

  add(value: Numeric): void {
    this.#widen(value);
    if (typeof value === "bigint") {
      this.hasBigint = true;
      this.#large += value;
    } else if (!Number.isInteger(value)) {
      this.otherSum = (this.otherSum ?? 0) + value;
    } else if (Number.isSafeInteger(this.#small + value)) this.#small += value;
    else this.#large += BigInt(value);
  }

  join(message: TotalMessage): void {
    this.count += message.count;
    this.hasBigint ||= message.hasBigint;
    this.#large += BigInt(message.integerSum);
    if (message.otherSum !== undefined) {
      this.otherSum = (this.otherSum ?? 0) + Number(message.otherSum);
    }
    for (const text of [message.min, message.max]) {
      if (text !== undefined) this.#widen(decodeExtendedJson(text) as Numeric);
    }
  }

  toMessage(): TotalMessage {
    const [min, max] = [this.min, this.max].map((value) =>
      value === undefined ? undefined : encodeExtendedJson(value)
    );
    return {
      group: encodeExtendedJson(this.group),
      count: this.count,
      integerSum: String(this.integerSum),
      otherSum: this.otherSum?.toString(),
      min,
      max,
      hasBigint: this.hasBigint,
    };
  }

  /** As in an index, NaN is lower than all other numbers. */
  #widen(value: Numeric): void {
    const { min, max } = this;
    if (min === undefined || value < min || Number.isNaN(value)) {
      this.min = value;
    }
    if (max === undefined || value > max || Number.isNaN(max)) this.max = value;
  }
}

export class GroupTotals {
  /** By the group's value, encoded as in an index. */
  readonly groups: Map<string, GroupTotal> = new Map();
  /** The size of the keys of `groups`. */
  bytes = 0;

  /**
   * Adds a record to each of its groups, and returns null. If the record has a value that totals
   * can't take, it changes nothing, and returns the option that names the field.
   *
   * @throws {DkvError} REQUEST_TOO_LARGE
   */
  add({ of, groups }: TotaledValues): "of" | "groupBy" | null {
    const numbers: Numeric[] = [], keys: string[] = [];
    for (const json of of) {
      const number = numberOf(json);
      if (number === undefined) return "of";
      if (number !== null) numbers.push(number);
    }
    for (const json of groups) {
      const key = encodeValue(json);
      if (key === null || key.length > CLIENT_LIMITS.indexTupleBytesMax) {
        return "groupBy";
      }
      keys.push(key);
    }
    if (keys.length > 1) this.#addToSeveral(numbers, { keys, groups });
    else {
      const total = this.#totalOf(keys[0]!, groups[0]);
      total.count++;
      for (const number of numbers) total.add(number);
    }
    return null;
  }

  /** Adds the totals of a step. @throws {DkvError} REQUEST_TOO_LARGE */
  join(messages: readonly TotalMessage[]): void {
    for (const message of messages) {
      const { group } = message;
      this.#totalOf(encodeQueryValue(group), decodeExtendedJson(group))
        .join(message);
    }
  }

  /** Adds the numbers only once. Otherwise, two long arrays would take their product in time. */
  #addToSeveral(
    numbers: readonly Numeric[],
    { keys, groups }: { keys: readonly string[]; groups: readonly unknown[] },
  ): void {
    const own = new GroupTotal(null);
    own.count++;
    for (const number of numbers) own.add(number);
    const message = own.toMessage();
    const totals = keys.map((key, at) => this.#totalOf(key, groups[at]));
    for (const total of new Set(totals)) total.join(message);
  }

  #totalOf(key: string, json: unknown): GroupTotal {
    let total = this.groups.get(key);
    if (total !== undefined) return total;
    const max = CLIENT_LIMITS.totalsGroupsMax;
    if (this.groups.size === max) {
      throw new DkvError(
        "REQUEST_TOO_LARGE",
        `The totals have more than ${max} groups (totalsGroupsMax)`,
        { advice: "narrow the query, or group by a field with fewer values" },
      );
    }
    this.groups.set(key, total = new GroupTotal(unwrap(json) ?? json));
    this.bytes += key.length;
    return total;
  }
}

/** The number in parsed JSON; null for null, and undefined for any other value. */
function numberOf(json: unknown): Numeric | null | undefined {
  if (json === null || Number.isFinite(json)) return json as number | null;
  // Encoding comes first, because it refuses numbers that take long to read.
  if (encodeValue(json) === null) return undefined;
  const value = unwrap(json) ?? json;
  const isNumeric = typeof value === "number" || typeof value === "bigint";
  return isNumeric ? value : undefined;
}
