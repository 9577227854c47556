import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { Buffer } from "node:buffer";
import { json, toBytes, toRange } from "../../client/keys.ts";

Deno.test("keys: json refuses values that JSON can't represent", () => {
  assertEquals(json({ a: [1, null, "é"] }), '{"a":[1,null,"é"]}');
  assertEquals(json(null), "null");
  const circular: { self?: unknown } = {};
  circular.self = circular;
  for (const value of [undefined, () => {}, Symbol("s"), 1n, circular]) {
    const error = assertThrows(() => json(value), DkvError, "JSON can't");
    assertEquals(error.code, "MALFORMED");
  }
});

Deno.test("keys: the range of a prefix, which may be a Buffer", () => {
  for (
    const [prefix, expected] of [
      [[97], [98]],
      [[97, 255, 255], [98]],
      [[97, 254], [97, 255]],
      [[255, 255], []],
      [[], []],
    ]
  ) {
    const { start, end } = toRange({ prefix: Buffer.from(prefix!) });
    assertEquals([[...start], [...end]], [prefix, expected]);
  }
});

Deno.test("keys: text of any length becomes UTF-8", () => {
  for (let length = 0; length < 70; length++) {
    for (const last of ["", "\x7f", "\x80", "ä", "😀", "\ud800"]) {
      const text = "k".repeat(length) + last;
      assertEquals(toBytes(text), new TextEncoder().encode(text));
    }
  }
});
