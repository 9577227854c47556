import { assertEquals } from "@std/assert";
import { EndedSessions } from "../../cluster/group/ended_sessions.ts";

Deno.test("ended sessions: they wait for other writes, but not for long", () => {
  const ended = new EndedSessions();
  assertEquals(ended.take({ tick: 100, hasWrites: true }), []);
  ended.add("a", 100);
  assertEquals(ended.take({ tick: 119, hasWrites: false }), []);
  ended.add("b", 119);
  assertEquals(ended.take({ tick: 120, hasWrites: false }), ["a", "b"]);
  ended.add("c", 120);
  assertEquals(ended.take({ tick: 120, hasWrites: true }), ["c"]);
});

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
