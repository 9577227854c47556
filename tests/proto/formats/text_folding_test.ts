import { assert, assertEquals } from "@std/assert";
import { foldText } from "../../../proto/formats/text_folding.ts";
import { isWordCharacter } from "../../../proto/formats/unicode_classes.ts";

const has = (text: string, part: string) =>
  foldText(text).includes(foldText(part));

Deno.test("text folding: ignores case and composition", () => {
  assert(has("İstanbul", "istanbul"));
  assert(has("İstanbul".normalize("NFD"), "ISTANBUL"));
  assert(has("Menü.pdf".normalize("NFD"), "MENÜ."));
  assert(has("회의록.txt".normalize("NFD"), "회의록"));
  assert(has("Maße 100% 🙂", "MASSE 100% 🙂"));
  assert(has("Vie\u0302\u0323t", "Việt"));
});

Deno.test("text folding: an accent stays with its letter", () => {
  const pairs = [["café", "cafe"], ["が", "か"], ["й", "и"], ["한", "하"]];
  for (const [text, part] of pairs) {
    assert(!has(text!, part!));
    assert(!has(text!.normalize("NFD"), part!));
  }
});

Deno.test("text folding: each letter equals its decomposition", () => {
  for (let point = 0; point < 0x30000; point++) {
    const letter = String.fromCodePoint(point), parts = letter.normalize("NFD");
    if (parts === letter || !isWordCharacter(letter)) continue;
    assertEquals(foldText(`a${parts}b`), foldText(`a${letter}b`));
  }
});
