/** What `undefined` does in updates and migrations. `schema_rules.ts` has each library. */

import { assertEquals, assertRejects } from "@std/assert";
import { z } from "zod";
import { InvalidValueError } from "../../../client/collections/invalid_value.ts";
import { unchecked } from "../../../client/collections/schema.ts";
import { undefinedParts } from "../../../client/collections/undefined_fields.ts";
import { isRefused, migrate, update } from "./schema_rules.ts";

const Line = z.object({ item: z.string(), count: z.int().default(1) });
const Order = z.object({
  status: z.string().default("new"),
  owner: z.string().nullable().default("nobody"),
  note: z.string().optional(),
  mail: z.object({ isSent: z.boolean().default(false) }).default({
    isSent: false,
  }),
  lines: z.array(Line).default([]),
});
const TEA = { item: "tea", count: 1 }, JAM = { item: "jam", count: 5 };
const ORDER = {
  status: "paid",
  owner: null,
  note: "urgent",
  mail: { isSent: true },
  lines: [TEA, JAM],
};
const setting = (fields: object, stored: object = ORDER) => ({
  stored,
  change: (old: object) => ({ ...old, ...fields }),
});

Deno.test("undefined fields: a function must return each stored field", async () => {
  const stored = { name: "Ann", status: "blocked", totp: "K7" };
  const User = z.object({
    name: z.string(),
    status: z.string().default("active"),
    totp: z.string().optional(),
  });
  class Wrapper {
    name = "Ann";
    status = "blocked";
    get totp() {
      return "K7";
    }
  }
  for (const rewrite of [update, migrate]) {
    for (const schema of [User, User.loose(), User.strict(), unchecked()]) {
      const run = (value: object) =>
        rewrite<unknown>(schema, { stored, change: () => value });
      await isRefused("status", run({ name: "Bo" }));
      await isRefused("totp", run({ name: "Bo", status: "blocked" }));
      assertEquals(await run({ ...stored, totp: undefined }), {
        name: "Ann",
        status: "blocked",
      });
    }
    assertEquals(
      await rewrite(User, { stored, change: () => new Wrapper() }),
      stored,
    );
    // Nothing is stored in a field that only its default fills.
    assertEquals(
      await rewrite(User, {
        stored: { name: "Ann" },
        change: () => ({ name: "Bo" }),
      }),
      { name: "Bo", status: "active" },
    );
    const Counts = z.record(z.string(), z.int()),
      counts = { constructor: 1, b: 2 };
    await isRefused(
      "constructor",
      rewrite(Counts, { stored: counts, change: () => ({ b: 2 }) }),
    );
    assertEquals(await rewrite(Counts, setting({ b: undefined }, counts)), {
      constructor: 1,
    });
  }
});

Deno.test("undefined fields: the error names a forgotten return", async () => {
  const fresh = Order.parse({});
  const schemas = [
    Order,
    Order.default(fresh),
    Order.catch(fresh),
    unchecked(),
  ];
  for (const rewrite of [update, migrate]) {
    for (const schema of schemas) {
      await assertRejects(
        () => rewrite<unknown>(schema, { stored: ORDER, change: () => {} }),
        InvalidValueError,
        "the function has returned nothing",
      );
    }
  }
});

Deno.test("undefined fields: undefined also removes a field that the schema doesn't know", async () => {
  const stored = { ...ORDER, ssn: "1", team: "a" };
  for (const rewrite of [update, migrate]) {
    assertEquals(await rewrite(Order, setting({ ssn: undefined }, stored)), {
      ...ORDER,
      team: "a",
    });
  }
});

Deno.test("undefined fields: no default replaces a stored value, at any depth", async () => {
  const lost = { ...JAM, count: undefined };
  const changes: [string, object][] = [
    ["status", { status: undefined }],
    ["owner", { owner: undefined }],
    ["mail", { mail: undefined }],
    ["mail.isSent", { mail: { isSent: undefined } }],
    ["lines", { lines: undefined }],
    ["lines.1.count", { lines: [TEA, lost] }],
    ["lines.0.count", { lines: [lost] }],
  ];
  for (const rewrite of [update, migrate]) {
    for (const [field, fields] of changes) {
      await isRefused(field, rewrite(Order, setting(fields)));
    }
  }
});

Deno.test("undefined fields: a default may fill a field in which nothing is lost", async () => {
  const added = { item: "bun", count: undefined }, bun = { ...added, count: 1 };
  const fresh = { ...ORDER, status: "new" };
  const { status: _, ...older } = ORDER, { note: __, ...noteless } = ORDER;
  const cases: [object, object, object][] = [
    [ORDER, { status: "new" }, fresh],
    [fresh, { status: undefined }, fresh],
    [older, { status: undefined }, fresh],
    [ORDER, { lines: [TEA, added, JAM] }, { ...ORDER, lines: [TEA, bun, JAM] }],
  ];
  for (const rewrite of [update, migrate]) {
    for (const [stored, fields, expected] of cases) {
      assertEquals(await rewrite(Order, setting(fields, stored)), expected);
    }
  }
  assertEquals(await migrate(Order, setting({ note: undefined })), noteless);
  const broken = { ...ORDER, status: 7 };
  assertEquals(
    await migrate(Order, setting({ status: undefined }, broken)),
    fresh,
  );
});

Deno.test("undefined fields: a migration removes the unknown fields of elements that it moves", async () => {
  const stored = { ...ORDER, lines: [{ ...TEA, tax: 7 }, { ...JAM, tax: 19 }] };
  const [tea, jam] = stored.lines, untaxed = { ...jam, tax: undefined };
  const run = (lines: unknown[]) => migrate(Order, setting({ lines }, stored));
  assertEquals(await run([untaxed]), { ...ORDER, lines: [JAM] });
  assertEquals(await run([untaxed, tea]), { ...ORDER, lines: [JAM, tea] });
  assertEquals(await run([tea, untaxed]), { ...ORDER, lines: [tea, JAM] });
  await isRefused("lines.0.tax", run([jam, TEA]));
  await isRefused("lines.1.tax", run([{ ...tea, tax: undefined }, JAM]));
});

Deno.test("undefined fields: a repair needs undefined for an unknown field, also if the schema is strict", async () => {
  for (const object of [z.object, z.strictObject]) {
    const User = object({ name: z.string(), age: z.int().optional() });
    const stored = { name: "Ann", age: "7", hash: "x" };
    const run = (value: object) =>
      migrate(User, { stored, change: () => value });
    await isRefused("hash", run({ name: "Ann", age: undefined }));
    await isRefused("age", run({ name: "Ann", hash: undefined }));
    assertEquals(await run({ name: "Ann", age: undefined, hash: undefined }), {
      name: "Ann",
    });
  }
});

Deno.test("undefined fields: the search ends at a cycle, and finds a shared object in each place", () => {
  const shared = { a: undefined }, list: unknown[] = [shared, shared];
  list.push(list, undefined);
  assertEquals(undefinedParts({ list }), [
    ["list", 0, "a"],
    ["list", 1, "a"],
    ["list", 3],
  ]);
});
