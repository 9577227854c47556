import { assert, assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { Budget } from "../../../base/resources/budget.ts";
import { PendingReads } from "../../../cluster/group/pending_reads.ts";

class Fixture {
  readonly reads: PendingReads;
  readonly results: string[] = [];

  constructor(readsMax = 100, firstId = 40) {
    this.reads = new PendingReads({ budget: new Budget(readsMax), firstId });
  }

  add(name: string, deadlineTick = 100): void {
    this.reads.add(
      (error) => this.results.push(`${name} ${error?.code ?? "ready"}`),
      deadlineTick,
    );
  }
}

Deno.test("PendingReads: a read that arrives during a round waits for the next one", () => {
  const fixture = new Fixture();
  const { reads, results } = fixture;
  fixture.add("early");
  const first = reads.start(1);
  fixture.add("late");
  reads.confirm(first, 5);
  reads.applied(5);
  assertEquals(results, ["early ready"]);
  assertEquals(reads.needsRound, true);
  const second = reads.start(2);
  assert(second > first);
  reads.confirm(second, 5);
  reads.applied(5);
  assertEquals(results, ["early ready", "late ready"]);
});

Deno.test("PendingReads: ignores a late response to a lost round", () => {
  const fixture = new Fixture();
  const { reads, results } = fixture;
  fixture.add("a");
  const first = reads.start(1);
  reads.lose(first);
  assertEquals(reads.needsRound, true);
  reads.confirm(first, 5);
  reads.applied(5);
  assertEquals(results, []);
  const second = reads.start(2);
  reads.confirm(second, 7);
  reads.confirm(second, 5);
  reads.applied(6);
  assertEquals(results, []);
  reads.applied(7);
  assertEquals(results, ["a ready"]);
});

Deno.test("PendingReads: repeats a round without a response, and takes the answer to either", () => {
  for (const answered of ["first", "second"] as const) {
    const fixture = new Fixture();
    const { reads, results } = fixture;
    fixture.add("a");
    const first = reads.start(1);
    reads.repeatBefore(1);
    assertEquals(reads.needsRound, false);
    reads.repeatBefore(8);
    assertEquals(reads.needsRound, true);
    const second = reads.start(9);
    assertEquals(new Set([first, second, 40]).size, 3);
    fixture.add("later");
    reads.start(10);
    reads.confirm({ first, second }[answered], 1);
    reads.applied(1);
    assertEquals(results, ["a ready"]);
  }
});

Deno.test("PendingReads: a read that times out under a leader doesn't blame the leader", () => {
  const fixture = new Fixture();
  const { reads, results } = fixture;
  fixture.add("behind", 5);
  reads.confirm(reads.start(1), 10);
  fixture.add("hasty", 5);
  reads.expire(5, { hasLeader: true });
  assertEquals(results, [
    "hasty DEADLINE_EXCEEDED",
    "behind DEADLINE_EXCEEDED",
  ]);
});

Deno.test("PendingReads: a read ends once at its deadline or on closing, in any state", () => {
  for (const code of ["NO_LEADER", "SHUTTING_DOWN"]) {
    const fixture = new Fixture();
    const { reads, results } = fixture;
    fixture.add("confirmed", 5);
    reads.confirm(reads.start(1), 10);
    fixture.add("asked", 5);
    const asked = reads.start(2);
    fixture.add("waiting", 5);
    reads.expire(4);
    assertEquals(results, []);
    if (code === "SHUTTING_DOWN") reads.close();
    fixture.add("patient", 6);
    reads.expire(5);
    reads.confirm(asked, 10);
    reads.applied(10);
    const names = ["asked", "confirmed", "waiting"];
    assertEquals(results.toSorted(), names.map((name) => `${name} ${code}`));
    assertEquals(reads.size, 1);
  }
});

Deno.test("PendingReads: limits the pending reads", () => {
  const fixture = new Fixture(2);
  fixture.add("a");
  fixture.add("b");
  const error = assertThrows(() => fixture.add("c"), DkvError);
  assertEquals(error.code, "OVERLOADED");
  assert(error.message.includes("2, at most 2"), error.message);
  fixture.reads.confirm(fixture.reads.start(1), 1);
  fixture.reads.applied(1);
  fixture.add("c");
});

Deno.test("PendingReads: keeps a read that the callback of an expired read adds", () => {
  const fixture = new Fixture();
  const { reads, results } = fixture;
  reads.add(() => fixture.add("next"), 5);
  reads.expire(5);
  reads.confirm(reads.start(6), 1);
  reads.applied(1);
  assertEquals([results, reads.size], [["next ready"], 0]);
});

Deno.test("PendingReads: only an unconfirmed read blames the connection to the leader", () => {
  const { reads } = new Fixture();
  const blames: boolean[] = [];
  for (const isConfirmed of [true, false]) {
    reads.add((error) => blames.push(/cannot reach/.test(error!.message)), 5);
    const round = reads.start(1);
    if (isConfirmed) reads.confirm(round, 10);
  }
  reads.expire(5);
  assertEquals(blames, [false, true]);
});
