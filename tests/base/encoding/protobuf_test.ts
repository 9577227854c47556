import { Buffer } from "node:buffer";
import { assertEquals, assertStringIncludes, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import protobuf from "protobufjs";
import { Reader, Writer } from "../../../base/encoding/protobuf.ts";
import { AssertionError, DkvError } from "../../../base/errors.ts";

const Sample = protobuf.parse(`
  syntax = "proto3";
  message Sample { optional bytes data = 1; Sample nested = 2; repeated sint64 signs = 3; }
`).root.resolveAll().lookupType("Sample");

const writer = new Writer();

// `tests/proto/generated_test.ts` compares the methods that generated codecs use with protobufjs.
Deno.test("Writer: a wrong guess of a size changes no byte, and signed numbers are as in protobufjs", async () => {
  await fc.assert(fc.property(
    fc.uint8Array({ maxLength: 300 }),
    fc.array(fc.integer({ min: -(2 ** 52) + 1, max: 2 ** 52 - 1 }), {
      minLength: 1,
    }),
    fc.nat(40_000),
    (data, signs, guess) => {
      writer.reset();
      const nested = writer.open(2, guess);
      writer.bytes(1, data);
      writer.close(nested);
      const packed = writer.open(3);
      for (const value of signs) writer.packedSint64(value);
      writer.close(packed);
      const expected = Sample.encode({ nested: { data }, signs }).finish();
      assertEquals(Buffer.from(writer.finish()), Buffer.from(expected));
      const reader = new Reader(expected);
      reader.skip(reader.tag());
      reader.tag();
      reader.enter();
      assertEquals(signs.map(() => reader.packedSint64()), signs);
    },
  ));
});

Deno.test("Writer: finished messages do not change, whatever is written later", () => {
  const messages = Array.from({ length: 300 }, (_, i) => {
    writer.reset();
    writer.bytes(1, new Uint8Array(i * i).fill(i));
    return writer.finish();
  });
  for (const [i, message] of messages.entries()) {
    const reader = new Reader(message);
    assertEquals(reader.tag(), 1 << 3 | 2);
    const bytes = reader.bytes();
    assertEquals(bytes.length, i * i);
    assertEquals(bytes.every((byte) => byte === i % 256), true);
  }
});

Deno.test("Writer: reset discards an unfinished message", () => {
  writer.open(1);
  writer.int64(2, 3);
  writer.reset();
  writer.int64(1, 5);
  assertEquals([...writer.finish()], [8, 5]);
});

Deno.test("Writer refuses values that do not fit their type", () => {
  for (const value of [0.5, NaN, Infinity, 2 ** 53, -(2 ** 53)]) {
    assertThrows(() => writer.int64(1, value), AssertionError, "safe integer");
  }
  assertThrows(() => writer.uint64(1, -1), AssertionError, "safe integer");
  assertThrows(() => writer.nonzero(1, NaN), AssertionError, "safe integer");
  assertThrows(() => writer.sfixed64(1, 2n ** 63n), AssertionError, "64 bits");
  assertThrows(() => writer.latin1(1, "ł"), AssertionError, "not latin1");
  writer.reset();
});

Deno.test("Reader: views and copies are never a Buffer, and only copies outlive a change", () => {
  for (const length of [3, 500]) {
    writer.reset();
    writer.bytes(1, new Uint8Array(length).fill(7));
    const message = Buffer.from(writer.finish());
    const view = readFirst(message, (reader) => reader.bytes());
    const copy = readFirst(message, (reader) => reader.copy());
    message.fill(0);
    assertEquals(
      [view.constructor, copy.constructor],
      [Uint8Array, Uint8Array],
    );
    assertEquals([view[0], copy[0], copy.length], [0, 7, length]);
  }
});

Deno.test("Reader: errors have the code and the name of the message", () => {
  const error = assertThrows(
    () => new Reader(Uint8Array.of(0), "Response", "INTERNAL").tag(),
    DkvError,
  );
  assertEquals(
    [error.code, error.message],
    ["INTERNAL", "Response is malformed: tag 0 before byte 1"],
  );
});

Deno.test("Reader says what is malformed", () => {
  const cases: readonly [number[], (reader: Reader) => unknown, string][] = [
    [[10, 100, 65], (reader) => reader.bytes(), "100 bytes expected, 1 left"],
    [[10, 100, 65], (reader) => reader.enter(), "100 bytes expected, 1 left"],
    [[10, 1, 0xff], (reader) => reader.string(), "byte 2 is not UTF-8"],
    [[8, 0x80], (reader) => reader.int64(), "number at byte 1 has no end"],
    [[8, 0x80], (reader) => reader.bigint(), "1 bytes expected, 0 left"],
    [[8, ...MINUS_ONE], (reader) => reader.uint64(), "number -1 is negative"],
    [[8, ...MINUS_ONE, 0], (reader) => reader.enter(), "length -1"],
    [
      [8, ...TOO_LARGE],
      (reader) => reader.int64(),
      "out of range: 9007199254740992",
    ],
    [[9, 1, 2], (reader) => reader.sfixed64(), "8 bytes expected, 2 left"],
    [[11], (reader) => reader.skip(11), "unexpected field 1 of wire type 3"],
    [[8, 1], (reader) => reader.skipUnknown(8, [1]), "field 1 of wire type 0"],
  ];
  for (const [bytes, read, text] of cases) {
    const error = assertThrows(
      () => readFirst(Uint8Array.from(bytes), read),
      DkvError,
    );
    assertEquals(error.code, "MALFORMED");
    assertStringIncludes(error.message, text);
  }
});

Deno.test("Reader never reads outside a nested message", () => {
  // Field 1 is one byte long; the varint, string or skipped field in it would need the next one.
  for (
    const read of [
      (reader: Reader) => reader.int64(),
      (reader: Reader) => reader.bigint(),
      (reader: Reader) => reader.latin1(),
      (reader: Reader) => reader.skip(8),
      (reader: Reader) => reader.skip(9),
      (reader: Reader) => reader.skip(13),
    ]
  ) {
    assertThrows(
      () =>
        readFirst(Uint8Array.of(10, 1, 0x81, 1, 1), (reader) => {
          reader.enter();
          return read(reader);
        }),
      DkvError,
    );
  }
});

const MINUS_ONE = [255, 255, 255, 255, 255, 255, 255, 255, 255, 1];
const TOO_LARGE = [128, 128, 128, 128, 128, 128, 128, 16];

function readFirst<Value>(
  bytes: Uint8Array,
  read: (reader: Reader) => Value,
): Value {
  const reader = new Reader(bytes);
  reader.tag();
  return read(reader);
}

Deno.test("each bit of a 64-bit number is read at its place", () => {
  for (let bit = 0n; bit < 64n; bit++) {
    for (const bits of [1n << bit, (1n << bit) - 1n, ~(1n << bit)]) {
      const value = BigInt.asIntN(64, bits);
      const writer = new Writer();
      writer.bigint(1, value);
      const reader = new Reader(writer.finish());
      reader.tag();
      assertEquals(reader.bigint(), value);
    }
  }
});

Deno.test("a string is read correctly after a similar string of its length", () => {
  for (const text of ["\0\0\0", "abc", "abc", "abd", "xbd", "abc", "\0\0\0"]) {
    const writer = new Writer();
    writer.latin1(1, text);
    const reader = new Reader(writer.finish());
    reader.tag();
    assertEquals(reader.latin1(), text);
  }
});
