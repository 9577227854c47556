/** Ties each warning of `dkv status` to its rule and its metric. */

import { assert, assertStringIncludes } from "@std/assert";
import { needs, ROOT } from "../harness/needs.ts";

needs(
  ["read"],
  "warnings: each has an alert that reads its metric",
  async () => {
    const {
      DATABASE_WARNINGS,
      LEADER_WARNING,
      NODE_WARNINGS,
      QUOTA_WARNING_PERCENT,
      SUMMARY_WARNING,
    } = await import("../../cli/warnings.ts");
    const rules = Deno.readTextFileSync(`${ROOT}config/alerts.yml`)
      .replaceAll("dkv:node_ready", "dkv_ready").split("- alert: ");
    const conditionOf = (name: string) =>
      rules.find((rule) => rule.startsWith(`${name}\n`))?.split("labels:")[0] ??
        "";
    // `metrics_slow_test.ts` compares this page with the metrics of a node.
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
