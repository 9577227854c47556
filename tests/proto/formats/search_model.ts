/**
 * A plain model of searches, with random texts for it. The model divides no text: each text is made
 * from a list of tokens, which the model keeps.
 *
 * @module
 */

import * as fc from "fast-check";

/** No later plane has a letter, and the variation selectors are in plane 14. */
export const CHARACTERS: string[] = [0, 1, 2, 3, 14].flatMap((plane) =>
  Array.from(
    { length: 0x10000 },
    (_, low) => String.fromCodePoint(plane * 0x10000 + low),
  )
);

const LONG = "x".repeat(32);
/** Each part, and other ways to spell it. Many parts are two other parts in one. */
const SPELLINGS: Readonly<Record<string, readonly string[]>> = {
  printer: ["Printer", "PRINTER"],
  print: ["prínt"],
  er: [],
  wi: ["Wi"],
  fi: ["ﬁ"],
  wifi: ["WiFi"],
  cafe: ["café", "cafe\u0301", "CAFÉ"],
  c: ["C"],
  20: ["۲۰", "๒๐"],
  41: ["٤١"],
  2041: ["２０４１"],
  كي: ["کی"],
  打: [],
  ふ: ["フ"],
  프: [],
  "🚀": [],
  "👍": ["👍🏽"],
  [LONG]: [],
  [`${LONG}er`]: [],
};
const ALONE = ["打", "ふ", "프", "🚀", "👍"];
/** What each gap joins. With "words", it joins only some groups of digits. */
const GAPS: Readonly<Record<string, "all" | "words" | "numbers" | "nothing">> =
  {
    "-": "all",
    "’": "all",
    ".": "words",
    "\u200c": "all",
    "#": "words",
    " ": "numbers",
    ") ": "numbers",
    ", ": "nothing",
    "\n": "nothing",
    "++ ": "nothing",
    "://": "nothing",
  };

/** A part as the model knows it and as it is typed, and what follows it. */
export interface Token {
  readonly part: string;
  readonly typed: string;
  readonly gap: string;
}

const TOKEN = fc.constantFrom(...Object.keys(SPELLINGS)).chain((part) =>
  fc.record({
    part: fc.constant(part),
    typed: fc.constantFrom(part, ...SPELLINGS[part]!),
    gap: fc.constantFrom(" ", " ", "-", "-", ...Object.keys(GAPS)),
  })
).map((token): Token =>
  // The skin tone is a sign, which makes the gap longer.
  token.typed === "👍🏽" ? { ...token, gap: " " } : token
);
export const TEXT: fc.Arbitrary<Token[]> = fc.array(TOKEN, { maxLength: 9 });
/** A search ends in a gap, or in a beginning. */
export const SEARCH: fc.Arbitrary<Token[]> = fc.tuple(
  fc.array(TOKEN, { maxLength: 2 }),
  fc.constantFrom(
    "",
    "",
    "",
    "p",
    "printe",
    "wif",
    "20",
    "204",
    "w",
    "w29",
    LONG,
  ),
).map(([tokens, part]) =>
  part ? [...tokens, { part, typed: part, gap: "" }] : tokens
);

export function textOf(tokens: readonly Token[]): string {
  return tokens.map(({ typed, gap }) => typed + gap).join("");
}

function isInNumber(
  token: Token | undefined,
  next: Token | undefined,
): boolean {
  return /\d$/.test(token?.part ?? "") && /^\d/.test(next?.part ?? "");
}

/** A token that knows whether it is joined to the next one. */
type Linked = Token & { readonly isJoined: boolean };

function linked(tokens: readonly Token[]): Linked[] {
  return tokens.map((token, at) => ({ ...token, isJoined: joins(tokens, at) }));
}

function joins(tokens: readonly Token[], at: number): boolean {
  const token = tokens[at]!, next = tokens[at + 1], kind = GAPS[token.gap];
  if (!next || ALONE.includes(token.part) || ALONE.includes(next.part)) {
    return false;
  }
  if (!isInNumber(token, next)) return kind === "all" || kind === "words";
  if (kind !== "words") return kind !== "nothing";
  return next.part.length > 2 ||
    [at - 1, at + 1].some((other) =>
      isInNumber(tokens[other], tokens[other + 1]) &&
      tokens[other]!.gap === token.gap
    );
}

const isJoined = ({ isJoined }: Linked) => isJoined;

function suffixOf({ part, gap }: Token): string {
  return ALONE.includes(part) ? "" : /^[+#]*/.exec(gap)![0];
}

function runsOf(
  tokens: readonly Linked[],
  continues: (token: Linked) => boolean,
): Linked[][] {
  const runs: Linked[][] = [];
  for (const [at, token] of tokens.entries()) {
    if (at > 0 && continues(tokens[at - 1]!)) runs.at(-1)!.push(token);
    else runs.push([token]);
  }
  return runs;
}

/** True if the first tokens of a text have the names, one after the other. */
function beginsWith(
  text: readonly Linked[],
  [name, ...rest]: readonly Token[][],
): boolean {
  if (name === undefined) return true;
  const last = name.at(-1)!;
  return text.some((end, at) => {
    const tokens = text.slice(0, at + 1);
    const fits = (between: string) => {
      const [found, wanted] = [tokens, name].map((some) =>
        some.map(({ part }) => part).join(between)
      );
      return last.gap === "" ? found!.startsWith(wanted!) : found === wanted;
    };
    const isWord = tokens.length <= 6 && runsOf(tokens, isJoined).length === 1;
    return (fits(" ") || (isWord && fits(""))) &&
      ["", suffixOf(end)].includes(suffixOf(last)) &&
      beginsWith(text.slice(at + 1), rest);
  });
}

/** True if a record with these texts matches the search. */
export function matches(
  texts: readonly (readonly Token[])[],
  search: readonly Token[],
): boolean {
  const isClose = ({ gap }: Token) => !/\s/.test(gap);
  const has = (phrase: readonly Linked[]) =>
    texts.map(linked).some((text) =>
      text.some(({ part }, at) =>
        part[0] === phrase[0]!.part[0] &&
        beginsWith(
          text.slice(at, at + 6 * phrase.length),
          runsOf(phrase, isJoined),
        )
      )
    );
  const groups = runsOf(
    linked(search),
    (token) => isClose(token) || isJoined(token),
  );
  return groups.length > 0 &&
    groups.every((group) => has(group) || runsOf(group, isClose).every(has));
}
