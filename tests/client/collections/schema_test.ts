/** The rules for values, with Zod. `schema_interop_test.ts` has other libraries. */

import { assert, assertEquals, assertRejects, assertThrows } from "@std/assert";
import { Buffer } from "node:buffer";
import { z } from "zod";
import { toBytes } from "../../../client/calls/keys.ts";
import { updated } from "../../../client/collections/rewrite.ts";
import { InvalidValueError } from "../../../client/collections/invalid_value.ts";
import { parseJson } from "../../../client/collections/schema_reads.ts";
import { toStored } from "../../../client/collections/schema_writes.ts";
import type { StandardSchema } from "../../../client/collections/standard_schema.ts";
import { RULES } from "./schema_rules.ts";
import { asynchronous, late, schemasOf } from "./zod_schemas.ts";

for (const [rule, check] of Object.entries(RULES)) {
  Deno.test(`values: ${rule}`, async () => {
    await check(schemasOf(z.object));
    await check(schemasOf(z.looseObject));
    await check(asynchronous(schemasOf(z.object)));
  });
}

const key = "ann";
const read = (text: string, schema: StandardSchema) =>
  parseJson({ key, value: toBytes(text) }, { schema });
/** The JSON that an update stores if its function returns `value`. */
const replaced = async (
  text: string,
  { schema, value }: { schema?: StandardSchema; value: unknown },
) =>
  (await updated(
    { key, value: toBytes(text) },
    { format: { schema }, change: () => value },
  )).text;

Deno.test("values: a transform that works in place, or asynchronously, is noticed", async () => {
  const inPlace = z.custom<{ price: number }>()
    .transform((item) => Object.assign(item, { price: 100 * item.price }));
  for (const schema of [inPlace, inPlace.refine(() => Promise.resolve(true))]) {
    await assertRejects(
      async () => await read('{"price":2}', schema),
      InvalidValueError,
      "price",
    );
    await assertRejects(
      async () => await toStored({ key, value: { price: 2 } }, { schema }),
      InvalidValueError,
      "changes its own output: price",
    );
  }
});

Deno.test("values: reads and updates refuse a stored value that the schema would change", async () => {
  const State = z.enum(["draft", "published"]);
  for (
    const [stored, field] of [
      [false, z.preprocess((old) => old || "draft", State)],
      [
        "hidden",
        z.preprocess((old) => old === "hidden" ? "draft" : old, State),
      ],
      ["hidden", State.or(z.literal("hidden").transform(() => "draft"))],
      ["hidden", State.catch("draft")],
      ["hidden", State.optional().catch(undefined)],
      [["a", 1], z.array(z.string()).catch([])],
      [[{ name: " a" }], z.array(z.object({ name: z.string().trim() }))],
      [{ A: 1 }, z.record(z.string().toLowerCase(), z.number())],
      [
        { euros: 2 },
        z.object({ cents: z.number() }).or(
          z.object({ euros: z.number() }).transform(({ euros }) => ({
            cents: 100 * euros,
          })),
        ),
      ],
      [{ $date: 5 }, z.date().transform(() => new Date(0))],
    ] as const
  ) {
    const schema = z.object({ field, n: z.number() });
    const entry = {
      key,
      value: toBytes(JSON.stringify({ field: stored, n: 1 })),
    };
    const format = { schema, upgrades: [] };
    for (
      const call of [
        async () => await parseJson(entry, format),
        () => updated(entry, { format, change: (old) => ({ ...old, n: 2 }) }),
      ]
    ) {
      const error = await assertRejects(call, InvalidValueError, "an upgrade");
      assertEquals(error.issues[0]?.path?.[0], "field");
    }
    // A queue has no upgrades.
    assertThrows(
      () => parseJson(entry, { schema }),
      InvalidValueError,
      "use a schema",
    );
  }
});

Deno.test("values: a transform that fails on its own output refuses the write", async () => {
  const schema = z.any().transform((value) => ({ name: value.trim() }));
  await assertRejects(
    async () => await toStored({ key, value: "Ann" }, { schema }),
    InvalidValueError,
    "refuses its own output",
  );
});

Deno.test("values: a read adds defaults in an array, unless the schema reorders it", () => {
  const lines = z.array(
    z.object({ id: z.number(), count: z.number().default(1) }),
  );
  const text = '[{"id":2},{"id":1,"count":5}]';
  assertEquals(read(text, lines), [{ id: 2, count: 1 }, { id: 1, count: 5 }]);
  const sorted = lines.transform((all) => all.sort((a, b) => a.id - b.id));
  assertThrows(() => read(text, sorted), InvalidValueError, "0.id");
});

Deno.test("values: an update keeps no fields of another member of a union, or of a removed object", async () => {
  const schema = z.discriminatedUnion("type", [
    z.object({
      type: z.literal("card"),
      last4: z.string(),
      owner: z.object({}),
    }),
    z.object({ type: z.literal("cash") }),
  ]);
  const text =
    '{"type":"card","last4":"1","owner":{"new":1},"__proto__":{"new":2}}';
  assertEquals(
    await replaced(text, {
      schema,
      value: { type: "cash", last4: undefined, owner: undefined },
    }),
    '{"type":"cash","__proto__":{"new":2}}',
  );
});

Deno.test("values: an update may set a field that the schema moves, renames or clears", async () => {
  const note = z.string().optional();
  const sorted = z.array(z.object({ id: z.number(), note }))
    .transform((all) => all.sort((a, b) => a.id - b.id));
  const renaming = z.object({ note, text: note })
    .transform(({ note, text }) => ({ note: text ?? note }));
  const clearing = z.object({
    note: note.transform((text) => text || undefined),
  });
  const omitting = z.object({ note }).transform(({ note }) =>
    note ? { note } : {}
  );
  for (
    const [schema, before, value, after] of [
      [
        sorted,
        "[]",
        [{ id: 2, note: "a" }, { id: 1 }],
        '[{"id":1},{"id":2,"note":"a"}]',
      ],
      [renaming, "{}", { text: "a" }, '{"note":"a"}'],
      [renaming, '{"note":"a"}', { note: "a", text: "a" }, '{"note":"a"}'],
      [omitting, "{}", { note: "" }, "{}"],
      [clearing, "{}", { note: "" }, "{}"],
      [omitting, '{"note":"a"}', { note: "" }, "{}"],
      [omitting, "{}", { other: undefined }, "{}"],
    ] as const
  ) assertEquals(await replaced(before, { schema, value }), after);
  await assertRejects(
    () =>
      replaced("[]", {
        schema: sorted,
        value: [{ id: 2, not: "a" }, { id: 1 }],
      }),
    InvalidValueError,
    "0.not",
  );
});

Deno.test("values: dropUnknownFields drops stored fields, also of moved elements, but no new field", async () => {
  const replace = (value: unknown) =>
    updated(
      { key, value: toBytes('[{"id":1},{"id":2,"x":1}]') },
      {
        format: { schema: z.array(z.object({ id: z.number() })) },
        change: () => value,
        dropUnknownFields: true,
      },
    );
  assertEquals((await replace([{ id: 2, x: 1 }])).output, [{ id: 2 }]);
  await assertRejects(
    () => replace([{ id: 2, y: 1 }]),
    InvalidValueError,
    "add the field to the schema, or leave it out",
  );
});

Deno.test("values: an update writes anew what has changed or moved, and nothing else", async () => {
  for (
    const [before, value, after] of [
      [
        '{"a":1000000000000000021}',
        { b: 1e18, a: 1000000000000000021n },
        '{"a":1000000000000000021,"b":1e+18}',
      ],
      ["[1.0, 2.0, 3.0]", [1, 3], "[1.0, 3]"],
      ["[-0.0,0.0]", [-0, -0], "[-0.0,-0]"],
      [
        '{"a":1,"b":1,"a":2,"b":2,"c":1,"c":2}',
        { a: 1, b: undefined, c: 2 },
        '{"a":1,"c":1,"c":2}',
      ],
      [
        "{ }",
        { ["__proto__"]: 1, constructor: 2 },
        '{"__proto__":1,"constructor":2}',
      ],
      ['[{"$date":"soon"}]', [0, { $date: "soon" }], '[0,{"$date":"soon"}]'],
    ] as const
  ) assertEquals(await replaced(before, { value }), after);
  await assertRejects(
    () => replaced('{"a":{"$date":5,"b":1}}', { value: { a: { $date: 5 } } }),
    InvalidValueError,
    "a: ",
  );
});

Deno.test("values: an untouched field may have any depth", async () => {
  const deep = `${"[".repeat(20_000)}{"$date":5},12345678901234567890${
    "]".repeat(20_000)
  }`;
  for (
    const schema of [undefined, z.object({ n: z.number() }), z.looseObject({})]
  ) {
    const { text } = await updated<object>({
      key,
      value: toBytes(`{"n":1,"deep":${deep}}`),
    }, {
      format: { schema },
      change: (old) => ({ ...old, n: 2 }),
    });
    assertEquals(text, `{"n":2,"deep":${deep}}`);
  }
});

Deno.test("values: an unknown field never passes to another element", async () => {
  const lines = z.array(z.object({ id: z.number() }));
  const sorted = lines.transform((all) => all.sort((a, b) => a.id - b.id));
  const text = '[{"id":1,"x":1},{"id":1,"x":2}]';
  assertEquals(
    await replaced(text, {
      schema: lines,
      value: [{ id: 1, x: 2 }, { id: 1, x: 1 }],
    }),
    '[{"id":1,"x":2},{"id":1,"x":1}]',
  );
  await assertRejects(
    () =>
      replaced(text, {
        schema: sorted,
        value: [{ id: 2, x: 1 }, { id: 1, x: 2 }],
      }),
    InvalidValueError,
    "0.x",
  );
});

Deno.test("values: an element that is built anew in another place doesn't lose its unknown fields", async () => {
  const schema = z.array(z.object({ id: z.number() }));
  const text = '[{"id":1},{"id":2,"x":1}]';
  for (const value of [[{ id: 2 }], [{ id: 2 }, { id: 1 }]]) {
    const update = () => replaced(text, { schema, value });
    await assertRejects(update, InvalidValueError, "1.x");
  }
  const twins = '[{"id":1},{"id":1,"x":1}]';
  const value = [{ id: 1 }];
  assertEquals(await replaced(twins, { schema, value }), '[{"id":1}]');
});

Deno.test("values: an element takes its unknown fields to another array, also a nested array", async () => {
  const cards = z.array(z.object({ id: z.number() }));
  const schema = z.object({
    columns: z.array(z.object({ cards })),
    done: cards,
  });
  const [a, b, c] = [1, 2, 3].map((id) => ({ id, x: [id] }));
  const before = {
    columns: [{ cards: [a, b], y: 1 }, { cards: [c], y: 2 }],
    done: [],
  };
  const value = {
    columns: [{ cards: [b, c], y: 2 }, { cards: [], y: 1 }],
    done: [a],
  };
  assertEquals(
    JSON.parse(await replaced(JSON.stringify(before), { schema, value })),
    value,
  );
});

const write = async (schema: StandardSchema, value: unknown) =>
  (await toStored({ key, value }, { schema })).text;

Deno.test("values: a write takes maps, sets, buffers and instances of classes at the call", async () => {
  class Shift {
    days = [1];
  }
  class Price {
    readonly #cents = 5;
    get cents() {
      return this.#cents;
    }
  }
  const isBuffer = (value: unknown) => value instanceof Buffer;
  const list = z.array(z.number());
  const map = new Map([[1, [1]]]),
    set = new Set([1]),
    shift = new Shift(),
    buffer = Buffer.of(1);
  const writes = Promise.all([
    write(
      late(list.or(z.map(z.number(), list).transform((map) => map.get(1)))),
      map,
    ),
    write(late(list.or(z.set(z.number()).transform((set) => [...set]))), set),
    write(
      late(
        list.or(z.custom<Buffer>(isBuffer).transform((bytes) => [...bytes])),
      ),
      buffer,
    ),
    write(late(z.object({ days: list })), shift),
    write(late(z.object({ cents: z.number() })), new Price()),
    write(z.object({ cents: z.number() }), new Price()),
  ]);
  map.get(1)!.push(2);
  set.add(2);
  buffer[0] = 2;
  shift.days.push(2);
  assertEquals(await writes, [
    "[1]",
    "[1]",
    "[1]",
    '{"days":[1]}',
    '{"cents":5}',
    '{"cents":5}',
  ]);
});

Deno.test("values: a schema can't change the program's value, and a cycle is refused", async () => {
  const value: Record<string, unknown> = {};
  await write(z.any().transform((own) => Object.assign(own, { n: 1 })), value);
  assertEquals(value, {});
  value["self"] = value;
  await assertRejects(
    () => write(z.any(), value),
    InvalidValueError,
    "contains itself",
  );
});

Deno.test("values: each field that depends on the clock or on chance is refused, also after steady writes", async () => {
  for (
    const make of [
      () => Date.now(),
      () => Date.now() + 60_000,
      () => new Date().toISOString(),
      Math.random,
    ]
  ) {
    const schema = z.object({
      n: z.number().default(1),
      items: z.array(z.object({ stamp: z.unknown().transform(() => make()) })),
    });
    await write(schema, { items: [] });
    for (let round = 0; round < 20; round++) {
      await assertRejects(
        () => write(schema, { items: [{ stamp: 0 }] }),
        InvalidValueError,
        "items.0.stamp",
      );
    }
    const lacking = z.object({ id: z.unknown().default(make) });
    assertThrows(
      () => read("{}", lacking),
      InvalidValueError,
      "id: its default",
    );
  }
});

Deno.test("values: a stamp is refused if the program has read the clock, too, whatever else the value has", async () => {
  for (const other of [undefined, new Uint8Array(2), Object.create(null)]) {
    const schema = z.object({
      other: z.unknown().optional(),
      at: z.date().transform(() => new Date()),
    });
    for (let round = 0; round < 20; round++) {
      await assertRejects(
        () => write(schema, { other, at: new Date() }),
        InvalidValueError,
        "changes its own output: at",
      );
    }
  }
});

Deno.test("values: a stamp that only some records get is refused, also after writes without it", async () => {
  for (
    const [none, stamp] of [
      [0, () => Date.now()],
      [null, () => new Date()],
      [null, () => new Date(Date.now() + 60_000)],
    ] as const
  ) {
    const schema = z.object({ isDone: z.boolean() })
      .transform(({ isDone }) => ({ isDone, at: isDone ? stamp() : none }));
    await write(schema, { isDone: false });
    for (let round = 0; round < 20; round++) {
      await assertRejects(
        () => write(schema, { isDone: true }),
        InvalidValueError,
        "changes its own output: at",
      );
    }
  }
});

Deno.test("values: errors name the clock and the default as causes", async () => {
  const expiring = z.object({ endMs: z.number() })
    .transform(({ endMs }) => ({ endMs, isExpired: endMs < Date.now() }));
  assertThrows(
    () => read('{"endMs":5,"isExpired":false}', expiring),
    InvalidValueError,
    "clock",
  );
  await assertRejects(
    () => write(z.object({ url: z.url().default("") }), {}),
    InvalidValueError,
    "default",
  );
});

Deno.test("values: a message is short, however many issues there are, and takes a path as text", async () => {
  const many = await assertRejects(
    () => write(z.array(z.string()), Array(3000).fill(1)),
    InvalidValueError,
    "2990 more",
  );
  assertEquals(many.issues.length, 3000);
  const path = "items.0.name" as unknown as string[];
  const validate = () => ({ issues: [{ message: "x".repeat(100_000), path }] });
  const long = await assertRejects(
    () => write({ "~standard": { validate } }, 1),
    InvalidValueError,
    " items.0.name: x",
  );
  assert(many.message.length < 1000 && long.message.length < 1000);
});
