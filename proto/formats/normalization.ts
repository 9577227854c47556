/**
 * Unicode's normalization, for searches and filters on texts, with the same result on every
 * runtime. dkv takes its letters from Unicode 16 (`unicode_classes.ts`), but Bun 1.3 and Deno 2.2
 * know only Unicode 15.1. A client there would otherwise find other words in a text than the nodes
 * do.
 *
 * So the characters whose normalization is new in Unicode 16 never reach `normalize`. They are
 * decomposed by a table, and are neither composed again nor sorted among other marks.
 *
 * @module
 */

/** The canonical decompositions that Unicode 16 has added. */
const DECOMPOSITIONS: Readonly<Record<string, string>> = {
  "\u{105c9}": "\u{105d2}\u0307",
  "\u{105e4}": "\u{105da}\u0307",
  "\u{11383}": "\u{11382}\u{113c9}",
  "\u{11385}": "\u{11384}\u{113bb}",
  "\u{1138e}": "\u{1138b}\u{113c2}",
  "\u{11391}": "\u{11390}\u{113c9}",
  "\u{113c5}": "\u{113c2}\u{113c2}",
  "\u{113c7}": "\u{113c2}\u{113b8}",
  "\u{113c8}": "\u{113c2}\u{113c9}",
  "\u{16121}": "\u{1611e}\u{1611e}",
  "\u{16122}": "\u{1611e}\u{16129}",
  "\u{16123}": "\u{1611e}\u{1611f}",
  "\u{16124}": "\u{16129}\u{1611f}",
  "\u{16125}": "\u{1611e}\u{16120}",
  "\u{16126}": "\u{1611e}\u{1611e}\u{1611f}",
  "\u{16127}": "\u{1611e}\u{16129}\u{1611f}",
  "\u{16128}": "\u{1611e}\u{1611e}\u{16120}",
  "\u{16d68}": "\u{16d67}\u{16d67}",
  "\u{16d69}": "\u{16d63}\u{16d67}",
  "\u{16d6a}": "\u{16d63}\u{16d67}\u{16d67}",
};
/** The ten outlined digits begin here. NFKD makes plain digits of them. */
const OUTLINED_ZERO = 0x1ccf0;

/** Todhri, Tulu-Tigalari, Gurung Khema, Kirat Rai, outlined digits, and other scripts' marks. */
const NEW_RANGES =
  "\\u{105c0}-\\u{105f3}\\u{11380}-\\u{113e2}\\u{16100}-\\u{16139}\\u{16d40}-\\u{16d79}" +
  "\\u{1ccf0}-\\u{1ccf9}\\u0897\\u{10d69}-\\u{10d6d}\\u{1e5ee}\\u{1e5ef}";
const NEW_CHARACTERS = /* @__PURE__ */ new RegExp(`[${NEW_RANGES}]`, "gu");
const OLDER_RUNS = /* @__PURE__ */ new RegExp(`[^${NEW_RANGES}]+`, "gu");

/** Normalizes letters, digits and marks of Unicode 16. Other characters depend on the runtime. */
export function normalized(text: string, form: "NFC" | "NFD" | "NFKD"): string {
  if (text.search(NEW_CHARACTERS) === -1) return text.normalize(form);
  return text.replace(NEW_CHARACTERS, (character) => {
    const digit = character.codePointAt(0)! - OUTLINED_ZERO;
    if (form === "NFKD" && digit >= 0 && digit <= 9) return `${digit}`;
    return DECOMPOSITIONS[character] ?? character;
  }).replace(OLDER_RUNS, (run) => run.normalize(form));
}
