/** The lines of an export restore every byte, and the lines of other stores are refused. */

import { assertEquals, assertMatch, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import { CommandError } from "../../../cli/exit.ts";
import { exportLines, parseRecord } from "../../../cli/import/export_lines.ts";
import { formatRecord } from "../../../client/admin/export_format.ts";
import "../../harness/seed.ts";
import { assertRefused, recordsOf } from "./reading.ts";

/** Characters with a special meaning in JSON, in lines or in UTF-8. */
const CHARACTERS = ["a", "\n", "\0", '"', "\\", "\u2028", "\ufeff", "ü", "😀"];

Deno.test("export_lines: formatting and parsing restore any bytes", async () => {
  const bytes = fc.oneof(
    fc.uint8Array({ minLength: 1, maxLength: 40 }),
    fc.array(fc.constantFrom(...CHARACTERS), { minLength: 1 })
      .map((text) => new TextEncoder().encode(text.join(""))),
  );
  await fc.assert(fc.property(bytes, bytes, (key, value) => {
    const line = formatRecord({ key, value });
    assertEquals(line.indexOf("\n"), -1);
    assertEquals(parseRecord(line), { key, value });
  }));
});

Deno.test("export_lines: an invalid line is refused with the reason", () => {
  const wrong: [string, RegExp][] = [
    ["{", /not JSON/],
    ["[1]", /not a JSON object/],
    ["null", /not a JSON object/],
    ['{"value":"1"}', /key is missing/],
    ['{"key":"b"}', /value is missing/],
    ['{"key":"","value":"1"}', /key is empty/],
    ['{"key":"b","value":1}', /value is not a string/],
    ['{"key":"b","value":null}', /value is not a string/],
    ['{"key":"b","keyBase64":"Yg==","value":""}', /has both key and keyBase64/],
    ['{"key":"b","valueBase64":"*"}', /valueBase64 is not base64/],
    ['{"key":"b","value":"\\ud800"}', /value contains a lone surrogate/],
    ['{"__proto__":{"key":"a","value":"b"}}', /unknown field "__proto__"/],
    ['{"revision":"7"}', /revision is not an integer/],
    ['{"revision":7,"title":"Prices"}', /unknown field "revision"/],
    ['{"key":"a","key":"b","value":""}', /has the field "key" twice/],
    ...["flags", "create_revision", "expiration_ttl", "expiresat", "_id"].map((
      name,
    ): [string, RegExp] => [
      `{"key":"a","value":"YQ==","${name}":0}`,
      RegExp(`unknown field "${name}"`),
    ]),
    ['{"key":"a","value":"","lease":"7"}', /has a lease/],
    ...['"04/03/2031"', '"2031-03-04T10:15:00"', '"3600"', "3600"].map((
      time,
    ): [string, RegExp] => [
      `{"key":"a","value":"","expiresAt":${time}}`,
      /expiresAt is not a time with its zone/,
    ]),
    ['{"key":"a","value":"","expiresAt":"2031-11-31T00:00Z"}', /doesn't exist/],
    ['{"closedTenant":"a/b"}', /closedTenant is empty, or has a/],
    ['{"closedTenant":""}', /closedTenant is empty, or has a/],
    ['{"closedTenant":"a","key":"a","value":""}', /unknown field/],
    ...['"1930385700000"', "1930385700", "60000", "0", "-1"].map((
      ms,
    ): [string, RegExp] => [
      `{"key":"a","value":"","expiresAtMs":${ms}}`,
      /not a Unix time in milliseconds/,
    ]),
  ];
  for (const [line, message] of wrong) {
    const error = assertThrows(() => parseRecord(line), CommandError);
    assertMatch(error.message, message, line);
  }
  assertEquals(parseRecord('{"revision":7}'), { revision: 7 });
});

Deno.test("export_lines: what a failed export leaves is refused", async () => {
  await assertRefused(exportLines({ isUnverified: false }), [
    ["", /^1: the input is empty/],
    ["\ufeff\r\n", /^1: the input is empty/],
  ]);
});

Deno.test("export_lines: a key expires as its line says", () => {
  const ms = Date.UTC(2031, 2, 4, 10, 15);
  for (
    const [field, expiresAtMs] of [
      ['"expiresAt":"2031-03-04T11:15:00+01:00"', ms],
      [`"version":1,"expiresAtMs":${ms}`, ms],
      ['"expiresAt":null', undefined],
    ] as const
  ) {
    const record = parseRecord(`{"key":"a","value":"",${field}}`);
    assertEquals("key" in record && record.expiresAtMs, expiresAtMs);
  }
});

Deno.test("export_lines: a value may be a record, and keys may move", async () => {
  const value = '{"id": 9007199254740993}';
  const text =
    `\ufeff{"key":"ä/1","value":${value}}\r\n \r\n{"key":"ä/","value":"b"}`;
  const moving = (from: string) =>
    exportLines({ isUnverified: false, move: { from, to: "new/" } });
  assertEquals(await recordsOf(moving("ä/"), text), [
    `1 new/1 ${value}`,
    "3 new/ b",
  ]);
  await assertRefused(moving("ä/1"), [[
    text,
    /^3: the key doesn't start with/,
  ]]);
});
