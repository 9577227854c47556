/** The parts of the console that need no browser. */

import { serialize } from "node:v8";
import { assert, assertEquals, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import "../harness/seed.ts";
import { toLatin1 } from "../../base/encoding/latin1.ts";
import {
  diffLines,
  editable,
  indentedJson,
  withIndentedJson,
} from "../../console/editor.ts";
import { v8Text } from "../../console/v8_text.ts";
import { latin1, runs } from "../store/arbitrary.ts";

const utf8 = (text: string) => toLatin1(new TextEncoder().encode(text));

Deno.test("console: an edit keeps the bytes that the user hasn't touched", async () => {
  const text = fc.array(
    fc.constantFrom("a", "ü", "\n", "\r\n", "\r", "\t", "\0", "\ufeff", " "),
  )
    .map((parts) => utf8(parts.join("")));
  await fc.assert(
    fc.property(fc.oneof(text, latin1(40)), (value) => {
      const { form, text, decode } = editable(value);
      // What a text field does with its text: https://html.spec.whatwg.org/#concept-fe-api-value
      const typed = `${text.replace(/\r\n?/g, "\n")}${
        form === "hex" ? " 21" : "!"
      }`;
      assertEquals(decode(typed), `${value}!`);
    }),
    runs(2000),
  );
  assertEquals(editable("a\r\nb").form, "text");
  assertThrows(() => editable("\0").decode("0 0"), SyntaxError);
});

Deno.test("console: JSON of one line is edited with indentation, and stored without it", () => {
  const odd = String
    .raw`{"2":12345678901234567890,"1":1.0,"1":[-0,1e400,{}],"ü":"\u0041 \" ,\n"`;
  for (const end of ["", "\n", "\r\n"]) {
    const { text, decode } = withIndentedJson(editable(utf8(`${odd}}${end}`)));
    assertEquals(text, indentedJson(`${odd}}`));
    assertEquals(
      decode(text.replace(/}$/, ', "new": [ ]\n}')),
      utf8(`${odd},"new":[]}${end}`),
    );
    assertEquals(decode("{ no JSON"), "{ no JSON");
  }
  const spaced = withIndentedJson(editable('{"a": 1, "b": 2}'));
  assertEquals(spaced.decode(spaced.text), '{"a": 1, "b": 2}');
  for (const value of ['{\n\t"a": 1\n}', "[no JSON]", "25", "\x12"]) {
    const plain = editable(value);
    assert(withIndentedJson(plain) === plain);
  }
});

Deno.test("console: a diff has both texts, and keeps common lines between changes", async () => {
  const text = fc.array(fc.constantFrom("a", "b", "c", ""), { minLength: 1 })
    .map((lines) => lines.join("\n"));
  const side = (lines: ReturnType<typeof diffLines>, other: string) =>
    lines.filter(([mark]) => mark !== other).map(([, text]) => text).join("\n");
  const check = (a: string, b: string) => {
    const lines = diffLines(a, b);
    assertEquals([side(lines, "+"), side(lines, "-")], [a, b]);
  };
  await fc.assert(fc.property(text, text, check), runs(1000));
  check("a\nb\n".repeat(900), "b\nc\n".repeat(900) + "d");
  const long = "same\n".repeat(2000);
  assertEquals(diffLines(`1\n${long}2`, `3\n${long}4`).length, 2004);
  assertEquals(
    diffLines("1\nsame\n2", "3\nsame\n4").map(([mark]) => mark).join(""),
    "-+ -+",
  );
});

Deno.test("console: JSON is indented like JSON.stringify, with the digits of its numbers", async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.jsonValue({ maxDepth: 5, depthSize: "large" })),
      (value) => {
        assertEquals(
          indentedJson(JSON.stringify(value, null, 1)),
          JSON.stringify(value, null, 2),
        );
      },
    ),
    runs(300),
  );
  assertEquals(
    indentedJson("[1.0,12345678901234567890]"),
    "[\n  1.0,\n  12345678901234567890\n]",
  );
  assertEquals(indentedJson("{oops"), null);
});

/**
 * `version` 15 of V8's format, as `Deno.openKv` writes it: unlike Node's format, it has no host
 * objects.
 */
async function serialized(value: unknown): Promise<Uint8Array> {
  const { Serializer } = await import("node:v8");
  const serializer = new Serializer();
  serializer.writeHeader();
  serializer.writeValue(value);
  return serializer.releaseBuffer();
}

Deno.test("console: values of V8 look as in Deno", async () => {
  const values = [
    ...[undefined, null, true, -0, 1.5, -7, 2 ** 31, NaN, 0n, -(2n ** 70n)],
    ...["", "ü", "日本", new Date(0), /a+/gi, [], {}, [1, [2, "x"]]],
    { a: 1, "b c": { d: null }, e: "日" },
    new Map([[1, new Set(["a"])]]),
    new Uint8Array([1, 2, 3]).subarray(1),
    new BigInt64Array([-1n]),
  ];
  for (const value of values) {
    const wanted = typeof value === "string"
      ? JSON.stringify(value)
      : Deno.inspect(value);
    assertEquals(v8Text(await serialized(value)), wanted);
  }
  const error = new RangeError("too far", { cause: 1 });
  assertEquals(
    v8Text(await serialized(error)),
    "[RangeError: too far, cause: 1]",
  );
  const circle: unknown[] = [];
  circle.push(circle);
  assertEquals(v8Text(await serialized(circle)), "[ [Circular] ]");
  assertEquals(v8Text(await serialized("\ud800")), '"\\ud800"');
  const resizable = new ArrayBuffer(2, { maxByteLength: 8 });
  assertEquals(
    v8Text(
      await serialized([new Uint8Array(resizable), new DataView(resizable, 1)]),
    ),
    "[ Uint8Array(2) [ 0, 0 ], DataView(1) [ 0 ] ]",
  );
});

const VIEW_TYPES = [
  ...[
    Int8Array,
    Uint8Array,
    Uint8ClampedArray,
    Int16Array,
    Uint16Array,
    Int32Array,
  ],
  ...[
    Uint32Array,
    Float16Array,
    Float32Array,
    Float64Array,
    BigInt64Array,
    BigUint64Array,
  ],
];

/** Makes a value, which may contain values that were made before, and views of one buffer. */
type Maker = (earlier: readonly unknown[], buffer: ArrayBuffer) => unknown;

function makers(): fc.Arbitrary<Maker> {
  const scalar = fc.oneof(
    fc.constantFrom(undefined, null, /a+/gi),
    fc.boolean(),
    fc.integer(),
    fc.double(),
    fc.bigInt(),
    fc.date(),
    fc.stringMatching(/^[a-zü日]{0,4}$/),
    fc.oneof(fc.boolean(), fc.integer(), fc.bigInt()).map(Object),
  );
  const containers: ((items: unknown[]) => unknown)[] = [
    (items) => items,
    (items) => new Set(items),
    (items) => new Map(items.map((item, at) => [item, items.at(-at)])),
    (items) => Object.fromEntries(items.map((item, at) => [`f${at}`, item])),
  ];
  return fc.oneof(
    scalar.map((value): Maker => () => value),
    fc.tuple(fc.constantFrom(...VIEW_TYPES), fc.nat(2), fc.nat(2)).map(
      ([View, start, length]): Maker => (_, buffer) =>
        new View(buffer, 8 * start, length),
    ),
    fc.tuple(
      fc.constantFrom(...containers),
      fc.array(fc.nat(), { maxLength: 3 }),
    ).map(
      ([contain, picks]): Maker => (earlier) =>
        contain(picks.map((pick) => earlier[pick % earlier.length])),
    ),
  );
}

Deno.test("console: random values of V8 with shared parts look as Deno reads them", async () => {
  const inOneLine = (text: string) => text.replace(/\s+/g, " ");
  const whole = {
    depth: Infinity,
    iterableLimit: Infinity,
    compact: false,
    trailingComma: false,
  };
  await fc.assert(
    fc.asyncProperty(
      fc.array(makers(), { maxLength: 8 }),
      fc.uint8Array({ minLength: 32, maxLength: 32 }),
      async (all, bytes) => {
        const { buffer } = Uint8Array.from(bytes);
        const values: unknown[] = [];
        for (const make of all) values.push(make(values, buffer));
        assertEquals(
          inOneLine(v8Text(await serialized(values))!),
          inOneLine(Deno.inspect(structuredClone(values), whole)),
        );
      },
    ),
    runs(1000),
  );
});

Deno.test("console: the repetitions in a value of V8 have a limit", async () => {
  let value: unknown = "leaf";
  for (let depth = 0; depth < 40; depth++) value = [value, value];
  const text = v8Text(await serialized(value))!;
  assert(text.includes("not shown again") && text.length < 10_000_000);
});

Deno.test("console: a damaged value of V8 is shown or refused, but never throws", async () => {
  await fc.assert(
    fc.property(
      fc.jsonValue({ depthSize: "large" }),
      fc.nat(),
      fc.nat(255),
      (value, at, byte) => {
        const data = Uint8Array.from(serialize(value));
        assert(v8Text(data) !== null);
        assertEquals(v8Text(data.subarray(0, at % data.length)), null);
        data[at % data.length] = byte;
        v8Text(data);
      },
    ),
    runs(2000),
  );
});
