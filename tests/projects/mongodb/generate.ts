/**
 * Random steps. The values are few, so that queries match and unique values collide.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import type { IndexValue } from "../../../client/client.ts";
import type { Random } from "../../sim/random.ts";
import {
  type Fields,
  type Filter,
  type Index,
  INDEXES,
  pathsOf,
  type Step,
  type Test,
} from "./steps.ts";

/** A transaction that deletes all records stays within its limit of writes. */
const KEYS = 60;

const wordsOf = (letters: string[]) =>
  letters.flatMap((first) => ["", ...letters].map((next) => first + next));

/** MongoDB's collation sorts these letters like their folded bytes. */
const WORDS = wordsOf([..."aAbBzσςΣяЯ"]);
const TAGS = wordsOf([..."aAb"]);
const TEXTS = ["", "2025-01-01", ...wordsOf([..."aA.\0é\uffff😀\u{10ffff}"])];
const decimals = (...texts: string[]) =>
  texts.map(($numberDecimal) => ({ $numberDecimal }));
/**
 * Their digits compare like their exact values, which rules out a decimal 0.1 beside the double.
 */
const NUMBERS = [
  [-Infinity, ...decimals("-Infinity", "-1E+6000"), -1e300, -(2n ** 63n)],
  [-2.5, ...decimals("-2.50"), -1, -1n],
  [-0, 0, 0n, ...decimals("-0", "0E+3", "1E-6000"), 5e-324, 0.1],
  [1, ...decimals("1.0", "1.000000000000000000000000000000001", "2.5"), 2.5],
  [10, 10n, ...decimals("1E+1", "19.90", "19.9"), 2 ** 31],
  [2 ** 53, 2n ** 53n, 2n ** 53n + 1n, ...decimals("9007199254740993")],
  [1e18, 10n ** 18n, 2n ** 63n - 1n, 2 ** 63],
  [...decimals("1E+6000", "Infinity"), Infinity],
].flat();
/** Only for records: dkv refuses NaN in a query. */
const NANS = [NaN, ...decimals("NaN")];
const DATES = [-8.64e15, -1e12, -1, 0, 1, 1.7e12, 2.6e14, 8.64e15]
  .map((ms) => new Date(ms));

/** Byte strings of one length, because MongoDB sorts bytes by their length first. */
function bytesOf(length: number): Uint8Array[] {
  const edges = [0, 1, 127, 128, 255];
  return edges.flatMap((first) =>
    edges.map((rest) => new Uint8Array(length).fill(rest).with(0, first))
  );
}

const OBJECT_IDS = bytesOf(12).map((id) => ({ $oid: id.toHex() }));
const UUIDS = bytesOf(16)
  .map((id) => ({ $binary: { base64: id.toBase64(), subType: "04" } }));
const ALL = [
  [false, true],
  NUMBERS,
  TEXTS,
  DATES,
  bytesOf(2),
  UUIDS,
  OBJECT_IDS,
];

/** The values at each path, in one list for each type. All lists but texts are ascending. */
const VALUES: Record<string, readonly (readonly IndexValue[])[]> = {
  email: [WORDS],
  name: [TEXTS],
  team: [["red", "Red", "blue"]],
  amount: [NUMBERS],
  minutes: [[-7, 0, 0.25, 1, 30, 2 ** 40]],
  ids: [OBJECT_IDS, UUIDS, TEXTS],
  mixed: ALL,
  list: ALL,
  tags: [TAGS],
  deletedAt: [DATES],
  "items.price": [NUMBERS],
  "profile.joinedAt": [DATES],
};

export function randomStep(random: Random): Step {
  const key = `${random.below(KEYS)}`;
  if (random.chance(400)) {
    const type = random.pick(["put", "import", "update"] as const);
    const fields = Object.entries(randomFields(random))
      .filter(() => random.chance(type === "update" ? 200 : 750));
    return { type, key, fields: Object.fromEntries(fields) };
  }
  if (random.chance(80)) {
    return { type: random.pick(["delete", "get"] as const), key };
  }
  const [index, declaration] = random.pick(Object.entries(INDEXES));
  const scans = !declaration.ignoreCase && random.chance(500);
  const reads = ["list", "pages", "count"] as const;
  return {
    type: scans
      ? random.pick([...reads, "totals"] as const)
      : random.chance(15)
      ? "deleteMatches"
      : random.pick(reads),
    query: {
      index,
      filter: scans && random.chance(600)
        ? {}
        : randomFilter(random, declaration),
      ...scans && { where: randomWhere(random, declaration) },
      groupBy: random.pick(["team", "name", "tags"]),
      reverse: random.chance(500),
      limit: random.pick([1, 3, 10, KEYS]),
      offset: random.pick([0, 0, 1, 5]),
    },
  };
}

function randomValue(random: Random, path: string) {
  return random.chance(120) ? null : random.pick(random.pick(VALUES[path]!));
}

/** Half of the conditions name a field of the index. */
function randomWhere(random: Random, index: Index): Record<string, Test> {
  return Object.fromEntries(Array.from({ length: random.below(3) }, () => {
    const path = random.pick(
      random.chance(500) ? pathsOf(index) : Object.keys(VALUES),
    );
    const value = () => randomValue(random, path);
    const values = random.pick(VALUES[path]!);
    const lower = { [random.pick(["gt", "gte"])]: random.pick(values) };
    const upper = { [random.pick(["lt", "lte"])]: random.pick(values) };
    return [
      path,
      random.pick<Test>([
        { anyOf: [value()] },
        { anyOf: [value(), value(), value()] },
        { not: value() },
        { contains: random.pick([..."aBЯ."]) },
        lower,
        upper,
        { ...lower, ...upper, not: value() },
      ]),
    ];
  }));
}

function randomFields(random: Random): Fields {
  const value = (path: string) => randomValue(random, path);
  const array = <Element>(element: () => Element) =>
    Array.from({ length: random.below(4) }, element);
  return {
    email: value("email"),
    name: value("name"),
    team: value("team"),
    amount: random.chance(50) ? random.pick(NANS) : value("amount"),
    minutes: value("minutes"),
    mixed: value("mixed"),
    deletedAt: random.pick([null, value("deletedAt")]),
    // No partial index of MongoDB can exempt a null beside other elements from being unique.
    ids: array(() => value("ids")).filter((id) => id !== null),
    list: array(() => value("list")),
    tags: random.chance(200) ? value("tags") : array(() => value("tags")),
    items: array(() =>
      random.chance(100) ? {} : { price: value("items.price") }
    ),
    profile: random.chance(200)
      ? random.pick([null, {}, "none"])
      : { joinedAt: value("profile.joinedAt") },
  };
}

function randomFilter(random: Random, index: Index): Filter {
  const paths = pathsOf(index);
  const tuple = (start: number, end: number) =>
    paths.slice(start, end).map((path) => randomValue(random, path));
  const used = random.between(0, paths.length);
  const equal = random.between(0, used);
  const leading = {
    ...equal > 0 && { equals: tuple(0, equal) },
    ...used > equal && {
      anyOf: Array.from({ length: random.below(8) }, () => tuple(equal, used)),
    },
  };
  const next = paths[used];
  if (next === undefined || (used > 0 && random.chance(300))) return leading;
  const values = random.pick(VALUES[next]!);
  const utf8 = (text: string) =>
    Buffer.from(index.ignoreCase ? text.toUpperCase() : text);
  // dkv refuses a range that ends before its start.
  const bounds: [IndexValue, IndexValue] = [
    random.pick(values),
    random.pick(values),
  ];
  const [start, end] = bounds.sort((a, b) =>
    typeof a === "string" && typeof b === "string"
      ? utf8(a).compare(utf8(b))
      : values.indexOf(a) - values.indexOf(b)
  );
  if (typeof start === "string" && random.chance(400)) {
    const startsWith = [...start].slice(0, random.below(3)).join("");
    return { ...leading, startsWith };
  }
  const lower = random.pick([{}, { gt: start }, { gte: start }, { start }]);
  const upper = random.pick([{}, { lt: end }, { lte: end }, { end }]);
  return { ...leading, range: { ...lower, ...upper } };
}
