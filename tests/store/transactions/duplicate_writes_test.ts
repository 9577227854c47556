import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import { isWithin } from "../../../store/range.ts";
import { findDuplicateWrite } from "../../../store/transactions/duplicate_writes.ts";
import { type Footprint, someOf } from "../../../store/users/footprint.ts";
import "../../harness/seed.ts";

const KEYS = [..."abcdef"];
const key = fc.constantFrom(...KEYS);
const ACCESS = fc.oneof(
  fc.tuple(key, key).map(([key, from]): Footprint => (
    { type: "store", key, from, valueBytes: 0, lease: 0n }
  )),
  fc.tuple(key, fc.option(key)).map(([start, end]): Footprint => (
    { type: "delete", range: { start, end } }
  )),
);

function footprints(depth: number): fc.Arbitrary<Footprint> {
  if (depth === 0) return ACCESS;
  return fc.record({
    type: fc.constantFrom("all", "either"),
    parts: fc.array(fc.oneof(ACCESS, footprints(depth - 1)), { maxLength: 3 }),
  });
}

function isWrittenTwice(footprint: Footprint, key: string): boolean {
  if (!("parts" in footprint)) return false;
  const { type, parts } = footprint;
  const stores = (part: Footprint) =>
    someOf(
      part,
      (one) => one.type === "store" && [one.key, one.from].includes(key),
    );
  const deletes = (part: Footprint) =>
    someOf(part, (one) => one.type === "delete" && isWithin(one.range, key));
  const writing = parts.filter((part) => stores(part) || deletes(part));
  return (type === "all" && writing.length > 1 && writing.some(stores)) ||
    parts.some((part) => isWrittenTwice(part, key));
}

Deno.test("duplicate writes: the search agrees with a look at each key", async () => {
  await fc.assert(
    fc.property(footprints(3), (footprint) => {
      const expected = KEYS.filter((key) => isWrittenTwice(footprint, key));
      const found = findDuplicateWrite(footprint);
      if (found === null) assertEquals(expected, []);
      else assertEquals(expected.includes(found), true, found);
    }),
    { numRuns: 2000 },
  );
});
