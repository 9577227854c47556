/** The words of the commands that the console's dialogs show. */

import { assertEquals } from "@std/assert";
import { UNTYPABLE } from "../../console/action.ts";
import { keyWord, textWord, utf8BytesOf } from "../../console/display.ts";

Deno.test("display: a command has no word that would name another key", () => {
  const denoKv = "denokv/app/\x02a\0";
  assertEquals(keyWord(denoKv), 'denokv/app/["a"]');
  assertEquals(textWord(denoKv), UNTYPABLE);
  for (const wordOf of [keyWord, textWord]) {
    assertEquals(wordOf(utf8BytesOf("bär/")), "bär/");
    assertEquals(wordOf(""), "");
    assertEquals(wordOf("a\xff"), UNTYPABLE);
  }
});
