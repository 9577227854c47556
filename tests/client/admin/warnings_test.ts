/** Ties each warning of `dkv status` to its rule and its metric. */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import {
  DATABASE_WARNINGS,
  firstWarningsOf,
  LEADER_WARNING,
  NODE_WARNINGS,
  QUOTA_WARNING_PERCENT,
  SUMMARY_WARNING,
} from "../../../client/admin/warnings.ts";
import { needs, ROOT } from "../../harness/needs.ts";

Deno.test("warnings: the console gets ten, and the number of the others", () => {
  const linesOf = (count: number) =>
    firstWarningsOf([], {
      databases: [],
      drainingNodes: [],
      restoring: Array(count).fill("a"),
    });
  const ten = Array(10).fill("a is unavailable until dkv restore has finished");
  assertEquals(linesOf(0), []);
  assertEquals(linesOf(10), ten);
  assertEquals(linesOf(12), [...ten, "dkv status shows 2 more warnings"]);
});

needs(
  ["read"],
  "warnings: each has an alert that reads its metric",
  () => {
    const rules = Deno.readTextFileSync(`${ROOT}config/alerts.yml`)
      .replaceAll("dkv:node_ready", "dkv_ready")
      .replaceAll("dkv:zone_up", "dkv_zone_node_up").split("- alert: ");
    const conditionOf = (name: string) =>
      rules.find((rule) => rule.startsWith(`${name}\n`))?.split("labels:")[0] ??
        "";
    // `metrics_e2e_test.ts` compares this page with the metrics of a node.
    const page = Deno.readTextFileSync(`${ROOT}docs/reference/metrics.md`);
    const warnings = [
      SUMMARY_WARNING,
      LEADER_WARNING,
      ...NODE_WARNINGS,
      ...DATABASE_WARNINGS,
    ];
    for (const [name, metric] of warnings.flatMap(({ alerts }) => alerts)) {
      assert(
        conditionOf(name).split(/\W+/).includes(metric),
        `${name} must read ${metric}`,
      );
      assert(page.includes(`\`${metric}\``), `${metric} isn't documented`);
    }
    assertStringIncludes(
      conditionOf("DkvQuotaNearlyUsed"),
      `>= ${QUOTA_WARNING_PERCENT / 100}\n`,
    );
  },
);
