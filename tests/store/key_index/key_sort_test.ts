/** The radix sort of keys, against JavaScript's own sort. */

import { assertEquals } from "@std/assert";
import fc from "fast-check";
import "../../harness/seed.ts";
import { sortByKey } from "../../../store/key_index/key_sort.ts";
import { arenaOf } from "./collisions.ts";

function assertSorts(keys: readonly string[]): void {
  const ids = Int32Array.from(keys.keys(), (at) => at + 1);
  for (const _step of sortByKey(ids, arenaOf(keys)));
  assertEquals(Array.from(ids, (id) => keys[id - 1]), keys.toSorted());
}

Deno.test("key sort: keys with long common parts, and keys that are prefixes of others", () => {
  const piece = fc.constantFrom(
    "\0",
    "\xff",
    "a",
    "/".repeat(9),
    "x".repeat(70),
    "x".repeat(253),
  );
  const key = fc.array(piece, { maxLength: 6 }).map((all) => all.join(""));
  const keys = fc.uniqueArray(key, { maxLength: 600, size: "max" });
  fc.assert(fc.property(keys, assertSorts), { numRuns: 30 });
});

Deno.test("key sort: more keys than fit a step", () => {
  const length = 50_000;
  assertSorts(Array.from({ length }, (_, at) => {
    const number = at * 7919 % length;
    return `users/${number % 2}/of a long name/${number}`;
  }));
});
