/**
 * Any number of records for measurements with much data: users of about 400 bytes, with random ids
 * and three indexes. A record follows from its number, so a check needn't remember the records.
 * After a change here, figures can't be compared with earlier ones.
 *
 * @module
 */

const TEAMS = 10_000;
/** The ids of teams follow from numbers that no user has. */
const FIRST_TEAM = 500_000_000;
const WORDS = 4000;
const CONSONANTS = "bdfgklmnprstvzjh";
const VOWELS = "aeio";
const FIRST_CREATED_MS = 1.7e12;
const CREATED_EVERY_MS = 1000;

export const USER_PREFIX = "user/";
export const USER_INDEXES = {
  email: { unique: true },
  newest: { fields: ["team", "createdAt"] },
  updatedAt: {},
} as const;

export type User = ReturnType<typeof userOf>;

/** The finalizer of MurmurHash3. Different numbers of 32 bits have different hashes. */
export function hashOf(n: number): number {
  n = Math.imul(n ^ (n >>> 16), 0x85ebca6b);
  n = Math.imul(n ^ (n >>> 13), 0xc2b2ae35);
  return (n ^ (n >>> 16)) >>> 0;
}

/** An id in the form of a UUID. */
export function idOf(n: number): string {
  return [1, 2, 3, 4]
    .map((part) => hashOf(4 * n + part).toString(16).padStart(8, "0"))
    .join("")
    .replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

/** Words of three syllables. */
const VOCABULARY = Array.from({ length: WORDS }, (_, n) => {
  const syllables = [0, 8, 16].map((shift) => {
    const bits = hashOf(n) >> shift;
    return CONSONANTS[bits & 15]! + VOWELS[(bits >> 4) & 3]!;
  });
  return syllables.join("");
});

export function userOf(n: number) {
  let drawn = 0;
  const word = () => VOCABULARY[hashOf(32 * n + drawn++) % WORDS]!;
  const words = (length: number) => Array.from({ length }, word);
  const [first, last] = words(2);
  const createdAt = FIRST_CREATED_MS + CREATED_EVERY_MS * n;
  return {
    email: `${first}.${last}${n}@example.com`,
    name: `${first} ${last}`,
    team: idOf(FIRST_TEAM + hashOf(n) % TEAMS),
    createdAt,
    updatedAt: createdAt,
    role: "member",
    address: {
      street: `${word()} street ${n % 200}`,
      city: word(),
      zip: `${10_000 + hashOf(n) % 90_000}`,
    },
    tags: words(3),
    about: words(15).join(" "),
  };
}

/** The inverse of {@linkcode userOf}. */
export function numberOf({ createdAt }: User): number {
  return (createdAt - FIRST_CREATED_MS) / CREATED_EVERY_MS;
}
