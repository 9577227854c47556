import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import {
  and,
  buckets,
  ifDefined,
  is,
  or,
  type Where,
} from "../../../client/client.ts";
import {
  totalsOf,
  type UncheckedTotals,
} from "../../../client/operations/totals_options.ts";
import { conditionsOf } from "../../../client/operations/where.ts";
import { RecordFilter } from "../../../proto/formats/record_filter.ts";

/** Compiles a call from only the fields of its message that a node of 0.5.0 decodes. */
function compileOldFields(options: UncheckedTotals & { where?: unknown }) {
  const conditions = conditionsOf(options)
    .map(({ path: _, some: _s, all: _a, either: _e, ...old }) => old);
  const { plan: _, ...totals } = totalsOf(options);
  return new RecordFilter({ conditions, totals });
}

Deno.test("where: a node that doesn't know a form refuses it", () => {
  for (
    const options of [
      ...[or(), or({ a: 1 }), and({ a: 1 })].map((where) => ({ where })),
      { where: { a: is({ some: { b: 1 } }) } },
      { where: { a: is({ not: is({ at: ["b", 1] }) }) } },
      { each: "a" },
      { of: ["a", "b"] },
      { groupBy: ["a", "b"] },
      { groupBy: buckets("a", [1, 2]) },
    ]
  ) assertThrows(() => compileOldFields(options), DkvError, 'not ""');
  const where = { a: is({ gte: ifDefined(1) }), b: ifDefined(undefined) };
  const { names } = compileOldFields({ where, of: ["c"], groupBy: "d" });
  assertEquals(names, ["$v", "a", "c", "d"]);
});

interface Task {
  status: "open" | "done";
  points: number;
  members: Record<string, { role: "editor" | "viewer" }>;
  children: Task[];
}

Deno.test("where: nested forms compile for a recursive type, and count their conditions", () => {
  const countOf = (where: Where<Task>) =>
    new RecordFilter({ conditions: conditionsOf({ where }) }).leaves.length;
  const search = (points?: number, states?: Task["status"][]) =>
    countOf(and(
      or(
        { status: is({ anyOf: ["open"] }) },
        { points: is({ gte: 1, not: 3 }) },
      ),
      {
        points: is({ gte: ifDefined(points) }),
        status: is({ anyOf: ifDefined(states) }),
      },
    ));
  assertEquals([search(), search(1), search(1, [])], [3, 4, 5]);
  const parts: Where<Task>[] = [
    and(...[1, 2].map((points) => ({ points }))),
    { members: is({ at: ["ann", is({ some: { role: "editor" } })] }) },
    { children: is({ not: is({ some: { status: "open" } }) }) },
    {
      children: is({
        some: { children: is({ some: { points: is({ lt: 1 }) } }) },
      }),
    },
  ];
  assertEquals(countOf(or(...parts)), 5);
});
