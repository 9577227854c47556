/**
 * Random queries of a collection agree with a model that sorts plain arrays: in both directions,
 * with arrays, alternatives, all kinds of bounds, offsets and cursors, and in transactions with own
 * writes and conflicts.
 */

import { assertEquals, assertGreater } from "@std/assert";
import * as fc from "fast-check";
import {
  type Client,
  type RangeBounds,
  unchecked,
} from "../../../client/client.ts";
import "../../harness/seed.ts";
import { clientSteps } from "../helpers.ts";

const FIELDS: readonly string[] = ["a", "b", "c"];

type Fields = Record<string, number | number[]>;
type Records = Map<string, Fields>;
/** Null deletes the record. */
type Write = { readonly key: string; readonly fields: Fields | null };

interface Query {
  /** The fields that sort downwards in the index. */
  readonly descending: readonly string[];
  readonly equals: number[];
  /** The values of the fields after `equals`. Without `anyOf`, one alternative without values. */
  readonly alternatives: number[][];
  /** The values of the next field, if the index has a next field. */
  readonly range: RangeBounds<number>;
  readonly reverse: boolean;
  readonly offset: number;
  readonly limit: number;
}

function collectionOf(
  kv: Client,
  prefix: string,
  descending: readonly string[],
) {
  const fields = FIELDS.map((field) =>
    descending.includes(field) ? `-${field}` : field
  );
  return kv.collection(prefix, unchecked<Fields>(), {
    indexes: { all: { fields } },
  });
}
type View = ReturnType<ReturnType<typeof collectionOf>["in"]>;

const digit = fc.nat(2);
const tupleOf = (length: number) =>
  fc.array(digit, { minLength: length, maxLength: length });

/** Writes of records that have their array in one of these fields. */
function writeOf(arrayFields: readonly string[]): fc.Arbitrary<Write> {
  const fields = fc.tuple(
    fc.record({ a: digit, b: digit, c: digit }),
    fc.constantFrom(...arrayFields),
    fc.uniqueArray(digit, { minLength: 1 }),
  ).map(([scalars, field, array]) => ({ ...scalars, [field]: array }));
  return fc.record({
    key: fc.constantFrom(..."pqrstuvwxyz"),
    fields: fc.option(fields),
  });
}

/** Up to one bound for each side, under any of its names. The bounds may be equal. */
const anyRange: fc.Arbitrary<RangeBounds<number>> = fc.tuple(
  fc.constantFrom(null, "gt", "gte", "start"),
  fc.nat(1),
  fc.constantFrom(null, "lt", "lte", "end"),
  fc.integer({ min: 1, max: 2 }),
).map(([lower, low, upper, high]) => ({
  ...lower && { [lower]: low },
  ...upper && { [upper]: high },
}));

const anyQuery: fc.Arbitrary<Omit<Query, "descending">> = fc.tuple(
  fc.nat(1),
  fc.nat(2),
).chain((
  [equal, width],
) =>
  fc.record({
    equals: tupleOf(equal),
    alternatives: fc.array(tupleOf(width), { minLength: 1, maxLength: 6 }),
    range: anyRange,
    reverse: fc.boolean(),
    offset: fc.nat(2),
    limit: fc.integer({ min: 1, max: 3 }),
  })
);

function isWithin(range: RangeBounds<number>, value: number): boolean {
  const { gt = -1, start = 0, gte = start, end = 3, lt = end, lte = 2 } = range;
  return value > gt && value >= gte && value < lt && value <= lte;
}

/** The keys of all matches, in the order of the query. */
function matchesOf(records: Records, query: Query): string[] {
  const heads = query.alternatives.map((values) =>
    [...query.equals, ...values].join("")
  );
  const { length } = heads[0]!;
  const sortable = (digit: string, at: number) =>
    query.descending.includes(FIELDS[at]!) ? `${9 - Number(digit)}` : digit;
  const ranks = [...records].flatMap(([key, fields]) =>
    FIELDS.reduce(
      (tuples, field) =>
        tuples.flatMap((tuple) =>
          [fields[field]].flat().map((value) => tuple + value)
        ),
      [""],
    )
      .filter((tuple) => heads.includes(tuple.slice(0, length)))
      .filter((tuple) =>
        length === FIELDS.length || isWithin(query.range, Number(tuple[length]))
      )
      .map((tuple) => tuple.replace(/./g, sortable).slice(length) + key)
  ).sort();
  if (query.reverse) ranks.reverse();
  return [...new Set(ranks.map((rank) => rank.at(-1)!))];
}

/** The page at the offset, and the pages after and before its cursor. */
function expectedOf(records: Records, query: Query) {
  const keys = matchesOf(records, query);
  const { offset, limit } = query, end = offset + limit;
  const page = keys.slice(offset, end);
  return end < keys.length
    ? { page, next: keys.slice(end, end + limit), back: page.toReversed() }
    : { page };
}

function filterOf({ equals, alternatives, range }: Query) {
  const width = alternatives[0]!.length;
  return {
    ...equals.length > 0 && { equals },
    ...width > 0 && { anyOf: alternatives },
    ...equals.length + width < FIELDS.length && { range },
  };
}

async function answerOf(view: Pick<View, "by">, query: Query) {
  const { offset, limit, reverse } = query;
  const read = async (
    options: { offset?: number; cursor?: string; reverse: boolean },
  ) => {
    const { entries, cursor } = await view.by("all").page({
      ...filterOf(query),
      limit,
      ...options,
    });
    return { keys: entries.map(({ key }) => key), cursor };
  };
  const { keys: page, cursor } = await read({ offset, reverse });
  if (cursor === null) return { page };
  const next = (await read({ cursor, reverse })).keys;
  return { page, next, back: (await read({ cursor, reverse: !reverse })).keys };
}

function applied(writes: readonly Write[]): Records {
  const records: Records = new Map();
  for (const { key, fields } of writes) {
    if (fields === null) records.delete(key);
    else records.set(key, fields);
  }
  return records;
}

async function send(view: View, writes: readonly Write[]): Promise<void> {
  for (const { key, fields } of writes) {
    await (fields === null ? view.delete(key) : view.put(key, fields));
  }
}

/** An index remembers which fields have had arrays, so each choice of them gets a collection. */
async function check(
  kv: Client,
  arrayFields: string[],
  descending: string[] = [],
): Promise<void> {
  const collection = collectionOf(
    kv,
    `${arrayFields}-${descending}/`,
    descending,
  );
  await collection.by("all").count();
  const write = writeOf(arrayFields);
  const commit = (writes: readonly Write[]) =>
    kv.transaction((tx) => send(collection.in(tx), writes));
  const story = fc.record({
    before: fc.array(write, { minLength: 12, maxLength: 20 }),
    own: fc.array(write, { maxLength: 5 }),
    others: fc.array(write, { maxLength: 2 }),
    query: anyQuery.map((query) => ({ ...query, descending })),
  });
  let conflicts = 0;
  const property = fc.property(
    story,
    async ({ before, own, others, query }) => {
      await collection.deleteRange({ prefix: "" });
      await commit(before);
      assertEquals(
        await answerOf(collection, query),
        expectedOf(applied(before), query),
      );
      let runs = 0;
      const answer = await kv.transaction(async (tx) => {
        await send(collection.in(tx), own);
        const answer = await answerOf(collection.in(tx), query);
        if (++runs === 1) await kv.outsideTransaction(() => commit(others));
        tx.put("result", "");
        return answer;
      });
      conflicts += runs - 1;
      const after = applied([...before, ...others, ...own]);
      assertEquals(answer, expectedOf(after, query));
      assertEquals(
        await collection.by("all").count(filterOf(query)),
        matchesOf(after, query).length,
      );
    },
  );
  await fc.assert(property, { numRuns: 40 });
  assertGreater(conflicts, 0);
}

clientSteps("random queries of collections", {
  "with arrays in the first field": (kv) => check(kv, ["a"]),
  "with arrays in the second field": (kv) => check(kv, ["b"]),
  "with arrays in any field": (kv) => check(kv, ["a", "b", "c"]),
  "with arrays in a descending second field": (kv) => check(kv, ["b"], ["b"]),
  "with arrays in any field, and two descending fields": (kv) =>
    check(kv, ["a", "b", "c"], ["a", "c"]),
});
