import { assert, assertEquals, assertLess } from "@std/assert";
import { allSteps, Scheduler } from "../../../base/resources/scheduler.ts";
import { STEP_READ_MS, StepTimer } from "../../../base/resources/step_timer.ts";
import { SYSTEM_CLOCK } from "../../../base/time/clock.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import { readValues } from "../../../store/versions/values.ts";

Deno.test("step timer: each step has its own time, and work outside of steps waits for the event loop", () => {
  const later: (() => void)[] = [];
  const scheduler = new Scheduler({
    ...SYSTEM_CLOCK,
    nowMs: () => 0,
    after(_, run) {
      later.push(run);
      return () => {};
    },
  });
  const { timer } = scheduler;
  timer.add(STEP_READ_MS);
  let wasUp = true;
  scheduler.run(() => wasUp = timer.isUp, { priority: "request" });
  assert(!wasUp);
  assert(timer.isUp);
  for (const run of later) run();
  assert(!timer.isUp);
});

Deno.test("step timer: once a read has used up the time, the disk handles a few blocks in each call", () => {
  const timer = new StepTimer(Number.MIN_VALUE);
  const rows = new SqliteRows({ path: ":memory:", timer });
  const all = Array.from({ length: 5000 }, (_, at) => ({
    type: "put",
    key: `${at}`,
    position: at + 1,
    revision: 2,
    modRevision: 2,
    createRevision: 2,
    version: 1,
    lease: 0n,
    valueBytes: 100,
    value: new Uint8Array(100).fill(at),
  } as const));
  for (const row of all) rows.appendVersion(row);
  rows.commits.commitBlocking();
  const positionsOf = (some: readonly { position: number }[]) =>
    some.map(({ position }) => position);
  const values = (some: readonly { position: number }[]) =>
    rows.readValues(positionsOf(some));
  for (const distance of [7, 110]) {
    const some = all.filter((_, at) => at % distance === 0).reverse();
    assertLess(values(some).filter(Boolean).length, some.length / 2);
    const found = allSteps(
      readValues(some, { source: { values }, at: { revision: 2 } }),
    );
    assertEquals(
      found.map((value) => value[0]),
      some.map(({ value }) => value[0]),
    );
  }
  assertEquals(rows.removeVersions([1, 1000, 2000]), 1);
  rows.close();
});
