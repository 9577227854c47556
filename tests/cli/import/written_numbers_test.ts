/** Amounts arrive as each country writes them, and a refusal names the option that helps. */

import { assertEquals, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import { CommandError } from "../../../cli/exit.ts";
import { numberJson } from "../../../cli/import/written_numbers.ts";
import "../../harness/seed.ts";

function read(text: string, decimal?: "point" | "comma") {
  return numberJson(text, { decimal, mayHaveThousands: true });
}

Deno.test("written_numbers: what Intl writes is read with its mark, and never misread without it", async () => {
  const locales = [
    ...["en-US", "en-IN", "de-CH"].map((name) => [name, "point"] as const),
    ...["de-DE", "fr-FR", "sv-SE"].map((name) => [name, "comma"] as const),
  ];
  const amounts = fc.tuple(fc.integer(), fc.constantFrom(1, 100, 1000));
  await fc.assert(fc.property(amounts, ([units, scale]) => {
    for (const [locale, decimal] of locales) {
      const text = (units / scale).toLocaleString(locale);
      assertEquals(Number(read(text, decimal)), units / scale, text);
      let unaided;
      try {
        unaided = read(text);
      } catch (error) {
        assertEquals(`${error}`.includes(`--decimal ${decimal}`), true, text);
        continue;
      }
      assertEquals(Number(unaided), units / scale, text);
    }
  }));
});

Deno.test("written_numbers: a minus may follow, or be parentheses", () => {
  assertEquals(read("1.249,50-", "comma"), "-1249.50");
  assertEquals(read("(1,249.50)", "point"), "-1249.50");
});

Deno.test("written_numbers: a named unit may stand on either side of the number and its sign", () => {
  const unit = ["$", "US$", "kr.", "EUR"];
  const amount = (text: string) =>
    numberJson(text, { decimal: "point", unit, mayHaveThousands: true });
  const texts = [
    "-$1,200",
    "$-1200",
    "($1200)",
    "$ (1200)",
    "- US$1200",
    "kr. 1200-",
    "–1\u2009200 EUR",
  ];
  for (const text of texts) assertEquals(amount(text), "-1200", text);
  for (const text of ["£5", "5$50", "EUR.500", "$", "$5 EUR", "-$-5", "5 CR"]) {
    assertEquals(amount(text), null, text);
  }
});

Deno.test("written_numbers: a separator stands only between groups of digits", () => {
  for (const text of ["1,2,3", "1 23", "1.234 567,8", "--1", "(-1)", "-"]) {
    assertEquals([read(text, "point"), read(text, "comma")], [null, null]);
  }
  for (const text of ["49,50", "0,123", "1234,567", "1,2345"]) {
    assertThrows(() => read(text, "point"), CommandError, "--decimal comma");
  }
});
