/** Keys and values of Deno KV as text. */

import { assertEquals } from "@std/assert";
import { entryKey } from "../../proto/formats/denokv_keys.ts";
import { encodeStoredValue } from "../../proto/formats/denokv_value.ts";
import { decodeKey, keyText } from "../../proto/formats/denokv_key.ts";
import { denoKvText } from "../../cli/denokv_text.ts";
import { parseDenoKvText } from "../../proto/formats/denokv_key_text.ts";
import { hex } from "../harness/bytes.ts";

Deno.test("denokv_text: every type of key part", () => {
  const cases: [string, string][] = [
    [
      "02 62 00 21 bf f0 00 00 00 00 00 00 15 02 27 01 00 ff ff 00",
      '["b", 1, 2n, true, Uint8Array [0, 255]]',
    ],
    ["02 61 00 ff 62 00 26", '["a\\u0000b", false]'],
    ["14", "[0n]"],
    ["13 fe", "[-1n]"],
    ["12 fe ff", "[-256n]"],
    ["1d 09 40 00 00 00 00 00 00 00 00", "[1180591620717411303424n]"],
    ["0b f6 bf ff ff ff ff ff ff ff ff", "[-1180591620717411303424n]"],
    ["21 7f ff ff ff ff ff ff ff", "[-0]"],
    ["21 40 07 ff ff ff ff ff ff", "[-1.5]"],
  ];
  for (const [text, expected] of cases) {
    const parts = decodeKey(hex(text));
    assertEquals(parts === null ? null : keyText(parts), expected, text);
    assertEquals(
      parseDenoKvText(`denokv/app/${expected}`),
      Uint8Array.from([
        ...new TextEncoder().encode("denokv/app/"),
        ...hex(text),
      ]),
    );
  }
  const others = ["a", "denokv/app/", "denokv/app/[]", "denokv/app/[x]"];
  others.push("denokv/app/[Uint8Array [256]]");
  for (const text of others) assertEquals(parseDenoKvText(text), null, text);
});

Deno.test("denokv_text: an invalid key encoding is null", () => {
  const cases = ["00", "02 61", "02 ff 00", "15", "1d 09 40", "21 00", "ff"];
  for (const text of cases) assertEquals(decodeKey(hex(text)), null, text);
});

Deno.test("denokv_text: entries are shown as in a program; other keys are null", () => {
  const bytes = (text: string) =>
    Uint8Array.from(text, (unit) => unit.charCodeAt(0));
  const key = bytes(entryKey("app", "\x02users\0\x21\xbf\xf0\0\0\0\0\0\0"));
  const value = (data: Uint8Array) =>
    encodeStoredValue({ encoding: "v8", data });
  const name = hex("ff0f6f22046e616d652203416e6e7b01");
  assertEquals(denoKvText(key, value(name)), {
    key: 'denokv/app/["users", 1]',
    value: '{ name: "Ann" }',
  });
  const u64 = encodeStoredValue({
    encoding: "u64",
    data: hex("0500000000000000"),
  });
  assertEquals(denoKvText(key, u64)?.value, "KvU64 5n");
  assertEquals(denoKvText(key, value(hex("ff0f")))?.value, "\\xff\\x0f");
  assertEquals(denoKvText(key, value(hex("ff0f22011b")))?.value, '"\\x1b"');
  for (const other of ["greeting", "denokv/", "denokv/app", "denokv/app/x"]) {
    assertEquals(denoKvText(bytes(other), name), null, other);
  }
});
