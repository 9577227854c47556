/**
 * Queries, filters and totals agree with plain reads, for random schemas of six libraries. The
 * arguments are a seed and the address of a node. Prints each library that passes.
 *
 * @module
 */

import { deepEqual, equal, ok, rejects } from "node:assert/strict";
import { z } from "zod";
import { connect, type StandardSchema } from "../../../client/client.ts";
import { Random } from "../../sim/random.ts";
import { drawSchema, LIBRARIES, type Value } from "./random_schemas.ts";

const ROUNDS = { trusted: 60, other: 25 };
const PATHS = ["a", "b", "inner.a", "inner.b"];
const VALUES = [null, 1, 5, 7];

const [seed, ...addresses] = Deno.args;
const kv = await connect(addresses, { timeoutMs: 30_000 });
const indexes = Object.fromEntries(PATHS.map((path) => [path, {}]));

// The types of a collection can't follow a random schema.
const open = (schema: StandardSchema): Value =>
  kv.collection("random/", schema as StandardSchema<Value>, { indexes });

function valueAt(record: Value, path: string): number | null | undefined {
  return path.startsWith("inner.")
    ? record["inner"]?.[path.at(-1)!]
    : record[path];
}

function drawRecord(random: Random, kind: string): Value {
  const fields = () => ({
    kind,
    a: random.pick([undefined, undefined, null, 1]),
    b: random.pick([undefined, null, 1]),
  });
  return { ...fields(), inner: random.chance(800) ? fields() : undefined };
}

/** A record that is invalid only for lack of a field must not drop out of the field's sum. */
async function checkRequired(schema: StandardSchema, record: Value) {
  for (const path of PATHS) {
    const mended = structuredClone(record);
    const holder = path.includes(".") ? mended.inner : mended;
    if (!holder || valueAt(record, path) !== undefined) continue;
    holder[path.at(-1)!] = 1;
    if ((await schema["~standard"].validate(mended)).issues) continue;
    await rejects(open(schema).totals({ of: path }), { code: "VALUE_INVALID" });
  }
}

async function checkPath(
  schema: StandardSchema,
  { path, pairs }: { path: string; pairs: { stored: Value; read: Value }[] },
) {
  const records = open(schema);
  const stored = pairs.map(({ stored }) => valueAt(stored, path) ?? null);
  const read = pairs.map(({ read }) => valueAt(read, path));
  const countOf = (values: unknown[], wanted: unknown) =>
    values.filter((value) => (value ?? null) === wanted).length;
  // An index also has a field that reads hide.
  const isStale = read.some((value, at) =>
    value !== undefined && value !== stored[at]
  );
  const queried = Promise.all(
    VALUES.map((equals) => records.by(path).count({ equals })),
  );
  deepEqual(
    await queried.catch(({ code }) => code),
    isStale ? "INDEX_STALE" : VALUES.map((value) => countOf(stored, value)),
    `the index of ${path}`,
  );
  let groups: Value[];
  try {
    groups = await records.totals({ of: path, groupBy: path });
  } catch (error) {
    const isAbsent = read.every((value) => value === undefined);
    if (error instanceof TypeError && isAbsent) return;
    throw error;
  }
  deepEqual(
    groups.map(({ group, count, sum }) => [group, count, sum]),
    VALUES.filter((value) => countOf(read, value) > 0).map((value) => {
      const count = countOf(read, value);
      return [value, count, count * (value ?? 0)];
    }),
    `the totals of ${path}`,
  );
  await Promise.all(VALUES.map(async (value) => {
    const where = { [path]: value }, text = `the filter ${path}: ${value}`;
    equal(await records.count({ where }), countOf(read, value), text);
    const listed = await records.list({ where }).toArray();
    equal(listed.length, countOf(read, value), text);
  }));
}

async function checkSchema(schema: StandardSchema, random: Random) {
  const drawn = Array.from(
    { length: 12 },
    (_, at) => drawRecord(random, at < 6 ? "x" : "y"),
  );
  const keyOf = (at: number) => `random/${10 + at}`;
  const write = kv.atomic();
  drawn.forEach((record, at) => write.put(keyOf(at), JSON.stringify(record)));
  await write.commit();
  const reads: Value[] = await open(schema).list().toArray();
  const pairs = [], removal = kv.atomic();
  for (const [at, read] of reads.entries()) {
    if (read.error) removal.delete(keyOf(at));
    else pairs.push({ stored: drawn[at]!, read: read.value });
  }
  await removal.commit();
  for (const path of PATHS) await checkPath(schema, { path, pairs });
  for (const [at, record] of drawn.entries()) {
    const json = JSON.stringify(record);
    if (!(await schema["~standard"].validate(JSON.parse(json))).issues) {
      continue;
    }
    await kv.put(keyOf(at), json);
    await checkRequired(schema, JSON.parse(json));
    break;
  }
  return pairs.length;
}

async function checkLibrary(
  name: string,
  { rounds, pass = (schema) => schema }: {
    rounds: number;
    pass?: (schema: StandardSchema) => StandardSchema;
  },
) {
  const random = new Random(Number(seed), name);
  let valid = 0;
  for (let round = 0; round < rounds; round++) {
    const { schema, plan } = drawSchema(LIBRARIES[name]!, random);
    valid += await checkSchema(pass(schema), random).catch((cause) => {
      throw new Error(`${name} with SEED=${seed}: ${plan}`, { cause });
    });
  }
  ok(valid > 3 * rounds, `${name} has accepted only ${valid} records`);
}

/** What dkv would see if it trusted a library: parts that say what its JSON Schema says. */
function trusted(schema: StandardSchema): StandardSchema {
  const { validate, jsonSchema } = Object(schema["~standard"]);
  const { _zod } = z.fromJSONSchema(
    jsonSchema.input({ target: "draft-2020-12" }),
  );
  return Object({ _zod, "~standard": { validate, vendor: "zod" } });
}

for (const name of Object.keys(LIBRARIES)) {
  const isTrusted = name === "zod" || name === "valibot";
  await checkLibrary(name, { rounds: ROUNDS[isTrusted ? "trusted" : "other"] });
  console.log(name);
}
await rejects(
  checkLibrary("effect", { rounds: ROUNDS.other, pass: trusted }),
  ({ cause }: Error) => Object(cause).code === "ERR_ASSERTION",
);
await kv.close();
