import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import {
  decodeStoredValue,
  fromDenoKvNumber,
  readV8Number,
  toDenoKvNumber,
  toVersionstamp,
} from "../../../proto/formats/denokv_value.ts";
import { runs } from "../../store/arbitrary.ts";
import { hex } from "../../harness/bytes.ts";

Deno.test("denokv value: other stored bytes are decoded as bytes", () => {
  for (
    const text of [
      "",
      "00",
      "04ff",
      "7b7d",
      "8001",
      "020102",
    ]
  ) {
    const data = hex(text);
    assertEquals(
      decodeStoredValue(data),
      { encoding: "bytes", data },
      text,
    );
  }
});

Deno.test("denokv value: reads numbers serialized by V8", () => {
  const cases: [string, number | bigint][] = [
    ["ff104902", 1],
    ["ff0f4901", -1],
    ["ff0f49ffffffff0f", -(2 ** 31)],
    ["ff0f55ffffffff0f", 2 ** 32 - 1],
    ["ff0f4e000000000000f83f", 1.5],
    ["ff0f5a00", 0n],
    ["ff105a100500000000000000", 5n],
    ["ff0f5a110100000000000000", -1n],
    ["ff0f5a2000000000000000004000000000000000", 2n ** 70n],
  ];
  for (const [text, expected] of cases) {
    assertEquals(readV8Number(hex(text))?.value, expected, text);
  }
});

Deno.test("denokv value: rejects everything that is not a serialized number", () => {
  const cases = [
    "",
    "ff",
    "ff0f",
    "ff0f49",
    "ff0f4902ff",
    "ff0f4980808080808001",
    "ff0f4e00",
    "ff0f5a10ff",
    "ff0f220161",
    "0f4902",
    "ff0f54",
  ];
  for (const text of cases) assertEquals(readV8Number(hex(text)), null, text);
  assertEquals(
    toDenoKvNumber({ encoding: "bytes", data: hex("ff104902") }),
    null,
  );
});

Deno.test("denokv value: encoding and decoding a number returns the same number", async () => {
  const number = fc.oneof(
    fc.record({
      type: fc.constant("number" as const),
      value: fc.double(),
    }),
    fc.record({ type: fc.constant("bigint" as const), value: fc.bigInt() }),
    fc.record({
      type: fc.constant("u64" as const),
      value: fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }),
    }),
  );
  await fc.assert(
    fc.property(number, (one) => {
      assertEquals(toDenoKvNumber(fromDenoKvNumber(one)), { ...one });
    }),
    runs(500),
  );
});

Deno.test("denokv value: versionstamps sort like revisions", () => {
  assertEquals(toVersionstamp(1), "\0\0\0\0\0\0\0\x01\0\0");
  assertEquals(toVersionstamp(0x1234), "\0\0\0\0\0\0\x12\x34\0\0");
  const revisions = [1, 255, 256, 65_535, 2 ** 32, Number.MAX_SAFE_INTEGER];
  const stamps = revisions.map((revision) => toVersionstamp(revision));
  assertEquals([...stamps].sort(), stamps);
});

Deno.test("denokv value: every NaN is encoded with the same bits", () => {
  for (const bits of [0xfff8000000000000n, 0x7ff8000000000001n]) {
    const [value = 0] = new Float64Array(BigUint64Array.of(bits).buffer);
    const { data } = fromDenoKvNumber({ type: "number", value });
    assertEquals(
      [...data],
      [0xff, 15, 0x4e, 0, 0, 0, 0, 0, 0, 0xf8, 0x7f],
    );
  }
});
