import { assertEquals, assertMatch } from "@std/assert";
import { chartOf } from "../../scripts/bench/chart.ts";
import { needs, ROOT } from "../harness/needs.ts";

needs(["read"], "chart: shows the tables of the benchmarks' page", () => {
  const read = (ending: string) =>
    Deno.readTextFileSync(`${ROOT}docs/benchmarks.${ending}`);
  assertEquals(read("svg"), chartOf(read("md")));
});

needs(["read"], "chart: has the server's times of daily calls", () => {
  const chart = chartOf(Deno.readTextFileSync(`${ROOT}docs/benchmarks.md`));
  assertMatch(chart, /time: page of 100.*time: get<.*time: update</s);
});

Deno.test("chart: four times the cost is a quarter of the speed", () => {
  const table =
    "| Less is better | ÷ postgres |\n|-|-|\n| insert, µs | 4 (3 to 5) |";
  assertMatch(chartOf(`**Bulk work**\n\n${table}`), /insert<.*h-\d.*>0\.25</s);
});
