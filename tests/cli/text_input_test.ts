/** Text files are read as people save them, and errors name the line. */

import { Buffer } from "node:buffer";
import { assertEquals, assertMatch, assertRejects } from "@std/assert";
import {
  LINE_CHARACTERS_MAX,
  LineError,
  readLines,
  readText,
} from "../../cli/text_input.ts";
import { chunksOf } from "./import/reading.ts";

async function read(content: string | Uint8Array, size: number) {
  const lines = await Array.fromAsync(readLines(chunksOf(content, size)));
  return lines.map(([number, line], at) => {
    assertEquals(number, at + 1);
    return line;
  });
}

Deno.test("text_input: lines depend neither on the chunks, nor on their ends or a byte order mark", async () => {
  const lines = ["eins", "", "\ufeffzwei ü € 😀", "ohne Ende ü"];
  for (const size of [1, 2, 3, 7, 100]) {
    for (const end of ["\n", "\r\n", "\r"]) {
      assertEquals(await read(lines.join(end), size), lines);
      assertEquals(await read(`\ufeff${lines.join(end)}${end}`, size), lines);
    }
  }
  assertEquals(await read("", 5), []);
});

Deno.test("text_input: an error names the line that is too long or not UTF-8", async () => {
  for (
    const [bytes, line] of [
      [Buffer.from("a\r\nb\nM\xfcller\nd", "latin1"), 3],
      [Buffer.from("a\n\xc3", "latin1"), 2],
      [Buffer.from("\ufeffa\nb", "utf16le"), 1],
      [Buffer.from("a\nb", "utf16le"), 1],
    ] as const
  ) {
    for (const size of [1, 4, 100]) {
      const error = await assertRejects(() => read(bytes, size), LineError);
      assertMatch(error.message, RegExp(`^${line}: not UTF-8`));
    }
  }
  const long = `\n${" ".repeat(LINE_CHARACTERS_MAX + 1)}`;
  const error = await assertRejects(() => read(long, 1 << 20), LineError);
  assertMatch(error.message, /^2: longer than \d+ characters$/);
});

Deno.test("text_input: a named encoding is read in any chunks, and a refusal names the flag", async () => {
  const text = "id\r\nBäckerei 😀\r\n", utf16 = Buffer.from(text, "utf16le");
  for (const size of [1, 3, 100]) {
    const decoded = async (bytes: Uint8Array, encoding: string) =>
      (await Array.fromAsync(readText(chunksOf(bytes, size), encoding)))
        .join("");
    const marked = Buffer.from(`\ufeff${text}`, "utf16le");
    assertEquals(await decoded(marked, "utf-16le"), text);
    assertEquals(await decoded(Buffer.from("\ufffd"), "utf-8"), "\ufffd");
    const western = Buffer.from("a\r\n\xe4 \x80", "latin1");
    assertEquals(await decoded(western, "windows-1252"), "a\r\nä €");
    for (
      const [bytes, encoding, message] of [
        [western, "utf-8", /^2: not UTF-8 .*--encoding windows-1252/],
        [
          Buffer.from("\ufeffä"),
          "windows-1252",
          /^1: .*Pass --encoding utf-8$/,
        ],
        [
          Buffer.from(marked).swap16(),
          "utf-16le",
          /^1: .*Pass --encoding utf-16be$/,
        ],
        [utf16, "windows-1252", /^1: not WINDOWS-1252 .*--encoding utf-16le/],
      ] as const
    ) {
      const error = await assertRejects(
        () => decoded(bytes, encoding),
        LineError,
      );
      assertMatch(error.message, message);
    }
  }
});
