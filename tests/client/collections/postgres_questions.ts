/**
 * Random orders, filters and totals, each for dkv and in SQL. The SQL has ordinary tables and typed
 * columns, so it shares no idea of paths or of JSON with dkv.
 *
 * @module
 */

import * as fc from "fast-check";
import { and, buckets, ifDefined, is, or } from "../../../client/client.ts";

type Scalar = string | number | Date | { $numberDecimal: string } | null;
type Where = Record<string, unknown>;

/** A filter, and the same as a condition that is never NULL. */
interface Filter {
  readonly where: Where;
  readonly sql: string;
}

/** The operators for one field, and the same as a condition on a column. */
interface Test {
  readonly operand: unknown;
  readonly sql: (column: string) => string;
}

/** The options of `totals`, and queries for the keys of the matches and for the groups. */
export interface Question {
  readonly options: {
    readonly where: Where;
    readonly of: readonly string[];
    readonly groupBy: readonly unknown[];
    readonly each?: "lines";
  };
  /** Missing with `each`, which only totals take. */
  readonly keysSql?: string;
  readonly totalsSql: string;
}

const DAY_MS = 86_400_000;
const MEMBERS = ["ann", "bob@example.com", "a.b"];

/** The values of each field. Few of them are frequent, so that conditions often hold. */
const VALUES = {
  team: fc.constantFrom("", "ops", "Ops", "é", "\uffff", "😀"),
  state: fc.constantFrom("open", "done"),
  title: fc.constantFrom("Printer on fire", "SPRINT", "50%", "a_b", ""),
  n: fc.integer({ min: -3, max: 3 }),
  price: fc.oneof(
    fc.constantFrom(0.1, 0.2, 0.1 + 0.2, -0.3, 1 / 3, 1e-7, 2, 1e15 + 0.5),
    fc.integer({ min: -20_000, max: 20_000 }).map((cents) => cents / 100),
  ),
  exact: fc.constantFrom("1.10", "1.1", "-0.005", "7", "0.12345678901234567891")
    .map(($numberDecimal) => ({ $numberDecimal })),
  at: fc.integer({ min: -4, max: 4 }).map((n) => new Date(n * DAY_MS / 2)),
  tags: fc.constantFrom("hw", "vip", "web"),
  sku: fc.constantFrom("pear", "plum", "piano"),
  count: fc.integer({ min: 0, max: 5 }),
  cents: fc.constantFrom(0.1, 0.7, 119.99, -116.26, 100),
} as const;
type Field = keyof typeof VALUES;

const ORDER_FIELDS = [
  "team",
  "state",
  "title",
  "n",
  "price",
  "exact",
  "at",
] as const;
const LINE_FIELDS = ["sku", "count", "cents"] as const;
const orNull = <Value>(value: fc.Arbitrary<Value>) =>
  fc.option(value, { freq: 6 });
const some = <Item>(
  item: fc.Arbitrary<Item>,
  maxLength: number,
  minLength = 0,
) => fc.array(item, { minLength, maxLength, size: "max" });

export const TABLES = [
  "CREATE TABLE orders (key text PRIMARY KEY, team text, state text, title text, n int, price numeric, exact numeric, at timestamptz, tags text[])",
  "CREATE TABLE lines (key text REFERENCES orders ON DELETE CASCADE, sku text, count int, cents numeric)",
  "CREATE TABLE members (key text REFERENCES orders ON DELETE CASCADE, name text, role text)",
  "CREATE INDEX ON lines (key)",
  "CREATE INDEX ON members (key)",
];

/** An order as it is stored. A missing `state` has the default "open". */
export const order = fc.record({
  team: orNull(VALUES.team),
  state: VALUES.state,
  title: VALUES.title,
  n: orNull(VALUES.n),
  price: orNull(VALUES.price),
  exact: orNull(VALUES.exact),
  at: orNull(VALUES.at),
  tags: some(VALUES.tags, 3),
  members: fc.dictionary(fc.constantFrom(...MEMBERS), VALUES.state),
  lines: some(
    fc.record({
      sku: VALUES.sku,
      count: orNull(VALUES.count),
      cents: VALUES.cents,
    }),
    3,
  ),
}).chain((whole) =>
  fc.constantFrom("team", "state", "price", "at", ...Array(8).fill("none"))
    .map((missing) => ({ ...whole, [missing]: undefined }) as typeof whole)
);
export type Order = typeof order extends fc.Arbitrary<infer Value> ? Value
  : never;

/** The statements that replace an order, or with null, delete it. */
export function writeSql(key: string, order: Order | null): string[] {
  const remove = `DELETE FROM orders WHERE key = '${key}'`;
  if (order === null) return [remove];
  const insert = (table: string, values: (Scalar | undefined)[], more = "") =>
    `INSERT INTO ${table} VALUES (${[key, ...values].map(literal)}${more})`;
  const read = { ...order, state: order.state ?? "open" };
  const tags = `, ARRAY[${order.tags.map(literal)}]::text[]`;
  return [
    remove,
    insert("orders", ORDER_FIELDS.map((name) => read[name]), tags),
    ...order.lines.map((line) =>
      insert("lines", LINE_FIELDS.map((name) => line[name]))
    ),
    ...Object.entries(order.members).map((pair) => insert("members", pair)),
  ];
}

function literal(value: Scalar | undefined): string {
  if (value === null || value === undefined) return "NULL";
  if (value instanceof Date) return `'${value.toISOString()}'::timestamptz`;
  if (typeof value === "string") return `'${value}'::text`;
  return `(${typeof value === "number" ? value : value.$numberDecimal})`;
}

/** A test without `not`. */
function positiveTest(field: Field): fc.Arbitrary<Test> {
  const value: fc.Arbitrary<Scalar> = VALUES[field];
  const equals = (value: Scalar) => (column: string) =>
    `${column} IS NOT DISTINCT FROM ${literal(value)}`;
  const signs = { gt: ">", gte: ">=", lt: "<", lte: "<=" };
  const bounds = fc.dictionary(fc.constantFrom(...Object.keys(signs)), value, {
    minKeys: 1,
    maxKeys: 2,
  });
  const parts = field === "title" ? ["print", "%", "_", "FIRE", ""] : [];
  return fc.oneof(
    orNull(value).map((operand) => ({ operand, sql: equals(operand) })),
    some(orNull(value), 4).map((anyOf) => ({
      operand: is({ anyOf }),
      sql: (column: string) =>
        joined(anyOf.map((value) => equals(value)(column)), "OR"),
    })),
    bounds.map((bounds) => ({
      operand: is<Scalar>(bounds),
      sql: (column: string) =>
        joined(
          Object.entries(bounds).map(([name, bound]) =>
            `(${column} ${signs[name as "gt"]} ${literal(bound)}) IS TRUE`
          ),
          "AND",
        ),
    })),
    ...parts.map((contains) =>
      fc.constant({
        operand: is({ contains }),
        sql: (column: string) =>
          `strpos(lower(${column}), lower('${contains}')) > 0`,
      })
    ),
  );
}

function joined(parts: readonly string[], word: "AND" | "OR"): string {
  return `(${[...parts, word === "AND" ? "true" : "false"].join(` ${word} `)})`;
}

/** The condition on one path, which is negated at times. */
function condition(
  path: string,
  positive: fc.Arbitrary<{ operand: unknown; sql: string }>,
): fc.Arbitrary<Filter> {
  return fc.tuple(positive, fc.nat(2)).map(([{ operand, sql }, kind]) =>
    kind === 0
      ? { where: { [path]: is({ not: operand }) }, sql: `NOT (${sql})` }
      : { where: { [path]: operand }, sql }
  );
}

/** A condition on a column of the tables `o` and `l`. `within` puts that column into a query. */
function onField(
  field: Field,
  { path = field, column, within = (sql) => sql }: {
    path?: string;
    column: string;
    within?: (sql: string) => string;
  },
): fc.Arbitrary<Filter> {
  const test = positiveTest(field)
    .map(({ operand, sql }) => ({ operand, sql: within(sql(column)) }));
  return condition(path, test);
}

/** Combines conditions in objects, with `or` and with `and`. No object names a field twice. */
function nested(
  leaves: fc.Arbitrary<Filter>[],
  levels: number,
): fc.Arbitrary<Filter> {
  const object = fc.uniqueArray(fc.oneof(...leaves), {
    minLength: 1,
    maxLength: 2,
    selector: ({ where }) => Object.keys(where)[0]!.split(".")[0],
  }).map((parts) => ({
    where: Object.assign({}, ...parts.map(({ where }) => where)),
    sql: joined(parts.map(({ sql }) => sql), "AND"),
  }));
  if (levels === 0) return object;
  const parts = some(nested(leaves, levels - 1), 3, 1);
  const combined = (word: "AND" | "OR") =>
    parts.map((parts) => ({
      where: (word === "OR" ? or : and)(...parts.map(({ where }) => where)),
      sql: joined(parts.map(({ sql }) => sql), word),
    }));
  return fc.oneof(object, combined("OR"), combined("OR"), combined("AND"));
}

const onLine = (prefix: string) =>
  LINE_FIELDS.map((field) =>
    onField(field, { path: prefix + field, column: `l.${field}` })
  );

/** As in dkv, an empty array counts as one null. */
const TAGS =
  "(SELECT DISTINCT tag FROM (SELECT) AS one LEFT JOIN unnest(o.tags) AS tag ON true) AS t";

const ON_ORDER = [
  ...ORDER_FIELDS.map((field) => onField(field, { column: `o.${field}` })),
  onField("tags", {
    column: "t.tag",
    within: (sql) => `EXISTS (SELECT FROM ${TAGS} WHERE ${sql})`,
  }),
  condition(
    "members",
    fc.tuple(fc.constantFrom(...MEMBERS), positiveTest("state")).map((
      [name, { operand, sql }],
    ) => ({
      operand: is({ at: [name, operand] }),
      sql: sql(
        `(SELECT role FROM members m WHERE m.key = o.key AND name = '${name}')`,
      ),
    })),
  ),
];

const ON_LINES = [
  condition(
    "lines",
    nested(onLine(""), 1).map(({ where, sql }) => ({
      operand: is({ some: where }),
      sql: `EXISTS (SELECT FROM lines l WHERE l.key = o.key AND ${sql})`,
    })),
  ),
  ...LINE_FIELDS.map((field) =>
    onField(field, {
      path: `lines.${field}`,
      column: `l.${field}`,
      within: (sql) =>
        `EXISTS (SELECT FROM (SELECT) AS one LEFT JOIN lines l ON l.key = o.key WHERE ${sql})`,
    })
  ),
];

function columnOf(path: string): string {
  if (path === "tags") return "t.tag";
  return path.startsWith("lines.") ? path.replace("lines", "l") : `o.${path}`;
}

/** Dates come back as their Unix time, and numbers as texts, which keep all digits. */
function shown(sql: string, path: string): string {
  return path === "at"
    ? `(extract(epoch FROM ${sql}) * 1000)::bigint::text`
    : `${sql}::text`;
}

function bucketsOf(path: "at" | "price", bounds: (number | Date)[]) {
  const list = `ARRAY[${bounds.map(literal)}]`;
  const index = `width_bucket(${columnOf(path)}, ${list})`;
  const sql = `(${list})[nullif(${index}, ${bounds.length})]`;
  return { option: buckets(path, bounds), path, sql };
}

function groupField(paths: string[]) {
  return fc.constantFrom<{ option: unknown; path: string; sql: string }>(
    ...paths.map((path) => ({ option: path, path, sql: columnOf(path) })),
    bucketsOf("at", [-1, 0, 1, 2].map((n) => new Date(n * DAY_MS))),
    bucketsOf("price", [-50, 0, 0.1, 0.3, 2]),
  );
}

/** With `hasEach`, the filter and the totals see each line of an order by itself. */
function questionOf(hasEach: boolean): fc.Arbitrary<Question> {
  const sums = ["n", "price", "exact", "at"];
  const groups = ["team", "state", "n", "at", "tags"];
  return fc.record({
    filter: hasEach
      ? nested([...ON_ORDER, ...onLine("lines.")], 2)
      : nested([...ON_ORDER, ...ON_LINES], 1),
    state: fc.option(VALUES.state, { nil: undefined, freq: 2 }),
    of: fc.shuffledSubarray(
      hasEach ? [...sums, "lines.count", "lines.cents"] : sums,
    ),
    groups: fc.uniqueArray(
      groupField(hasEach ? [...groups, "lines.sku"] : groups),
      { maxLength: 3 },
    ),
  }).map(({ filter, state, of, groups }) => {
    const where = and(filter.where, { state: ifDefined(state) });
    const test = `${filter.sql} AND o.state = coalesce(${
      literal(state)
    }, o.state)`;
    const tables = [
      hasEach ? "orders o JOIN lines l USING (key)" : "orders o",
      ...groups.some(({ path }) => path === "tags") ? [`LATERAL ${TAGS}`] : [],
    ];
    const columns = [
      ...groups.map(({ sql, path }) => shown(sql, path)),
      "count(*)::text",
      ...of.flatMap((path) => [
        path === "at" ? "'0'" : `coalesce(sum(${columnOf(path)}), 0)::text`,
        shown(`min(${columnOf(path)})`, path),
        shown(`max(${columnOf(path)})`, path),
        // `avg` rounds to 16 digits, which needn't give the nearest number.
        path === "at"
          ? "NULL"
          : `(round(sum(${columnOf(path)})::numeric, 60) / nullif(count(${
            columnOf(path)
          }), 0))::text`,
      ]),
    ];
    const grouping = groups.length === 0
      ? ""
      : `GROUP BY ${groups.map(({ sql }) => sql)} ORDER BY ${
        groups.map(({ sql }) => `${sql} NULLS FIRST`)
      }`;
    const options = { where, of, groupBy: groups.map(({ option }) => option) };
    const totalsSql =
      `SELECT json_build_array(${columns}) FROM ${tables} WHERE ${test} ${grouping}`;
    if (hasEach) return { options: { ...options, each: "lines" }, totalsSql };
    const keysSql = `SELECT key FROM orders o WHERE ${test} ORDER BY key`;
    return { options, keysSql, totalsSql };
  });
}

export const question = fc.oneof(questionOf(false), questionOf(true));
