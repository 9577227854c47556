import { assertEquals, assertThrows } from "@std/assert";
import { UsageError } from "../../cli/exit.ts";
import { conditionsOf } from "../../cli/record_filter.ts";

function read(word: string) {
  const [{ isNegated, ...condition }] = conditionsOf([word]) as [
    ReturnType<typeof conditionsOf>[0],
  ];
  return isNegated ? { not: condition } : condition;
}

Deno.test("--filter: reads each operator, with or without spaces", () => {
  const open = { field: "a.b", anyOf: { equals: ['"open"'] } };
  assertEquals(read("a.b=open"), open);
  assertEquals(read(" a.b != open "), { not: open });
  assertEquals(read("age>=18"), { field: "age", gte: "18" });
  assertEquals(read('"a<b"<"x y"'), { field: "a<b", lt: '"x y"' });
  assertEquals(read("title~404"), { field: "title", contains: '"404"' });
});

Deno.test("--filter: refuses a test that may mean something else", () => {
  for (
    const word of ["age", "age=", "a==1", "a<>1", "a=>1", "a='x'", "a=NULL"]
  ) {
    assertThrows(() => read(word), UsageError, "Cannot read --filter");
  }
});

Deno.test("--filter: says how to write a day", () => {
  const advice = `write 'at>=2026-06-01T00:00Z'; for texts, 'at>="2026-06-01"'`;
  assertThrows(() => read("at>=2026-06-01"), UsageError, advice);
  assertEquals(read("at>=2026-06-01T00:00Z"), {
    field: "at",
    gte: '{"$date":"2026-06-01T00:00:00.000Z"}',
  });
});
