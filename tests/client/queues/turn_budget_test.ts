import { assertEquals } from "@std/assert";
import { claimTurn, TURN_MS_MAX } from "../../../client/queues/turn_budget.ts";
import { nextTurn } from "../../../client/transport/runtime.ts";

Deno.test("turn budget: listeners with backlogs take turns", async () => {
  let nowMs = Math.ceil(performance.now());
  const started: string[] = [];
  /** Runs handlers, each of which takes a whole turn. */
  const listen = (name: string, jobs: number) =>
    new Promise<void>((resolve) => {
      const retry = () => {
        for (; jobs > 0; jobs--) {
          if (!claimTurn(nowMs, retry)) return;
          started.push(name);
          nowMs += TURN_MS_MAX;
        }
        resolve();
      };
      retry();
    });
  await Promise.all([listen("a", 4), listen("b", 2), listen("c", 2)]);
  // The first job of "a" starts before the others wait.
  assertEquals(started.join(" "), "a a b c a b c a");
  // The budget is global, so later tests must not find this turn, which has a false clock.
  await new Promise<void>((resolve) => nextTurn(resolve));
});
