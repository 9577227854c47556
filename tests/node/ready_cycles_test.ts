/** The turns that all groups of a node take together. */

import { assertEquals } from "@std/assert";
import { ReadyCycles } from "../../node/ready_cycles.ts";

Deno.test("turns: a group that is closed in the middle of a turn doesn't continue it", () => {
  const callbacks: (() => void)[] = [];
  const turns = new ReadyCycles({
    flush: () => {},
    onIdle: () => {},
    onFailure: (error) => {
      throw error;
    },
    nextIteration: (run) => {
      callbacks.push(run);
      return () => {};
    },
  });
  const steps: string[] = [];
  const newGroup = (name: string) => ({
    core: { role: "leader" as const },
    beginCycle: () => steps.push(`${name} begins`) > 0,
    continueCycle: () => steps.push(`${name} continues`) < 0,
  });
  const [deleted, other] = [newGroup("deleted"), newGroup("other")];
  turns.wake(deleted);
  turns.wake(other);
  callbacks.shift()!();
  turns.remove(deleted);
  while (callbacks.length > 0) callbacks.shift()!();
  assertEquals(steps, ["deleted begins", "other begins", "other continues"]);
});
