/**
 * Random filters and totals agree with a model that tests the records' reads in plain JavaScript:
 * with defaults, upgrades and arrays, on keys and on indexes with and without the fields, and in
 * transactions with own writes and conflicts.
 */

import { assertEquals, assertGreater } from "@std/assert";
import * as fc from "fast-check";
import { z } from "zod";
import { type Client, is } from "../../../client/client.ts";
import "../../harness/seed.ts";
import { clientSteps } from "../helpers.ts";

const FIELDS = ["a", "b", "list", "preset", "renamed"] as const;
type Field = typeof FIELDS[number];

const SCHEMA = z.object({
  a: z.number(),
  b: z.number().nullish(),
  list: z.array(z.number()),
  preset: z.number().default(1),
  renamed: z.number(),
});
type Fields = z.infer<typeof SCHEMA>;

/** A write of null deletes the record. An old record has `former` instead of `renamed`. */
interface Write {
  readonly key: string;
  readonly fields: z.input<typeof SCHEMA> | null;
  readonly isOld: boolean;
}

interface Test {
  readonly anyOf?: (number | null)[];
  readonly not?: number | null;
  readonly gte?: number;
  readonly lt?: number;
}

interface Question {
  readonly where: Partial<Record<Field, number | null | Test>>;
  readonly index: "ab" | "list" | null;
  readonly totals: { readonly of?: Field; readonly groupBy?: Field };
  readonly reverse: boolean;
  readonly limit: number;
}

function collectionOf(kv: Client) {
  const rename = ({ former, ...old }: { former: number }) => ({
    ...old,
    renamed: former,
  });
  return kv.collection("r/", SCHEMA, {
    upgrades: [rename],
    indexes: { ab: { fields: ["a", "-b"] }, list: { fields: ["list", "a"] } },
  });
}
type View = ReturnType<ReturnType<typeof collectionOf>["in"]>;

const digit = fc.integer({ min: -1, max: 2 }), value = fc.option(digit);
const field = fc.constantFrom(...FIELDS);
const write: fc.Arbitrary<Write> = fc.record({
  key: fc.constantFrom(..."klmnopqrstuvwxyz"),
  isOld: fc.nat(4).map((n) => n === 0),
  fields: fc.option(
    fc.record(
      {
        a: digit,
        b: value,
        list: fc.array(digit, { maxLength: 3 }),
        preset: digit,
        renamed: digit,
      },
      { requiredKeys: ["a", "list", "renamed"] },
    ),
  ),
});
const test: fc.Arbitrary<Test> = fc.oneof(
  fc.record({ anyOf: fc.array(value, { maxLength: 3 }) }),
  fc.record({ not: value }),
  fc.record({ gte: digit, lt: digit, not: value }, { requiredKeys: ["gte"] }),
);
const question: fc.Arbitrary<Question> = fc.record({
  where: fc.dictionary(field, fc.oneof(value, test, test), { maxKeys: 2 }),
  index: fc.constantFrom("ab", "ab", "list", null),
  totals: fc.record({ of: field, groupBy: field }, { requiredKeys: [] }),
  reverse: fc.boolean(),
  limit: fc.integer({ min: 1, max: 4 }),
});

function valuesOf(fields: Fields, field: Field): (number | null)[] {
  const values = [fields[field] ?? null].flat();
  return values.length === 0 ? [null] : values;
}

function passes(values: (number | null)[], test: number | null | Test) {
  if (typeof test !== "object" || test === null) return values.includes(test);
  const { anyOf, not, gte, lt = Infinity } = test;
  return (not === undefined || !values.includes(not)) &&
    values.some((value) =>
      (anyOf?.includes(value) ?? true) &&
      (gte === undefined || (value !== null && value >= gte && value < lt))
    );
}

function totalsOf(records: Fields[], { of, groupBy }: Question["totals"]) {
  const groupsOf = (fields: Fields) =>
    groupBy ? valuesOf(fields, groupBy) : [null];
  const groups = groupBy ? [...new Set(records.flatMap(groupsOf))] : [null];
  return groups.sort((a, b) => (a ?? -9) - (b ?? -9)).map((group) => {
    const members = records.filter((fields) =>
      groupsOf(fields).includes(group)
    );
    const numbers = members.flatMap((fields) => of ? valuesOf(fields, of) : [])
      .filter((value) => value !== null).sort((a, b) => a - b);
    const sum = numbers.reduce((sum, number) => sum + number, 0);
    const [min = null, max = null] = [numbers[0], numbers.at(-1)];
    const mean = numbers.length === 0 ? null : sum / numbers.length;
    return { group, count: members.length, sum, min, max, mean };
  });
}

/** The three kinds of sources differ only in their types. */
function sourceOf(view: Omit<View, "put">, { index }: Question) {
  return (index === null ? view : view.by(index)) as unknown as Omit<
    View,
    "by"
  >;
}

/** Filters the records of an ordinary list. */
async function expectedOf(view: Omit<View, "put">, question: Question) {
  const { where, reverse } = question;
  const all = await sourceOf(view, question).list({ reverse }).toArray();
  const matches = all.filter(({ value }) =>
    Object.entries(where).every(([field, test]) =>
      passes(valuesOf(value, field as Field), test)
    )
  );
  const keys = matches.map(({ key }) => key);
  const { limit } = question;
  const length = Math.max(1, Math.ceil(keys.length / limit));
  return {
    keys,
    pages: Array.from(
      { length },
      (_, at) => keys.slice(at * limit, (at + 1) * limit),
    ),
    count: keys.length,
    totals: totalsOf(matches.map(({ value }) => value), question.totals),
  };
}

async function answerOf(view: Omit<View, "put">, question: Question) {
  const { reverse, limit } = question, source = sourceOf(view, question);
  const where = Object.fromEntries(
    Object.entries(question.where).map(([field, test]) => [
      field,
      typeof test === "object" && test !== null ? is(test) : test,
    ]),
  );
  const pages: string[][] = [];
  let cursor: string | null = null;
  do {
    const page = await source.page({ where, reverse, limit, cursor });
    pages.push(page.entries.map(({ key }) => key));
    cursor = page.cursor;
  } while (cursor !== null);
  const records = await source.list({ where, reverse }).toArray();
  return {
    keys: records.map(({ key }) => key),
    pages,
    count: await source.count({ where }),
    totals: await source.totals({ where, ...question.totals }),
  };
}

function send(kv: Pick<Client, "put" | "delete">, writes: readonly Write[]) {
  return Promise.all(writes.map(({ key, fields, isOld }) => {
    if (fields === null) return kv.delete(`r/${key}`);
    const { renamed: former, ...others } = fields;
    const stored = isOld ? { ...others, former } : { ...fields, $v: 1 };
    return kv.put(`r/${key}`, JSON.stringify(stored));
  }));
}

clientSteps("random filters and totals", {
  "agree with the reads of the records": async (kv) => {
    const collection = collectionOf(kv);
    const reader = collection as unknown as View;
    await collection.ready();
    const story = fc.record({
      before: fc.array(write, { minLength: 15, maxLength: 30 }),
      own: fc.array(write, { maxLength: 4 }),
      clears: fc.boolean(),
      others: fc.array(write, { maxLength: 2 }),
      question,
    });
    let conflicts = 0;
    const property = fc.property(story, async (story) => {
      const { before, own, clears, others, question } = story;
      await send(kv, before);
      assertEquals(
        await answerOf(reader, question),
        await expectedOf(reader, question),
      );
      let runs = 0;
      const answer = await kv.transaction(async (tx) => {
        if (clears) tx.deleteRange({ range: { start: "r/m", end: "r/q" } });
        await send(tx as unknown as Client, own);
        const answer = await answerOf(collection.in(tx), question);
        if (++runs === 1) {
          await kv.outsideTransaction(() =>
            kv.transaction((tx) => send(tx as unknown as Client, others))
          );
        }
        tx.put("result", "");
        return answer;
      });
      conflicts += runs - 1;
      assertEquals(answer, await expectedOf(reader, question));
    });
    await fc.assert(property, { numRuns: 40 });
    assertGreater(conflicts, 0);
  },
});
