/** JSON lines restore every byte, and errors name the line. */

import {
  assertEquals,
  assertMatch,
  assertRejects,
  assertThrows,
} from "@std/assert";
import { CommandError } from "../../cli/exit.ts";
import {
  LINE_BYTES_MAX,
  parseRecord,
  readLines,
} from "../../cli/json_lines.ts";
import { formatRecord } from "../../client/admin/export_format.ts";

import fc from "fast-check";
import "../harness/seed.ts";

/** Characters with a special meaning in JSON, in lines or in UTF-8. */
const CHARACTERS = ["a", "\n", "\0", '"', "\\", "\u2028", "\ufeff", "ü", "😀"];

Deno.test("json_lines: formatting and parsing restore any bytes", () => {
  const bytes = fc.oneof(
    fc.uint8Array({ minLength: 1, maxLength: 40 }),
    fc.array(fc.constantFrom(...CHARACTERS), { minLength: 1 })
      .map((text) => new TextEncoder().encode(text.join(""))),
  );
  fc.assert(fc.property(bytes, bytes, (key, value) => {
    const line = formatRecord({ key, value });
    assertEquals(line.indexOf("\n"), -1);
    assertEquals(parseRecord(line), { key, value });
  }));
  assertEquals(parseRecord("  \r"), null);
});

Deno.test("json_lines: an invalid line is refused with the reason", () => {
  const wrong: [string, RegExp][] = [
    ["{", /not JSON/],
    ["[1]", /not an object/],
    ["null", /not an object/],
    ['{"value":"1"}', /key is missing/],
    ['{"key":"b"}', /value is missing/],
    ['{"key":"","value":"1"}', /key is empty/],
    ['{"key":"b","value":1}', /value is not a string/],
    ['{"key":"b","value":null}', /value is not a string/],
    ['{"key":"b","keyBase64":"Yg==","value":""}', /has both key and keyBase64/],
    ['{"key":"b","valueBase64":"*"}', /valueBase64 is not base64/],
    ['{"key":"b","value":"\\ud800"}', /value contains a lone surrogate/],
    ['{"__proto__":{"key":"a","value":"b"}}', /key is missing/],
    ['{"revision":"7"}', /revision is not an integer/],
    [
      `{"key":"${"k".repeat(9000000)}","value":""}`,
      /key is too large: 9000000/,
    ],
  ];
  for (const [line, message] of wrong) {
    const error = assertThrows(() => parseRecord(line), CommandError);
    assertMatch(error.message, message, line);
  }
  const encoder = new TextEncoder();
  assertEquals(parseRecord('{"key":"a","value":"b","revision":1}'), {
    key: encoder.encode("a"),
    value: encoder.encode("b"),
  });
  assertEquals(parseRecord('{"revision":7}'), { revision: 7 });
});

/** Yields chunks that share one buffer, as a file reader may do. */
async function* pieces(
  bytes: Uint8Array,
  size: number,
): AsyncGenerator<Uint8Array, void, undefined> {
  const buffer = new Uint8Array(size);
  for (let at = 0; at < bytes.length; at += size) {
    const piece = bytes.subarray(at, at + size);
    buffer.set(piece);
    await Promise.resolve();
    yield buffer.subarray(0, piece.length);
  }
}

async function read(bytes: Uint8Array, size: number): Promise<string[]> {
  const found: string[] = [];
  let endBytes = 0;
  for await (const part of readLines(pieces(bytes, size))) {
    assertEquals(part.first, found.length + 1);
    found.push(...part.lines);
    endBytes = part.endBytes;
  }
  assertEquals(endBytes, bytes.length);
  return found;
}

Deno.test("json_lines: lines do not depend on the size of the chunks", async () => {
  const text = "eins\n\nzwei ü 😀\nohne Ende";
  const bytes = new TextEncoder().encode(text);
  for (const size of [1, 2, 3, 7, 100]) {
    assertEquals(await read(bytes, size), text.split("\n"), `${size}`);
  }
  assertEquals(await read(new Uint8Array(), 5), []);
  assertEquals(await read(new TextEncoder().encode("a\n"), 5), ["a"]);
});

Deno.test("json_lines: an error names the line that is too long or not UTF-8", async () => {
  const bytes = new Uint8Array([0x61, 0x0a, 0x62, 0x0a, 0xc3, 0x0a, 0x64]);
  for (const size of [1, 4, 100]) {
    const error = await assertRejects(() => read(bytes, size), CommandError);
    assertMatch(error.message, /^3: not UTF-8$/);
  }
  const long = new Uint8Array(LINE_BYTES_MAX + 3).fill(0x20);
  long[0] = 0x0a;
  const error = await assertRejects(() => read(long, 1 << 20), CommandError);
  assertMatch(error.message, /^2: longer than \d+ bytes$/);
});
