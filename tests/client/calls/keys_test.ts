import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { Buffer } from "node:buffer";
import { json, toRange } from "../../../client/calls/keys.ts";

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
