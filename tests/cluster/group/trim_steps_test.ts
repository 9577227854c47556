/** How much of the time a leader spends on deleting the other shard's keys after a split. */

import { assertEquals, assertLess } from "@std/assert";
import { trimSteps } from "../../../cluster/group/trim_steps.ts";
import { INITIAL_WIDTH } from "../../../proto/formats/shard_layout.ts";
import { EMPTY_STATE, type Result, Store } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { FakeRows, TEST_LIMITS } from "../../store/fake_rows.ts";
import { applyEntry, applyOne, put } from "../../store/requests.ts";

const TICK_MS = 50;

/** Splits a shard and trims it, with steps of `stepMs` each. Returns where the time went. */
function trim({ keys, stepMs }: { keys: number; stepMs: number }) {
  const store = new Store(new FakeRows(), {
    state: EMPTY_STATE,
    limits: TEST_LIMITS,
    initialShard: {
      range: { base: 1, start: 0, end: INITIAL_WIDTH },
      shardsMin: 1,
    },
  });
  applyEntry(store, Array.from({ length: keys }, (_, n) => put(`${n}`, "")));
  // The cut at position 1 gives all keys to the new shard.
  applyOne(store, {
    type: "split",
    cut: 1,
    child: 1,
    group: "g1",
    founders: [],
  });
  const logClock = { nextEntryMs: 0 };
  const inFlight: [Request, (outcome: Result | Error) => void][] = [];
  const steps = trimSteps({
    leadership: { lacksDeleteRoom: false },
    core: { canPropose: true },
    store: () => store,
    outputs: { isSplitFinished: () => true },
    settings: { tickMs: TICK_MS },
    logClock,
    propose: (request, settle) => inFlight.push([request, settle]),
  });
  let workMs = 0;
  for (steps.tick(); steps.isDue;) {
    const next = inFlight.pop();
    if (next === undefined) {
      logClock.nextEntryMs += TICK_MS - logClock.nextEntryMs % TICK_MS;
      steps.tick();
    } else {
      logClock.nextEntryMs += stepMs;
      workMs += stepMs;
      next[1](applyOne(store, next[0]));
    }
  }
  assertEquals(store.usage.metrics.keys, 0);
  return { workMs, pauseMs: logClock.nextEntryMs - workMs };
}

Deno.test("trim steps: they take a fifth of the time", () => {
  for (const stepMs of [7, 120]) {
    const { workMs, pauseMs } = trim({ keys: 20_000, stepMs });
    assertEquals(Math.round(pauseMs / workMs), 4);
  }
});

Deno.test("trim steps: a small shard is trimmed without a pause", () => {
  assertEquals(trim({ keys: 10, stepMs: 2 }).pauseMs, 0);
});

Deno.test("trim steps: a step that was held up isn't followed by a long pause", () => {
  assertLess(trim({ keys: 10, stepMs: 60_000 }).pauseMs, 5000);
});
