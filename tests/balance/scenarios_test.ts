import { assert } from "@std/assert";
import { largeCluster, SCENARIOS } from "./scenarios.ts";

Deno.test("balance: in each scenario, the load ends within 15 % of even", () => {
  const cluster = largeCluster({ seed: 1, nodes: 12, groups: 120 });
  for (const { name, run } of SCENARIOS) {
    const row = run(cluster);
    assert(row.spreadAfter < 1.15, `${name}: ${row.spreadAfter}`);
  }
});
