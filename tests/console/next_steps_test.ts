import { assertEquals, assertMatch } from "@std/assert";
import type { ClusterSummary } from "../../client/admin/cluster_summary.ts";
import { nextStepsOf } from "../../console/next_steps.ts";

/** Each word of `nodes` is the zone of a node. `-` is no zone, and `down` a missing node. */
function steps(summary: Partial<ClusterSummary>, { nodes = "", replicas = 3 }) {
  const members = nodes.split(" ").map((zone, at) => ({
    nodeId: `node${at + 1}`,
    zone: zone === "-" ? undefined : zone,
    isRunning: zone !== "down",
  }));
  const databases = [{ name: "default" }, { name: "shop", replicas }];
  const whole = { acceptsWrites: true, text: "", ...summary };
  return nextStepsOf(whole, { members, databases }).join("\n");
}

Deno.test("next_steps: each risk has its step, and a healthy cluster has none", () => {
  assertEquals(steps({ survivesLoss: true }, { nodes: "a b c" }), "");
  assertEquals(steps({ isForDevelopment: true }, { nodes: "-" }), "");
  assertMatch(
    steps({}, { nodes: "- down - down -" }),
    /^Start node2 and node4\..*replace node2, or dkv member replace node4$/,
  );
  assertMatch(steps({}, { nodes: "- -" }), /needs 3 nodes/);
  assertMatch(
    steps({}, { nodes: "- - -", replicas: 1 }),
    /dkv database replicas shop --replicas 3$/,
  );
  const zonal = { survivesLoss: true, dependsOnZone: true } as const;
  assertMatch(steps(zonal, { nodes: "a a b" }), /a third zone/);
  assertMatch(steps(zonal, { nodes: "a - b" }), /restart node2 with a zone/);
  assertMatch(steps(zonal, { nodes: "a a a b c" }), /outside each zone/);
});
