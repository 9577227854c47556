import {
  assert,
  assertEquals,
  assertGreater,
  assertLess,
  assertThrows,
} from "@std/assert";
import * as fc from "fast-check";
import { DkvError } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { type Meter, UNMETERED } from "../../../base/resources/work.ts";
import { DIVIDED_PIECE_LENGTH } from "../../../proto/formats/divided_text.ts";
import { rulesOf } from "../../../proto/formats/index_entry.ts";
import { wordsField } from "../../../proto/formats/index_field.ts";
import { RecordFields } from "../../../proto/formats/record_fields.ts";
import { Search } from "../../../proto/formats/search.ts";
import "../../harness/seed.ts";
import { matches, SEARCH, TEXT, textOf } from "./search_model.ts";

const RULES = rulesOf({ fields: [wordsField(["text"])] });

function finds(
  search: string,
  text: unknown,
  meter: Meter = UNMETERED,
): boolean {
  const record = new RecordFields([RULES], meter);
  allSteps(record.parse(new TextEncoder().encode(JSON.stringify({ text }))));
  return allSteps(new Search(search).isIn(record, RULES.words));
}

function flagOf(region: string): string {
  const tags = [...`${region}\x7f`].map((tag) => 0xe0000 + tag.charCodeAt(0));
  return `🏴${String.fromCodePoint(...tags)}`;
}

const THAI = "เครื่องพิมพ์ชั้นสามพิมพ์ไม่ได้ตั้งแต่เมื่อ";
const JAPANESE =
  "昨日から三階のプリンターで印刷ができなくなりましたのでご確認をお願いします";
/** A text, the searches that find it, and some that don't. */
const SAMPLES: readonly [unknown, string[], string[]][] = [
  ["Call the customer", ["c", "call th"], ["C++", "c#", "cal.", '"cal"']],
  ["Senior C# developer", ["C# dev", "c#", "c "], ["C++", "c+"]],
  ["Senior C++17 developer", ["c++", "c++17"], ["c#", "c+"]],
  ["Plan C is off", ["plan c"], ["C# "]],
  ["Order 20417", ["2041"], ['"2041"']],
  ["Order 2041", ["#2041", "“2041”", "٢٠٤١", "order#2041"], []],
  ["Order ۲۰۴۱", ["2041", "２０４１"], []],
  ["Deployed🚀", ["🚀", "deployed ", "deployed 🚀"], ["deployed 🐞"]],
  ["👍🏽 🇩🇪🇸🇪", ["👍", "🇸🇪"], ["🇪🇸"]],
  ["Go ▶️ ‼️", ["▶️", "‼"], ["go ↩️"]],
  ["👩🏽\u200d💻", ["👩\u200d💻", "👩🏿\u200d💻"], ["👩\u200d🚀"]],
  [flagOf("gbsct"), [flagOf("gbsct")], [flagOf("gbwls")]],
  ["What?!", ["what?"], ["?!", ""]],
  [
    "Call Dana O’Brell’s office",
    ["obrell", "obrell office", "o'brell", "brell", "o'"],
    ["danao"],
  ],
  ["Call Dana OBrell", ["o'brell", "o'br"], ["brell"]],
  ["The printer doesn't start", ["doesnt start"], []],
  ["The Wi-Fi is down", ["wifi", "wi fi", "wi.fi"], ["fiis"]],
  ["The wifi is down", ["wi-fi"], ["fi"]],
  ["Wi-Fiルーター", ["wifiるーたー"], []],
  ["See INV-2041", ["INV2041", "2041"], []],
  ["See INV2041", ["INV-2041"], []],
  ["See INV 2041", ["INV-2041"], []],
  [
    "Phone (202) 555-0143",
    ["2025550143", "202.555.0143", "5550143 "],
    ["0143-202"],
  ],
  [
    "Phone 2025550143",
    ["202-555-0143", "(202) 555-0143", "202 555 01"],
    ["555 202"],
  ],
  ["Phone +1 202 555 0143", ["+12025550143", "2025550143 ", "0143 202"], []],
  ["+33 1 23 45 67 89", ["+33123456789"], []],
  ["Tél. 88.60.15.31.", ["88601531", "88 60 15 31", "88.60"], []],
  ["Tél. 88601531", ["88.60.15.31"], ["88.60"]],
  ["電話03ー1234ー5678です", ["0312345678", "03-1234-5678"], []],
  ["Refund of 1,250.00 EUR", ["1250", "1250 eur", "1250.00"], ["125000"]],
  ["Take 1.5 mg or ½", ["1.5 mg", "1,5", "1/2"], ["15", "12"]],
  ["Take 15 mg", ["15"], ["1.5", "1/5", "۱٫۵", "１．５"]],
  ["It cost 12.50 at 10:30.", ["12,50", "10:30"], ["1250", "1030"]],
  ["Host 192.168.1.11", ["192.168.1.11"], ["192.168.11.1"]],
  ["Host 192.168.11.1", ["192.168.11.1"], ["192.168.1.11"]],
  ["v1.2.3 of 1/11/2026", ["v1.2", "1/11/2026"], ["v12.3", "11/1/2026"]],
  ["Rooms 1, 2 and 3", ["2 1"], ["12"]],
  ["Lunch at Mabel's", ["mabel "], []],
  ["Write to bob+tag@example.org", ["example.org", "bob ", "bob+tag@ex"], []],
  ["It is now here", ["now-here"], ["nowhere"]],
  ["کتاب ايران مستشفى", ["كتاب", "ایران", "مستشفي"], []],
  ["كِتَاب فاطمة", ["كتاب", "فاطمه"], []],
  ["علی\u200c\u200cرضا", ["علیرضا", "علی رضا", "علی\u200cرضا", "رضا"], []],
  ["علی رضا", ["علی\u200cرضا"], []],
  ["علیرضا", ["علی\u200cرضا"], ["رضا"]],
  ["プリンター バス", ["ぷりんたー"], ["ハス"]],
  ["프린터가 고장났어요", ["프린터 ", "고장", "프리"], ["터린"]],
  ["Łódź, Đà Nẵng, Straße", ["lodz da nang strasse"], []],
  [`${THAI}วาน`, [`${THAI}วาน`, "เครื่องพิมพ์"], [`${THAI}เช้า`]],
  [JAPANESE, [JAPANESE], []],
  [
    [20417, -5, 1.25, true, { $numberLong: "9007199254740993" }],
    ["20417", "5 ", "900719"],
    ["25", "true", "204175"],
  ],
];

Deno.test("search: finds what people type", () => {
  for (const [text, hits, misses] of SAMPLES) {
    const found = [...hits, ...misses].filter((search) => finds(search, text));
    assertEquals(found, hits, JSON.stringify(text));
  }
});

Deno.test("search: agrees with the model", async () => {
  let found = 0;
  const property = fc.property(
    fc.array(TEXT, { minLength: 1, maxLength: 3 }),
    SEARCH,
    (texts, search) => {
      const isFound = finds(textOf(search), texts.map(textOf));
      assertEquals(isFound, matches(texts, search));
      found += Number(isFound);
    },
  );
  await fc.assert(property, { numRuns: 5000 });
  assertGreater(found, 300);
});

Deno.test("search: the limit counts what stands between spaces, and the work stays bounded", () => {
  const longest = "一".repeat(LIMITS.searchLengthMax - 1);
  let work = 0;
  assert(
    !finds(
      `${longest}二`,
      "一".repeat(100_000),
      (more) => (work += more, false),
    ),
  );
  assertLess(work, 2000);
  assert(finds(longest, "一".repeat(100_000)));
  new Search("a-b ".repeat(LIMITS.searchWordsMax));
  for (const text of ["1 ".repeat(LIMITS.searchWordsMax + 1), `${longest}ab`]) {
    assertThrows(() => new Search(text), DkvError, "The search has");
  }
});

Deno.test("search: refuses to compare a repetitive text for long", () => {
  const text = "一".repeat(100_000), run = "一".repeat(1990);
  // The letters fit at each place, or all but the first letter do.
  for (const search of [`二${run}`, `${"a-".repeat(990)}a+`]) {
    const both = `${text} ${"a ".repeat(100_000)}`;
    assertThrows(() => finds(search, both), DkvError, "searchComparedMax");
  }
  assert(finds(`二${run}`, `${run}${run}二${run}`));
  assert(!finds("0".repeat(64), "0,".repeat(100_000)));
});

Deno.test("search: finds a phrase across two pieces of a text", () => {
  const parts = `${"z".repeat(100)} `.repeat(DIVIDED_PIECE_LENGTH / 50);
  assert(!finds("zz ", parts));
  // Each character is a part, so a piece ends soon after each of these lengths.
  for (let shift = -8; shift <= 8; shift++) {
    const text = `${"一".repeat(DIVIDED_PIECE_LENGTH + shift)}打Wi-Fi印${
      "二".repeat(20)
    }`;
    assertEquals(
      [finds("一打wifi印二", text), finds("打wi印", text)],
      [true, false],
    );
  }
});
