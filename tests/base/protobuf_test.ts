import { Buffer } from "node:buffer";
import { assertEquals, assertStringIncludes, assertThrows } from "@std/assert";
import fc from "fast-check";
import "../harness/seed.ts";
import protobuf from "protobufjs";
import { AssertionError, DkvError } from "../../base/errors.ts";
import { Reader, Writer } from "../../base/protobuf.ts";

const { root } = protobuf.parse(`
  syntax = "proto3";
  message Sample {
    int64 number = 1;
    uint64 unsigned = 2;
    bool flag = 3;
    sfixed64 fixed = 4;
    bytes data = 5;
    string text = 6;
    Sample nested = 7;
    repeated sint64 signs = 8;
    repeated uint64 units = 9;
    int64 big = 10;
    bytes latin = 2000;
  }
`);
const Sample = root.resolveAll().lookupType("Sample");

interface Values {
  number: number;
  unsigned: number;
  flag: boolean;
  fixed: bigint;
  data: Uint8Array;
  text: string;
  signs: number[];
  units: number[];
  big: bigint;
  latin: Uint8Array;
}

const writer = new Writer();

function latin1(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => String.fromCharCode(byte)).join("");
}

/** Writes a `Sample` with another one in it, as deep as there are guesses of its size. */
function write(values: Values, guesses: readonly number[]): void {
  writer.int64(1, values.number);
  writer.nonzero(2, values.unsigned);
  writer.bool(3, values.flag);
  writer.sfixed64(4, values.fixed);
  writer.bytes(5, values.data);
  if (values.text !== "") writer.string(6, values.text);
  const [guess, ...others] = guesses;
  if (guess !== undefined) {
    const nested = writer.open(7, guess);
    write(values, others);
    writer.close(nested);
  }
  if (values.signs.length > 0) {
    const signs = writer.open(8);
    for (const value of values.signs) writer.packedSint64(value);
    writer.close(signs);
  }
  if (values.units.length > 0) {
    const units = writer.open(9);
    for (const value of values.units) writer.packedInt64(value);
    writer.close(units);
  }
  writer.bigint(10, values.big);
  writer.latin1(2000, latin1(values.latin));
}

/** The same message as protobufjs takes it. */
function plain(values: Values, depth: number): object {
  const { unsigned, flag, text, signs, units } = values;
  return {
    number: values.number,
    ...(unsigned === 0 ? {} : { unsigned }),
    ...(flag ? { flag } : {}),
    fixed: `${values.fixed}`,
    data: Buffer.from(values.data),
    ...(text === "" ? {} : { text }),
    ...(depth === 0 ? {} : { nested: plain(values, depth - 1) }),
    signs,
    units,
    big: `${values.big}`,
    latin: Buffer.from(values.latin),
  };
}

const ints = fc.maxSafeInteger();
const uints = fc.maxSafeNat();
const int64s = fc.bigInt({ min: -(2n ** 63n), max: 2n ** 63n - 1n });
const values = fc.record<Values>({
  number: ints,
  unsigned: uints,
  flag: fc.boolean(),
  fixed: int64s,
  data: fc.uint8Array({ maxLength: 300 }),
  text: fc.string({ unit: "grapheme", maxLength: 150 }),
  signs: fc.array(fc.integer({ min: -(2 ** 52) + 1, max: 2 ** 52 - 1 })),
  units: fc.array(uints),
  big: int64s,
  latin: fc.uint8Array({ maxLength: 100 }),
}, { noNullPrototype: true });

Deno.test("Writer writes the bytes that protobufjs writes", () => {
  const guesses = fc.array(fc.nat(40_000), { maxLength: 3 });
  fc.assert(fc.property(values, guesses, (values, guesses) => {
    writer.reset();
    write(values, guesses);
    const expected = Sample.encode(
      Sample.fromObject(plain(values, guesses.length)),
    ).finish();
    assertEquals(Buffer.from(writer.finish()), Buffer.from(expected));
  }));
});

Deno.test("Reader reads what protobufjs writes", () => {
  fc.assert(fc.property(values, (values) => {
    const bytes = Sample.encode(Sample.fromObject(plain(values, 1))).finish();
    const reader = new Reader(bytes);
    const read = (reader: Reader): Values => {
      const found = { ...values, unsigned: 0, flag: false, text: "" };
      found.signs = [];
      found.units = [];
      for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
        if (tag === 1 << 3) found.number = reader.int64();
        else if (tag === 2 << 3) found.unsigned = reader.uint64();
        else if (tag === 3 << 3) found.flag = reader.bool();
        else if (tag === (4 << 3 | 1)) found.fixed = reader.sfixed64();
        else if (tag === (5 << 3 | 2)) found.data = reader.copy();
        else if (tag === (6 << 3 | 2)) found.text = reader.string();
        else if (tag === (7 << 3 | 2)) {
          assertEquals(reader.message(read), values);
        } else if (tag === (8 << 3 | 2)) {
          const outer = reader.enter();
          while (reader.more) found.signs.push(reader.packedSint64());
          reader.leave(outer);
        } else if (tag === (9 << 3 | 2)) {
          const outer = reader.enter();
          while (reader.more) found.units.push(reader.uint64());
          reader.leave(outer);
        } else if (tag === 10 << 3) found.big = reader.bigint();
        else if (tag === (2000 << 3 | 2)) {
          assertEquals(reader.latin1(), latin1(values.latin));
        } else throw reader.unexpected(tag);
      }
      return found;
    };
    assertEquals(read(reader), values);
  }));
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
    assertEquals([view.constructor, copy.constructor], [
      Uint8Array,
      Uint8Array,
    ]);
    assertEquals([view[0], copy[0], copy.length], [0, 7, length]);
  }
});

Deno.test("Reader: errors have the code and the name of the message", () => {
  const error = assertThrows(
    () => new Reader(Uint8Array.of(0), "Response", "INTERNAL").tag(),
    DkvError,
  );
  assertEquals([error.code, error.message], [
    "INTERNAL",
    "Response is malformed: tag 0 before byte 1",
  ]);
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
    [
      [8, 1],
      (reader) => reader.skip(8, 1),
      "unexpected field 1 of wire type 0",
    ],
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
      () => readFirst(Uint8Array.of(10, 1, 0x81, 1, 1), (r) => r.message(read)),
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
