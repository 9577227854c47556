import { assertEquals, assertLess } from "@std/assert";
import * as fc from "fast-check";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { type Meter, UNMETERED } from "../../../base/resources/work.ts";
import {
  type IndexShape,
  rulesOf,
  tuplesOf,
} from "../../../proto/formats/index_entry.ts";
import "../../harness/seed.ts";

function tuplesIn(
  record: object,
  indexes: readonly IndexShape[],
  meter: Meter = UNMETERED,
) {
  const value = new TextEncoder().encode(JSON.stringify(record));
  return allSteps(tuplesOf(value, { rules: indexes.map(rulesOf), meter }));
}

Deno.test("record fields: the work on an array doesn't grow with its indexes and conditions", () => {
  const names = Array.from({ length: 16 }, (_, at) => `f${at}`);
  const list = [
    ...new Array(20_000).fill(0),
    Object.fromEntries(names.map((name) => [name, 1])),
  ];
  const where = names.map((name) => ({ field: `list.${name}`, equals: "1" }));
  const workWith = (indexes: IndexShape[]) => {
    let total = 0;
    tuplesIn({ list }, indexes, (work) => (total += work) < 0);
    return total;
  };
  const least = workWith([{ fields: ["name"], where: where.slice(0, 1) }]);
  assertLess(
    workWith(new Array(32).fill({ fields: ["name"], where })),
    1.2 * least,
  );
});

Deno.test("record fields: the entries in an index depend neither on other indexes nor on the parser", async () => {
  const name = fc.constantFrom("a", "b", "c", "d", "0", "$date", "$numberLong");
  const { object } = fc.letrec<{ object: object; value: unknown }>((tie) => ({
    object: fc.dictionary(name, tie("value"), { maxKeys: 5, size: "max" }),
    value: fc.oneof(
      { maxDepth: 3 },
      fc.constantFrom(null, 1, "1", "x", "X"),
      fc.array(tie("value"), { maxLength: 3, size: "max" }),
      tie("object"),
    ),
  }));
  const field = fc.array(name, { minLength: 1, maxLength: 3 }).map((path) =>
    path.join(".")
  );
  const index = fc.record({
    fields: fc.array(field, { minLength: 1, maxLength: 2 }),
    ignoreCase: fc.boolean(),
    where: fc.array(
      fc.record({ field, equals: fc.constantFrom("null", "1", '"x"') }),
      { maxLength: 1 },
    ),
  });
  await fc.assert(
    fc.property(object, fc.array(index), (record, indexes) => {
      // With a large integer, a record gets the parser that can pause.
      const alone = indexes.flatMap((index) =>
        tuplesIn({ large: 1e17, ...record }, [index])
      );
      assertEquals(tuplesIn({ large: 0, ...record }, indexes), alone);
    }),
    { numRuns: 300 },
  );
});

Deno.test("record fields: a large round number counts with all of its digits", () => {
  const workOn = (digit: string) => {
    let total = 0;
    const value = new TextEncoder().encode(`{"n":1${digit.repeat(3000)}}`);
    const rules = new Array(32).fill(rulesOf({ fields: ["n"] }));
    allSteps(tuplesOf(value, { rules, meter: (work) => (total += work) < 0 }));
    return total;
  };
  assertLess(workOn("7"), 1.1 * workOn("0"));
});
