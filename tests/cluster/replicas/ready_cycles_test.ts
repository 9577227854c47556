/** The cycles that all groups of a node take together. */

import { assertEquals } from "@std/assert";
import { ReadyCycles } from "../../../cluster/replicas/ready_cycles.ts";

Deno.test("cycles: a group that is closed in the middle of a cycle doesn't continue it", () => {
  const callbacks: (() => void)[] = [];
  const nextIteration = (run: () => void) => {
    callbacks.push(run);
    return () => {};
  };
  const cycles = new ReadyCycles({
    clock: { nextIteration },
    flush() {},
    afterCycle() {},
    maintenance: { hasIdleWork: () => true, onIdle() {} },
    onFailure(error) {
      throw error;
    },
  });
  const steps: string[] = [];
  const newGroup = (name: string) => ({
    isHalted: false,
    guard(run: () => void) {
      if (!this.isHalted) run();
    },
    group: {
      beginCycle: () => steps.push(`${name} begins`) > 0,
      endCycle: () => void steps.push(`${name} continues`),
    },
  });
  const [deleted, other] = [newGroup("deleted"), newGroup("other")];
  cycles.wake(deleted);
  cycles.wake(other);
  callbacks.shift()!();
  deleted.isHalted = true;
  while (callbacks.length > 0) callbacks.shift()!();
  assertEquals(steps, ["deleted begins", "other begins", "other continues"]);
});
