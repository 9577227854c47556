import { assertEquals, assertThrows } from "@std/assert";
import { AssertionError } from "../../../base/errors.ts";
import { Histogram, MetricsText } from "../../../base/monitoring/metrics.ts";

Deno.test("metrics: a histogram counts each value in the first bucket whose bound it does not exceed", () => {
  const histogram = new Histogram([1, 2, 4]);
  for (const value of [0, 1, 1.5, 2, 4, 5, 100]) histogram.observe(value);
  assertEquals(histogram.cumulative(), [2, 4, 5, 7]);
  assertEquals(histogram.sum, 113.5);
  assertThrows(() => new Histogram([1, 1]), AssertionError, "1 before 1");
});

Deno.test("metrics: the Prometheus text format", () => {
  const text = new MetricsText();
  const histogram = new Histogram([0.5, 2]);
  for (const value of [0.25, 1, 8]) histogram.observe(value);
  text.add({
    dkv_operations_total: ["Operations.", [[{ kind: "put" }, 3]]],
    dkv_keys: ["Keys.", 42],
    dkv_max: ["Most.", Infinity],
    dkv_turn_seconds: ["Duration of a turn.", [[
      { group: "default" },
      histogram,
    ]]],
    // Without a sample, the type would be all there is.
    dkv_nothing: ["Nothing.", []],
  });
  assertEquals(text.toString().split("\n"), [
    "# HELP dkv_operations_total Operations.",
    "# TYPE dkv_operations_total counter",
    'dkv_operations_total{kind="put"} 3',
    "# HELP dkv_keys Keys.",
    "# TYPE dkv_keys gauge",
    "dkv_keys 42",
    "# HELP dkv_max Most.",
    "# TYPE dkv_max gauge",
    "dkv_max +Inf",
    "# HELP dkv_turn_seconds Duration of a turn.",
    "# TYPE dkv_turn_seconds histogram",
    'dkv_turn_seconds_bucket{group="default",le="0.5"} 1',
    'dkv_turn_seconds_bucket{group="default",le="2"} 2',
    'dkv_turn_seconds_bucket{group="default",le="+Inf"} 3',
    'dkv_turn_seconds_sum{group="default"} 9.25',
    'dkv_turn_seconds_count{group="default"} 3',
    "",
  ]);
});

Deno.test("metrics: labels and help texts are escaped", () => {
  const text = new MetricsText();
  const path = 'C:\\dir\n"x"';
  text.add({ a: [path, [[{ path }, 1]]] });
  assertEquals(text.toString().split("\n"), [
    String.raw`# HELP a C:\\dir\n"x"`,
    "# TYPE a gauge",
    String.raw`a{path="C:\\dir\n\"x\""} 1`,
    "",
  ]);
});
