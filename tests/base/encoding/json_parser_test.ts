import { assertEquals, assertGreater } from "@std/assert";
import * as fc from "fast-check";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { stepsOf, UNMETERED } from "../../../base/resources/work.ts";
import { parseInSteps } from "../../../base/encoding/json_parser.ts";
import "../../harness/seed.ts";

const parse = (text: string) =>
  allSteps(parseInSteps(text, { meter: UNMETERED }));

/** What a parser makes of a text, with its fields in order and its large integers rounded. */
function outcomeOf(parser: (text: string) => unknown, text: string): string {
  try {
    return JSON.stringify(
      parser(text),
      (_, part) => typeof part === "bigint" ? Number(part) : part,
    );
  } catch (error) {
    return (error as Error).name;
  }
}

Deno.test("JSON parser: accepts and refuses the same texts as JSON.parse", async () => {
  const token = fc.constantFrom(
    ...'{}[],:"\\ \n\v\0-+.eE01',
    "",
    '"a":',
    '"__proto__":1,',
    '"7":[],',
    "true",
    "nul",
    "\ufeff",
  );
  const edits = fc.array(fc.tuple(fc.nat(), fc.nat(2), token), {
    maxLength: 2,
  });
  await fc.assert(
    fc.property(fc.json({ depthSize: "large" }), edits, (text, edits) => {
      for (const [offset, removed, added] of edits) {
        const at = offset % (text.length + 1);
        text = text.slice(0, at) + added + text.slice(at + removed);
      }
      assertEquals(outcomeOf(parse, text), outcomeOf(JSON.parse, text), text);
    }),
    { numRuns: 3000 },
  );
});

Deno.test("JSON parser: keeps the digits of large integers, and the last field with a name", () => {
  assertEquals(
    parse('{"a":1,"a":[9007199254740993,9007199254740991,1e21,-0]}'),
    { a: [9007199254740993n, 9007199254740991, 1e21, -0] },
  );
});

Deno.test("JSON parser: pauses in a long array", () => {
  const steps = parseInSteps(`[${"0,".repeat(10_000)}0]`, {
    meter: stepsOf(100),
  });
  assertGreater([...steps].length, 5);
});
