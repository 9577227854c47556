import { assertEquals } from "@std/assert";
import { EndedSessions } from "../../../cluster/group/ended_sessions.ts";

Deno.test("ended sessions: one log entry ends a limited number of them", () => {
  const ended = new EndedSessions();
  for (let at = 0; at < 20_000; at++) ended.add(`c${at}`, 1);
  const now = { tick: 1, hasWrites: true };
  const counts: number[] = [];
  for (let count = -1; count !== 0;) {
    counts.push(count = ended.take(now).length);
  }
  // The sessions of the others expire.
  assertEquals(counts, [...Array(10).fill(1000), 0]);
});
