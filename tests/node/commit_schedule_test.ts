/** When the groups of a node commit. */

import { assertEquals } from "@std/assert";
import { CommitSchedule } from "../../node/commit_schedule.ts";

Deno.test("CommitSchedule: groups that are always due take turns, with longer pauses after slow commits", () => {
  let nowMs = 0;
  const commits: string[] = [];
  const replica = (name: string, commitMs: number | null) => ({
    disk: {
      dirty: true,
      maintain() {
        if (commitMs === null) return false;
        commits.push(`${name} at ${nowMs}`);
        nowMs += commitMs;
        return true;
      },
    },
  });
  const replicas = [
    replica("fast", 0),
    replica("not due", null),
    replica("slow", 50),
  ];
  const schedule = new CommitSchedule(() => replicas, () => nowMs);
  for (; nowMs <= 400; nowMs += 50) schedule.tick();
  assertEquals(commits, [
    "fast at 0",
    "slow at 100",
    "fast at 300",
    "slow at 400",
  ]);
});
