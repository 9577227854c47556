/** Which missing fields count as stripped. `schema_rules.ts` has the rule for each library. */

import { assert, assertEquals } from "@std/assert";
import { z } from "zod";
import { toStored } from "../../../client/collections/schema_writes.ts";
import type { StandardSchema } from "../../../client/collections/standard_schema.ts";
import { isRefused } from "./schema_rules.ts";
import { late } from "./zod_schemas.ts";

const write = async (schema: StandardSchema, value: unknown) =>
  (await toStored({ key: "1", value }, { schema })).output;
const Trip = z.object({ to: z.string(), seats: z.int().default(180) });
const Note = z.object({
  text: z.string().optional().transform((text) => text || undefined),
});

Deno.test("stripped fields: a schema may omit, move or rename a field that it knows", () => {
  const Sorted = z.array(z.object({ n: z.int(), tag: z.string().optional() }))
    .transform((all) => all.toSorted((a, b) => a.n - b.n));
  const Renamed = z.object({
    town: z.string().optional(),
    city: z.string().optional(),
  })
    .transform(({ town, city = town }) => ({ city }));
  const cases: [StandardSchema, unknown, string][] = [
    [Note, { text: "" }, "{}"],
    [Sorted, [{ n: 2, tag: "x" }, { n: 1 }], '[{"n":1},{"n":2,"tag":"x"}]'],
    [Renamed, { town: "Ulm" }, '{"city":"Ulm"}'],
  ];
  for (const [schema, value, text] of cases) {
    const stored = toStored({ key: "1", value }, { schema });
    assert(!(stored instanceof Promise));
    assertEquals(stored.text, text);
  }
});

Deno.test("stripped fields: random defaults, omitted fields and unions hide none", async () => {
  const Random = Note.extend({
    id: z.string().default(() => crypto.randomUUID()),
  });
  const Either = z.union([
    z.object({ card: z.string() }),
    z.object({ iban: z.string() }),
  ]);
  for (const wrap of [(schema: StandardSchema) => schema, late]) {
    await isRefused("txet", write(wrap(Random), { text: "", txet: null }));
    await isRefused("a", write(wrap(Random), { a: 1, b: 2 }));
    await isRefused("iban", write(wrap(Either), { card: "1", iban: "2" }));
  }
});

Deno.test("stripped fields: an instance of a class has fields, too, and stays as it is", async () => {
  class Form {
    to = "Oslo";
    saets = 10;
  }
  class Entity {
    to = "Oslo";
    _seats = 10;
    get seats(): number {
      return this._seats;
    }
  }
  const form = new Form();
  await isRefused("saets", write(Trip, form));
  await isRefused("0.saets", write(z.array(Trip), [form]));
  assertEquals(form, new Form());
  assertEquals(await write(Trip, new Entity()), { to: "Oslo", seats: 10 });
});

Deno.test("stripped fields: the runs of the schema don't grow with a dictionary's keys", async () => {
  let runs = 0;
  const schema = z.preprocess(
    (value) => (runs++, value),
    z.record(z.string().toLowerCase(), z.int()),
  );
  const entries = Array.from({ length: 100 }, (_, at) => [`KEY${at}`, at]);
  await write(schema, Object.fromEntries(entries));
  assertEquals(runs, 3);
});
