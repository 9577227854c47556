import { assertEquals, assertNotEquals } from "@std/assert";
import * as fc from "fast-check";
import { decodeStrictly } from "../../../base/encoding/utf8.ts";
import { isContainer, parseExactly } from "../../../proto/formats/json_text.ts";
import {
  FieldReader,
  FieldWriter,
  ROW_KINDS,
} from "../../../store/field_columns.ts";
import "../../harness/seed.ts";

const NAMES = ["a", "é", "$v", "__proto__", 'q"'];
const encoder = new TextEncoder();

/** Picks as a scan does: into columns, and out of them. */
function pick(bytes: Uint8Array) {
  const writer = new FieldWriter();
  writer.begin(NAMES, 1);
  writer.pick(0, bytes);
  const fields = writer.finish();
  const isPicked = fields.kinds[0] === ROW_KINDS.picked;
  return isPicked ? new FieldReader(fields).fieldsAt(0) : null;
}

/** The same fields, by the parser that indexes and collections use. */
function parse(bytes: Uint8Array): unknown[] | null {
  try {
    const json = parseExactly(decodeStrictly(bytes));
    if (!isContainer(json) || Array.isArray(json)) return null;
    return NAMES.map((name) =>
      Object.hasOwn(json, name) ? json[name] : undefined
    );
  } catch {
    return null;
  }
}

const space = fc.constantFrom("", "", " ", "\n\t\r");
const name = fc.constantFrom(
  ...NAMES.map((name) => JSON.stringify(name)),
  ...['"\\u0061"', '"aa"', '""'],
);
const scalar = fc.oneof(
  fc.json({ maxDepth: 0, stringUnit: "binary" }),
  fc.json({ maxDepth: 0 }),
  fc.constantFrom("0", "-0", "7", "1E+2", "1e400", '"\\ud800\\/"', '"\\\\"'),
  fc.bigInt({ min: -(10n ** 18n), max: 10n ** 18n }).map(String),
);
const { object } = fc.letrec<Record<"object" | "value", string>>((tie) => ({
  value: fc.tuple(
    space,
    fc.oneof(
      { maxDepth: 3 },
      scalar,
      tie("object"),
      fc.array(tie("value"), { maxLength: 3, size: "max" }).map((all) =>
        `[${all}]`
      ),
    ),
    space,
  ).map((parts) => parts.join("")),
  object: fc.array(fc.tuple(space, name, space, tie("value")), {
    maxLength: 5,
    size: "max",
  })
    .map((fields) => `{${fields.map(([a, b, c, d]) => `${a}${b}${c}:${d}`)}}`),
}));

Deno.test("field picker: finds what the parser finds", async () => {
  await fc.assert(
    fc.property(space, object, space, (before, text, after) => {
      const bytes = encoder.encode(before + text + after);
      assertNotEquals(pick(bytes), null);
      assertEquals(pick(bytes), parse(bytes));
    }),
    { numRuns: 1500 },
  );
});

Deno.test("field picker: accepts a damaged text only if the parser does", async () => {
  const byte = fc.oneof(
    fc.constantFrom(...encoder.encode('{}[]",:\\0-.eu \n')),
    fc.nat(255),
  );
  const edit = fc.tuple(fc.nat(), fc.nat(2), fc.array(byte, { maxLength: 1 }));
  await fc.assert(
    fc.property(object, edit, (text, [place, removed, added]) => {
      const whole = [...encoder.encode(text)];
      whole.splice(place % (whole.length + 1), removed, ...added);
      assertEquals(pick(Uint8Array.from(whole)), parse(Uint8Array.from(whole)));
    }),
    { numRuns: 4000 },
  );
});

Deno.test("field picker: gives up on deep values", () => {
  const deep = `{"b":${"[".repeat(100_000)}${"]".repeat(100_000)}}`;
  assertEquals(pick(encoder.encode(deep)), null);
});
