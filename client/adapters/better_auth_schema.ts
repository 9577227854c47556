/**
 * Derives tables, with their indexes and foreign keys, from the schema of Better Auth and its
 * plugins. A program can rename models and fields; tables and columns have the new names.
 *
 * @module
 */

import { isDate } from "../../base/realms.ts";
import type { Filter, Row } from "./better_auth_filter.ts";

/** The part of Better Auth's `BetterAuthDBSchema` that the adapter needs. */
export type Schema = Readonly<Record<string, Model>>;

interface Model {
  readonly modelName: string;
  readonly fields: Readonly<Record<string, Field>>;
  readonly indexes?:
    | readonly { fields: readonly string[]; unique?: boolean | undefined }[]
    | undefined;
}

interface Field {
  readonly type: unknown;
  readonly fieldName?: string | undefined;
  readonly unique?: boolean | undefined;
  readonly index?: boolean | undefined;
  readonly references?:
    | { model: string; field: string; onDelete?: string | undefined }
    | undefined;
}

/** An index of a table. */
export interface TableIndex {
  readonly fields: readonly string[];
  readonly unique: boolean;
}

/** What the adapter knows about a table. */
export interface TableSchema {
  readonly name: string;
  /** What the keys of its rows begin with. */
  readonly prefix: string;
  /** A row in which each column is null. */
  readonly nulls: Row;
  /** Better Auth's type of each column, except for ids, whose type depends on its options. */
  readonly types: Readonly<Record<string, unknown>>;
  /** The type of ids, and of the columns that refer to ids. */
  readonly idType: "string" | "number";
  /** The indexes of the table, by their names. */
  readonly indexes: Readonly<Record<string, TableIndex>>;
  /** The foreign keys of this table. */
  readonly references: readonly ForeignKey[];
  /** The foreign keys whose parent is this table. */
  readonly referrers: readonly ForeignKey[];
}

/** A `column` of a `table` that refers to the column `target` of the table `parent`. */
export interface ForeignKey {
  readonly table: string;
  readonly column: string;
  readonly parent: string;
  readonly target: string;
  /** What the delete of a parent's row does: `cascade`, `set null`, or another action of SQL. */
  readonly onDelete: string;
}

/**
 * By model: the lookups of Better Auth 1.7.32 and its plugins for which their schemas declare no
 * index. Without the first entry, each sign-in with OAuth would read all accounts.
 */
const UNDECLARED_LOOKUPS: Readonly<Record<string, readonly string[][]>> = {
  account: [["accountId", "providerId"]],
  invitation: [
    ["email", "organizationId"],
    ["organizationId", "status"],
    ["teamId"],
  ],
  member: [["userId", "organizationId"]],
  oauthClient: [["referenceId"]],
  organization: [["stripeCustomerId"]],
  rateLimit: [["lastRequest"]],
  subscription: [
    ["referenceId"],
    ["stripeCustomerId"],
    ["stripeSubscriptionId"],
  ],
  teamMember: [["userId", "teamId"]],
  user: [["stripeCustomerId"]],
  walletAddress: [["address"]],
};

const BOOLEANS = new Map([
  ["true", true],
  ["1", true],
  ["on", true],
  ["false", false],
  ["0", false],
  ["off", false],
]);

/**
 * Returns a table for each model.
 *
 * @throws {TypeError} if an indexed column has a dot in its name, which an index takes as a path.
 */
export function tablesOf(
  schema: Schema,
  idType: TableSchema["idType"],
): TableSchema[] {
  const foreignKeys = foreignKeysOf(schema);
  return Object.entries(schema).map(([key, model]) => {
    const name = model.modelName, fields = Object.keys(model.fields);
    const column = (field: string) => columnOf(model, field);
    return {
      name,
      prefix: `${encodeURIComponent(name)}/`,
      nulls: Object.fromEntries(fields.map((field) => [column(field), null])),
      types: Object.fromEntries(
        Object.entries(model.fields)
          .filter(([field, { references }]) =>
            (references?.field ?? field) !== "id"
          )
          .map(([field, { type }]) => [column(field), type]),
      ),
      idType,
      indexes: indexesOf(model, UNDECLARED_LOOKUPS[key] ?? []),
      references: foreignKeys.filter(({ table }) => table === name),
      referrers: foreignKeys.filter(({ parent }) => parent === name),
    };
  });
}

/**
 * Converts values to the types of their columns, as PostgreSQL does. Better Auth passes on whatever
 * a request has. A name that is an object would break each search for names, and an array would
 * take a unique value with each element.
 *
 * @throws {TypeError} for a value that can't be converted.
 */
export function typed(values: Row, { name, types }: TableSchema): Row {
  return Object.fromEntries(
    Object.entries(values).map(([column, value]) => {
      const type = types[column];
      if (value === null || type === undefined) return [column, value];
      const converted = convert(value, type);
      if (converted !== undefined) return [column, converted];
      throw new TypeError(`${name}.${column} must be a ${type}`);
    }),
  );
}

/** True if a column holds text, as the columns for JSON and arrays do, too. */
export function isText(
  column: string,
  { types, idType }: TableSchema,
): boolean {
  const type = types[column] ?? idType;
  return type !== "number" && type !== "date" && type !== "boolean";
}

/** The filter for the rows that refer to one of `parents` by a foreign key. */
export function referringTo(
  parents: readonly Row[],
  { column, target }: ForeignKey,
): Filter {
  const value = parents.map((row) => row[target]);
  return [{ field: column, operator: "in", value }];
}

function convert(value: unknown, type: unknown): unknown {
  if (type === "date") return isDate(value) ? value : undefined;
  if (isDate(value)) value = value.toISOString();
  const text = typeof value === "object" ? JSON.stringify(value) : `${value}`;
  if (type === "boolean") return BOOLEANS.get(text);
  if (type !== "number") return text;
  return text.trim() !== "" && Number.isFinite(+text) ? +text : undefined;
}

function indexesOf(
  model: Model,
  lookups: readonly string[][],
): Record<string, TableIndex> {
  const wanted = [...model.indexes ?? []];
  for (const fields of lookups) {
    if (fields.every((field) => field in model.fields)) wanted.push({ fields });
  }
  for (const [field, attributes] of Object.entries(model.fields)) {
    const { unique, index, references } = attributes;
    const isSearched = index || references || field === "expiresAt";
    const isCovered = wanted.some(({ fields }) => fields[0] === field);
    if (unique || (isSearched && !isCovered)) {
      wanted.push({ fields: [field], unique });
    }
  }
  const indexes: Record<string, TableIndex> = {};
  for (const { fields, unique = false } of wanted) {
    const columns = fields.map((field) => columnOf(model, field));
    const name = columns.join();
    if (name.includes(".")) {
      throw new TypeError(`An indexed column can't have a dot: ${name}`);
    }
    if (!indexes[name]?.unique) indexes[name] = { fields: columns, unique };
  }
  return indexes;
}

function foreignKeysOf(schema: Schema): ForeignKey[] {
  const models = Object.values(schema);
  return models.flatMap((model) =>
    Object.entries(model.fields).flatMap(([field, { references }]) => {
      if (references === undefined) return [];
      const parent = schema[references.model] ??
        models.find(({ modelName }) => modelName === references.model);
      if (parent === undefined) return [];
      return {
        table: model.modelName,
        column: columnOf(model, field),
        parent: parent.modelName,
        target: columnOf(parent, references.field),
        onDelete: references.onDelete ?? "cascade",
      };
    })
  );
}

function columnOf({ fields }: Model, field: string): string {
  return fields[field]?.fieldName || field;
}
