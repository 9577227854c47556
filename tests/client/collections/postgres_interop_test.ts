/**
 * Random filters and totals give PostgreSQL's answers for the same records: by keys and through
 * every index, with and without a schema's description, and before and after a node has cached the
 * fields. Between the rounds, some records change.
 */

import { assertEquals, assertGreater } from "@std/assert";
import * as fc from "fast-check";
import { z } from "zod";
import {
  type Client,
  connect,
  type StandardSchema,
  type Totals,
} from "../../../client/client.ts";
import { encodeExtendedJson } from "../../../proto/formats/extended_json.ts";
import { ONE_NODE, TestCluster } from "../../harness/cluster.ts";
import { ROOT, tempDir } from "../../harness/needs.ts";
import { outputOf } from "../../harness/outcome.ts";
import { programTest } from "../../harness/programs.ts";
import { SEED } from "../../harness/seed.ts";
import {
  type Order,
  order,
  type Question,
  question,
  TABLES,
  writeSql,
} from "./postgres_questions.ts";

/** More than a batch of a scan, so that a round finds some batches cached, and others outdated. */
const RECORDS = 700;
const ROUNDS = 3, QUESTIONS = 30, CHANGES = 4;

const SCHEMA = z.object({
  team: z.string().nullish(),
  state: z.string().default("open"),
  title: z.string(),
  n: z.int().nullable(),
  price: z.number().nullish(),
  exact: z.object({ $numberDecimal: z.string() }).nullable(),
  at: z.date().nullish(),
  tags: z.array(z.string()),
  members: z.record(z.string(), z.string()),
  lines: z.array(
    z.object({ sku: z.string(), count: z.int().nullable(), cents: z.number() }),
  ),
});
const INDEXES = {
  team: {},
  price: {},
  recent: { fields: ["n", "-at"] },
  tags: { fields: ["tags", "exact"] },
  sku: { fields: ["lines.sku"] },
  title: { ignoreCase: true },
} as const;

interface Round {
  readonly writes: readonly (readonly [key: string, order: Order | null])[];
  readonly questions: readonly Question[];
}

/** The keys of the matches, and a row of texts for each group. */
type Answer = readonly [keys: string[], rows: (string | null)[][]];

async function roundOf(round: number): Promise<Round> {
  const sample = <Value>(value: fc.Arbitrary<Value>, numRuns: number) =>
    fc.sample(fc.noBias(value), { seed: SEED + round, numRuns });
  const keyOf = (n: number) => `${n}`.padStart(3, "0");
  const change = fc.tuple(fc.nat(RECORDS).map(keyOf), fc.option(order));
  return {
    writes: round > 0
      ? await sample(change, CHANGES)
      : (await sample(order, RECORDS)).map((order, n) => [keyOf(n), order]),
    questions: await sample(question, QUESTIONS),
  };
}

async function askPostgres(rounds: readonly Round[]): Promise<Answer[]> {
  await using directory = await tempDir();
  const listOf = (sql?: string) =>
    sql ? `to_json(ARRAY(${sql}))` : "'[]'::json";
  const statements = [
    ...TABLES,
    "CREATE TABLE answers (number serial, answer json)",
    ...rounds.flatMap(({ writes, questions }) => [
      ...writes.flatMap(([key, order]) => writeSql(key, order)),
      ...questions.map(({ keysSql, totalsSql }) =>
        `INSERT INTO answers (answer) SELECT json_build_array(${
          listOf(keysSql)
        }, ${listOf(totalsSql)})`
      ),
    ]),
    `COPY (SELECT to_json(ARRAY(SELECT answer FROM answers ORDER BY number))) TO '${directory.path}/answers'`,
  ];
  await outputOf([
    `${ROOT}tests/client/collections/postgres.sh`,
    `${directory.path}/data`,
  ], {
    command: "bash",
    input: statements.map((text) => `${text};\n`).join(""),
  });
  return JSON.parse(await Deno.readTextFile(`${directory.path}/answers`));
}

/** Asserts that a value is PostgreSQL's. Only a sum of decimals must have the very same digits. */
function assertSame(
  value: unknown,
  { text, isSum }: { text: string | null; isSum: boolean },
): void {
  const decimal = (value as { $numberDecimal?: string } | null)?.$numberDecimal;
  if (value === null || text === null || typeof value === "string") {
    assertEquals(value, text);
  } else if (decimal !== undefined && isSum) assertEquals(decimal, text);
  else assertEquals(Number(decimal ?? value), Number(text));
}

function assertTotals(
  totals: readonly Totals<unknown[], unknown[]>[],
  rows: Answer[1],
): void {
  assertEquals(totals.length, rows.length);
  for (const [at, { group, count, sum, min, max, mean }] of totals.entries()) {
    const values = [
      ...group,
      count,
      ...sum.flatMap((sum, at) => [sum, min[at], max[at], mean[at]]),
    ];
    assertEquals(values.length, rows[at]!.length);
    for (const [column, value] of values.entries()) {
      assertSame(value, {
        text: rows[at]![column]!,
        isSum: sum.includes(value),
      });
    }
  }
}

/** The readers of the orders by name, without their types, which random questions can't meet. */
function sourcesOf(kv: Client) {
  const orders = kv.collection("order/", SCHEMA, { indexes: INDEXES });
  const { validate } = SCHEMA["~standard"];
  const undescribed: StandardSchema = { "~standard": { validate } };
  const names = Object.keys(INDEXES) as (keyof typeof INDEXES)[];
  const untyped = kv.collection("order/", undescribed);
  return Object.entries({
    keys: orders,
    ...Object.fromEntries(names.map((name) => [name, orders.by(name)])),
    undescribed: untyped,
  }) as [string, typeof untyped][];
}

programTest(
  ["bash", "postgres"],
  "filters and totals give PostgreSQL's answers",
  async () => {
    const rounds = await Array.fromAsync(
      { length: ROUNDS },
      (_, round) => roundOf(round),
    );
    const answers = await askPostgres(rounds);
    const selective = answers.filter(([{ length }]) =>
      length > 0 && length < RECORDS / 2
    );
    assertGreater(selective.length, answers.length / 10);
    await using cluster = await TestCluster.start(ONE_NODE);
    await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
    const sources = sourcesOf(kv);
    for (const { writes, questions } of rounds) {
      await Promise.all(
        writes.map(([key, order]) =>
          order
            ? kv.put(`order/${key}`, encodeExtendedJson(order))
            : kv.delete(`order/${key}`)
        ),
      );
      for (const { options, totalsSql } of questions) {
        const [keys, rows] = answers.shift()!;
        for (const [name, source] of sources) {
          try {
            for (const _ of ["cold", "warm"]) {
              assertTotals(
                await source.totals(options as object) as never,
                rows,
              );
            }
            if (options.each) continue;
            const found = await source.list({ where: options.where as object })
              .toArray();
            assertEquals(found.map(({ key }) => key).sort(), keys);
          } catch (cause) {
            throw new Error(`SEED=${SEED}, by ${name}: ${totalsSql}`, {
              cause,
            });
          }
        }
      }
    }
  },
);
