import { assertEquals } from "@std/assert";
import { type Membership, RemovalCheck } from "../../cluster/removal_check.ts";
import { simpleConfiguration } from "../../replicate/members.ts";

const OTHERS = ["node2", "node3"];
const OUTSIDE = {
  latestConfiguration: simpleConfiguration(OTHERS),
  leader: null,
};

/** Whether the check reports a removal while the node stays in one state for a long time. */
function isRemoved(check: RemovalCheck, membership: Membership): boolean {
  return Array.from({ length: 1000 }, () => check.tick(membership)).includes(
    true,
  );
}

Deno.test("removal check: a former member is removed once it has no leader", () => {
  const check = new RemovalCheck("node1");
  assertEquals(isRemoved(check, { ...OUTSIDE, leader: "node2" }), false);
  assertEquals(check.tick(OUTSIDE), false, "an election may be in progress");
  assertEquals(isRemoved(check, OUTSIDE), true);
});

Deno.test("removal check: a joining node can't be removed before it was a member", () => {
  const check = new RemovalCheck("node1/7f3a");
  assertEquals(isRemoved(check, OUTSIDE), false);
  const latestConfiguration = simpleConfiguration([...OTHERS, "node1/7f3a"]);
  assertEquals(isRemoved(check, { latestConfiguration, leader: null }), false);
  assertEquals(isRemoved(check, OUTSIDE), true);
});
