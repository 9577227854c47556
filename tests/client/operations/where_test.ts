import { assertEquals } from "@std/assert";
import { and, ifDefined, is, or, type Where } from "../../../client/client.ts";
import { conditionsOf } from "../../../client/operations/where.ts";
import { RecordFilter } from "../../../proto/formats/record_filter.ts";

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
