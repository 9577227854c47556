/**
 * Random requests for indexes and their records, for the model test and the simulator. There are
 * few keys and values, so that duplicates, swaps and conflicts are frequent.
 *
 * @module
 */

import type * as api from "../../../proto/generated/kvstore.ts";
import type { Request } from "../../../store/command.ts";
import type { Random } from "../../sim/random.ts";
import { atomic, del, delRange, put, transact } from "../requests.ts";
import { type Answer, queryOf } from "./index_model.ts";
import type { Records } from "./index_scan.ts";

/**
 * Values in Extended JSON, in the order of an index. The texts of one row are the same value. Most
 * rows are next to a mistake that an encoding could make.
 */
const VALUES: readonly (readonly string[])[] = [
  ["null"],
  ["false"],
  ["true"],
  ["-1e300"],
  ['{"$bigint":"-18446744073709551617"}'],
  ["-9007199254740993"],
  ["-9007199254740992"],
  ["-10"],
  ["-1.5"],
  ["-1", '{"$numberLong":"-1"}'],
  ["0", "-0", "0.0"],
  ["5e-324"],
  ["0.1"],
  ["1", "1.0", '{"$numberLong":"1"}'],
  ["2"],
  ["10", "1e1"],
  ["256"],
  ["9007199254740992", "9.007199254740992e15"],
  ["9007199254740993", '{"$numberLong":"9007199254740993"}'],
  ['{"$bigint":"18446744073709551617"}', "18446744073709551617"],
  ["1e300"],
  ['""'],
  ['"\\u0000"'],
  ['"1"'],
  ['"2026-01-01T00:00:00Z"'],
  ['"a"', '"\\u0061"'],
  ['"a\\u0000"'],
  ['"a\\u0000b"'],
  ['"a\\u0001"'],
  ['"a1"'],
  ['"ab"'],
  ['"é"', '"\\u00e9"'],
  // In UTF-16, the emoji would come first.
  ['"\\uffff"'],
  ['"😀"'],
  ['{"$date":{"$numberLong":"-1"}}'],
  ['{"$date":"1970-01-01T00:00:00Z"}', '{"$date":{"$numberLong":"0"}}'],
  ['{"$date":"2026-01-01T00:00:00Z"}', '{"$date":"2026-01-01T00:00:00.000Z"}'],
  ['{"$date":"2026-01-01T00:00:00.500Z"}'],
  ...["", "AA==", "AAA=", "YQ==", "/w=="].map((base64) => [
    `{"$binary":{"base64":"${base64}","subType":"00"}}`,
  ]),
];

/** Texts whose order depends on whether the index ignores case. */
const CASED = ["", "a", "A", "Ab", "É", "s", "SS", "ß"].map((text) =>
  `"${text}"`
);

/** Values that aren't JSON objects, and so have no entries. */
const OTHER_VALUES = ["", "7", "null", '[{"a":1}]', '{"a":1', '{"a":"\xff"}'];

/** The prefixes are nested, and several indexes have the same prefix and name. */
const INDEXES: readonly api.Index[] = [
  { prefix: "u/", name: "a", fields: ["a"], unique: true },
  { prefix: "u/", name: "a", fields: ["a"], unique: false },
  { prefix: "u/", name: "pair", fields: ["b", "a..desc"], unique: true },
  {
    prefix: "u/",
    name: "three",
    fields: ["b..desc", "n.x", "a..desc"],
    unique: false,
  },
  { prefix: "u/1", name: "nested", fields: ["n.x"], unique: true },
  { prefix: "v/", name: "a", fields: ["a..desc"], unique: true },
  { prefix: "", name: "all", fields: ["b"], unique: false },
  { prefix: "u/", name: "a", fields: ["a"], unique: true, ignoreCase: true },
  {
    prefix: "u/",
    name: "a",
    fields: ["a"],
    unique: true,
    where: [{ field: "b", equals: "null" }],
  },
  {
    prefix: "",
    name: "some",
    fields: ["a..desc", "b"],
    unique: false,
    where: [{ field: "n.x", equals: "false" }],
  },
];

/** In ascending order. */
const KEYS = [
  ...["u", "u/", "u/0", "u/1", "u/1\0", "u/10", "u/11", "u/2", "u/3", "u/4"],
  ...["u/\xff", "u0", "v/1", "v/2", "v/3"],
];

/** One client's choice of requests. */
export class IndexWorker {
  readonly #random: Random;
  /** The rows of `VALUES` that this client uses. The fewer, the more duplicates. */
  readonly #values: typeof VALUES;
  /** Of 1,000 fields, how many are arrays, and half as many are objects. */
  readonly #arraysPerMille: number;
  /** The last query that returned a page, with that page. */
  #last: { request: api.QueryRequest; page: Exclude<Answer, string> } | null =
    null;

  constructor(random: Random) {
    this.#random = random;
    const perMille = random.pick([150, 400, 1000]);
    this.#values = VALUES.filter((_, at) =>
      at === 1 || random.chance(perMille)
    );
    this.#arraysPerMille = random.pick([0, 50, 200]);
  }

  /** A change of records or indexes. `records` may be outdated. Some puts use `lease`. */
  nextWrite(records: Records, lease: bigint): Request {
    const random = this.#random;
    const kind = random.below(20);
    if (kind < 3) {
      const indexes = random.sample(INDEXES, random.between(1, 2));
      return { type: "createIndexes", indexes };
    }
    if (kind < 4) return { type: "dropIndex", index: random.pick(INDEXES) };
    if (kind < 11) return this.#put(random.pick(KEYS), lease);
    if (kind < 14) return this.#exchange(records);
    const then = random.sample(KEYS, random.between(1, 3))
      .map((key) => this.#operation(key, lease));
    return {
      ...transact(...then),
      compares: kind < 17 ? [] : this.#compares(),
    };
  }

  /** A write that requires some of the indexes that cover its key, as the write of a view does. */
  nextViewWrite(): Request {
    const random = this.#random;
    const key = random.pick(KEYS);
    const requiredIndexes = INDEXES.filter(({ prefix }) =>
      key.startsWith(prefix) && random.chance(400)
    );
    const value = this.#record();
    return random.chance(500)
      ? { ...put(key, value), requiredIndexes }
      : transact({
        ...atomic(key, value, { function: "set" }),
        requiredIndexes,
      });
  }

  #put(key: string, lease: bigint) {
    const random = this.#random;
    const request = put(key, this.#record());
    if (random.chance(150)) return { ...request, lease };
    const ttlMs = random.pick([200, 2000]);
    return random.chance(150) ? { ...request, ttlMs } : request;
  }

  #operation(key: string, lease: bigint): api.Operation {
    const random = this.#random;
    switch (random.below(12)) {
      case 0:
        return del(key);
      case 1:
        return delRange({ start: key, end: `${key}\xff` });
      case 2:
      case 3:
        return { type: "rename", from: key, to: random.pick(KEYS) };
      case 4: // After a space, the value is still JSON. A brace may complete the JSON, or spoil it.
        return atomic(key, random.pick([" ", "}"]), { function: "append" });
      case 5: // As etcd's put with `ignore_lease`.
        return atomic(key, this.#record(), { function: "set" });
      case 6: // As etcd's put with `ignore_value`.
        return atomic(key, "", { function: "keep", lease });
      default:
        return this.#put(key, lease);
    }
  }

  /** Gives a record the value of another, which gets the first value, is deleted, or stays. */
  #exchange(records: Records): Request {
    const random = this.#random;
    const [first, second] = random.sample(KEYS, 2) as [string, string];
    const copy = (from: string, to: string) => {
      const value = records.get(from)?.value;
      return value === undefined ? del(to) : { ...put(to), value };
    };
    const other = random.pick([
      [copy(second, first)],
      [copy(second, first)],
      [del(first)],
      [delRange({ start: first, end: `${first}\x01` })],
      [],
    ]);
    return transact(...random.sample([copy(first, second), ...other], 2));
  }

  /** The condition that the last query would still have the same result. */
  #compares(): api.Compare[] {
    if (this.#last === null) return [];
    const { request: { range, reverse, cursor }, page } = this.#last;
    const last = page.more ? page.positions.at(-1)! : "";
    const { revision, entries: { length: count } } = page;
    const queried = { range, reverse, cursor, last, count, revision };
    return [{ key: "", relation: "equal", queried }];
  }

  /** The value of a record, with one character for each byte. */
  #record(): string {
    const random = this.#random;
    if (random.chance(80)) return random.pick(OTHER_VALUES);
    const nested = () => `{"x":${this.#field()}}`;
    const isArray = random.chance(this.#arraysPerMille);
    const members = [
      `"a":${this.#field()}`,
      `"b":${this.#field()}`,
      `"n":${isArray ? `[${nested()},7,${nested()}]` : nested()}`,
    ].filter(() => random.chance(800));
    const text = `{${random.sample(members, 3).join()}}`;
    return String.fromCharCode(...new TextEncoder().encode(text));
  }

  #field(): string {
    const random = this.#random;
    if (random.chance(this.#arraysPerMille, 2000)) return '{"y":1}';
    if (!random.chance(this.#arraysPerMille)) return this.#value();
    return `[${Array.from({ length: random.below(4) }, () => this.#field())}]`;
  }

  #value(): string {
    if (this.#random.chance(150)) return this.#random.pick(CASED);
    return this.#random.pick(this.#random.pick(this.#values));
  }

  /** A new query, or the next page of the last query. */
  nextQuery(): api.QueryRequest {
    const random = this.#random;
    const countOnly = random.chance(100);
    if (this.#last?.page.more && random.chance(600)) {
      const { request, page } = this.#last;
      return { ...request, countOnly, cursor: page.positions.at(-1)! };
    }
    const index = random.pick(INDEXES);
    const length = random.chance(500)
      ? 0
      : random.between(1, index.fields.length);
    const values = (length: number) =>
      Array.from({ length }, () => this.#value());
    const equals = values(
      random.chance(500) ? length : random.below(length + 1),
    );
    const anyOf = equals.length === length ? undefined : {
      alternatives: Array.from(
        { length: random.below(12) },
        () => ({ equals: values(length - equals.length) }),
      ),
    };
    const [start, end] = [
      random.below(VALUES.length),
      random.below(VALUES.length),
    ]
      .sort((a, b) => a - b)
      .map((at) =>
        length < index.fields.length && random.chance(400)
          ? random.pick(VALUES[at]!)
          : undefined
      );
    const bounds = length < index.fields.length && random.chance(200)
      ? { startsWith: random.pick(CASED) }
      : { start, end };
    return {
      ...queryOf({ index, equals, anyOf, ...bounds }),
      limit: random.below(4),
      reverse: random.chance(500),
      countOnly,
    };
  }

  /** Remembers an answer, for the next page and for comparisons. */
  answered(request: api.QueryRequest, answer: Answer): void {
    if (typeof answer === "string" || request.countOnly) return;
    // A comparison counts the entries of expired records, too, so it needs a page that hides none.
    if (answer.hiddenUntilMs !== undefined) return;
    this.#last = { request, page: answer };
  }
}
