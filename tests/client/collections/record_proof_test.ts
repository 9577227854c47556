import { assertEquals } from "@std/assert";
import { z } from "zod";
import { toBytes } from "../../../client/calls/keys.ts";
import { Prefix } from "../../../client/calls/prefix.ts";
import { parseKind } from "../../../client/collections/entry_comparison.ts";
import { RecordProver } from "../../../client/collections/record_proof.ts";
import type { ValueFormat } from "../../../client/collections/schema.ts";
import { toIndex } from "../../../client/operations/index_query.ts";
import { kindOf } from "../../../proto/formats/index_doubt.ts";
import { rulesOf } from "../../../proto/formats/index_entry.ts";

const text = z.string(), User = z.object({ email: text.optional() });
const fail = () => {
  throw new Error("no connection");
};

/** The verdict on a record in an index of one field, and "marks" if a mark may cover it. */
async function proofOf(
  record: object,
  { field = "email", schema, upgrades = [] }:
    & Partial<ValueFormat<unknown>>
    & { field?: string },
): Promise<string> {
  const index = { prefix: "", name: field, fields: [field] };
  const rules = rulesOf(toIndex(index, new Prefix("")));
  const value = toBytes(JSON.stringify(record));
  const { version, gaps } = parseKind(value, rules)!;
  const { verdict, survivesUpgrades } = await new RecordProver(
    { schema, upgrades },
    rules,
  ).prove({ key: "ann", value }, kindOf(version!, gaps));
  return survivesUpgrades ? `${verdict}, marks` : verdict;
}

Deno.test("a record vouches for its gap if nothing but null can fill it", async () => {
  const schemas = [
    undefined,
    User,
    User.refine(() => true),
    User.or(z.object({ id: text })),
    z.object({ email: text.nullable().default(null) }),
    z.object({ email: text.transform((email) => email).optional() }),
  ];
  for (const schema of schemas) {
    assertEquals(await proofOf({}, { schema }), "vouches, marks");
  }
});

Deno.test("a record that agrees says nothing about others if the schema may fill their gap", async () => {
  const schemas = [
    User.transform((user) => user),
    User.or(z.object({ email: text.default("ann") })),
    { "~standard": { ...User["~standard"], vendor: "joi" } },
  ];
  for (const schema of schemas) {
    assertEquals(await proofOf({}, { schema }), "agrees, marks");
  }
  const empty = z.object({ email: z.array(text).default([]) });
  assertEquals(await proofOf({}, { schema: empty }), "agrees, marks");
});

Deno.test("a record disagrees if its read has other entries, whatever the parts say", async () => {
  const schemas = [
    z.object({ email: text.default("ann") }),
    User.refine((user) => user.email = "ann"),
  ];
  for (const schema of schemas) {
    assertEquals(await proofOf({}, { schema }), "disagrees, marks");
  }
});

Deno.test("only the gap itself counts, not a default below it or above it", async () => {
  const place = z.object({ city: text.default("Oslo") });
  const field = "home.city";
  const optional = z.object({ home: place.optional() });
  assertEquals(
    await proofOf({}, { schema: optional, field }),
    "vouches, marks",
  );
  assertEquals(
    await proofOf({ home: {} }, { schema: optional, field }),
    "disagrees, marks",
  );
  const schema = z.object({
    home: z.object({ city: text.optional() }).default({ city: "Oslo" }),
  });
  assertEquals(
    await proofOf({ home: {} }, { schema, field }),
    "vouches, marks",
  );
});

Deno.test("a schema that throws leaves a record undecided only if its answer matters", async () => {
  const filled = z.object({ email: text.default("ann") }).refine(fail);
  assertEquals(await proofOf({}, { schema: filled }), "undecided, marks");
  const schema = User.refine(fail);
  assertEquals(await proofOf({}, { schema }), "invalid, marks");
  const upgrades = [() => ({ email: "ann" })];
  assertEquals(await proofOf({}, { schema, upgrades }), "undecided");
});

Deno.test("a mark may cover an older record only if its upgrades keep its entries and open no gap", async () => {
  const after = (upgrade: (old: object) => object, email: string | null) =>
    proofOf({ email }, { schema: User, upgrades: [upgrade] });
  assertEquals(
    await after((old) => ({ ...old, n: 1 }), "ann"),
    "vouches, marks",
  );
  assertEquals(
    await after((old) => ({ ...old, email: "ann" }), "ANN"),
    "disagrees",
  );
  assertEquals(
    await after((old) => ({ ...old, email: undefined }), null),
    "vouches",
  );
  assertEquals(await after(fail, "ann"), "invalid");
});

Deno.test("a doubtful record of a newer release disagrees", async () => {
  const renamed = { mail: "ann", $v: 1 };
  assertEquals(await proofOf(renamed, { schema: User }), "disagrees, marks");
});
