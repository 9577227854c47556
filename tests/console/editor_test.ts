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
  assertEquals(v8Text(await serialized(circle)), "[ [an object from above] ]");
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
