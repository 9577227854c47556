import { assertEquals } from "@std/assert";
import {
  claimStart,
  START_BUDGET_MS,
} from "../../../client/queues/start_budget.ts";
import { nextTurn } from "../../../client/transport/runtime.ts";

Deno.test("start budget: listeners with backlogs take turns", async () => {
  let nowMs = Math.ceil(performance.now());
  const started: string[] = [];
  /** Runs handlers, each of which takes the whole budget. */
  const listen = (name: string, jobs: number) =>
    new Promise<void>((resolve) => {
      const retry = () => {
        for (; jobs > 0; jobs--) {
          if (!claimStart(nowMs, retry)) return;
          started.push(name);
          nowMs += START_BUDGET_MS;
        }
        resolve();
      };
      retry();
    });
  await Promise.all([listen("a", 4), listen("b", 2), listen("c", 2)]);
  // The first job of "a" starts before the others wait.
  assertEquals(started.join(" "), "a a b c a b c a");
  // The budget is global, so later tests must not find this iteration, which has a false clock.
  await new Promise<void>((resolve) => nextTurn(resolve));
});
