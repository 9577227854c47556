import {
  assert,
  assertEquals,
  assertMatch,
  assertNotEquals,
  assertThrows,
} from "@std/assert";
import { SEED } from "../harness/seed.ts";
import type { Result } from "../../store/result.ts";
import { needs } from "../harness/needs.ts";
import { outcomeOf } from "../harness/outcome.ts";
import { Clock } from "./clock.ts";
import { COUNTER, History, type Operation } from "./history.ts";
import { checkCounts, countUp } from "./denokv_writes.ts";
import { CORE_MUTANTS } from "../explore/mutants.ts";
import { TREE_MUTANTS } from "../store/lsm/mutants.ts";
import { MUTANTS } from "./mutants.ts";
import { Oracle } from "./oracle.ts";
import { type Fault, FAULTS, type PlanChanges, planOf } from "./plan.ts";
import { Random } from "./random.ts";
import { commandFor, Interruption, runSeed } from "./run.ts";
import { Violation } from "./violation.ts";

async function mustPass(seed: number, changes: PlanChanges = {}) {
  const { error, counts } = await runSeed(seed, changes);
  assert(
    error === null,
    `${error?.stack}\nagain: ${commandFor(seed, changes)}`,
  );
  return counts;
}

/** How many seeds may run before a test gives up on an event. */
const ATTEMPTS_MAX = 9;

/**
 * Runs seeds until each of the `events` has happened. It begins with `seeds`, whose runs are known
 * to have these events, which only saves time.
 */
async function mustReach(
  events: readonly string[],
  { seeds = [1], ...changes }: PlanChanges & { seeds?: readonly number[] },
): Promise<void> {
  let missing = events;
  for (let attempt = 0, seed = 0; missing.length > 0; attempt++) {
    assert(attempt < ATTEMPTS_MAX, `No run had ${missing}`);
    seed = seeds[attempt] ?? seed + 1;
    const counts = await mustPass(seed, changes);
    missing = missing.filter((event) => !counts.has(event));
  }
}

/** Short runs, which show that each fault works. `deno task sim` makes longer runs. */
const SHORT = { safetyMs: 6000, clients: 1, watches: 1 };

const MIXES: readonly [groups: number, only: Fault[], seeds?: number[]][] = [
  [1, ["crash", "partition", "transfer", "membership", "restore"], [273]],
  [1, ["disaster", "crash"]],
  [3, ["move", "crashInWrite", "membership"]],
  [2, ["damage", "diverge"], [1, 35]],
  [2, ["rot"], [44]],
  [2, ["rollout"]],
  [2, ["wrongDirectory"]],
];

for (const [groups, only, seeds = [1]] of MIXES) {
  Deno.test(`sim: ${groups} groups with ${only.join(", ")}`, async () => {
    const events = [...only, "values from the cache", "checkpoints"];
    await mustReach(events, { ...SHORT, groups, only, seeds });
  });
}

Deno.test("sim: disks hang while nodes crash", async () => {
  const events = ["crash", "disconnects for a hanging disk"];
  await mustReach(events, {
    ...SHORT,
    safetyMs: 20_000,
    groups: 2,
    only: ["hungDisk", "crash"],
  });
});

Deno.test("sim: the numbers of replicas change between crashes, lost disks and moves", async () => {
  await mustReach(["changes of replicas"], {
    ...SHORT,
    groups: 3,
    only: ["crash", "wipe", "move", "drain"],
    seeds: [84, 42, 9, 118, 184],
  });
});

Deno.test("sim: zones fail while members crash, lose their disks and change", async () => {
  const only = ["zoneOutage", "crash", "wipe", "membership"] as const;
  const events = [...only, "zones that default outlasted"];
  await mustReach(events, { ...SHORT, groups: 2, only });
});

needs(
  ["read", "write"],
  "sim: queues with crashes, partitions, wrong clocks, quotas and restores",
  async () => {
    const only = ["crash", "partition", "transfer", "clockJump"] as const;
    const changes = { ...SHORT, clients: 3, groups: 1, hasQueues: true, only };
    const events = [
      "completed",
      "held by pause",
      "held by rate",
      "kept",
      "refused for keys",
      "restored",
    ].map((what) => `messages ${what}`);
    await mustReach(events, { ...changes, seeds: [11, 7] });
    await mustPass(SEED, changes);
  },
);

Deno.test("sim: indexes with crashes during their builds", async () => {
  const only = ["crash", "partition", "transfer"] as const;
  const changes = { ...SHORT, clients: 2, groups: 1, hasIndexes: true, only };
  await mustReach(["crashes in builds"], { ...changes, seeds: [24] });
});

needs(
  ["read", "write"],
  "sim: shards split during crashes and partitions",
  async () => {
    const only = ["crash", "partition", "transfer"] as const;
    const changes = { ...SHORT, clients: 2, hasSplits: true, only };
    const events = [
      "crashes in splits",
      "splits: writes refused",
      "splits: watches divided",
      "splits: writes under locks",
      "splits: reverts",
      "splits: moments restored",
      "values from the cache",
    ];
    await mustReach(events, { ...changes, seeds: [103, 90] });
  },
);

Deno.test("sim: full disks pause the expiry, and reads hide the expired keys", async () => {
  const changes = {
    ...SHORT,
    clients: 3,
    groups: 1,
    isQuiet: true,
    only: ["fullDisk"],
  } as const;
  const events = [
    "late deletes of keys",
    "leases ended late",
    "reads in a backlog",
  ].map((what) => `expiry: ${what}`);
  await mustReach(events, { ...changes, seeds: [16] });
});

Deno.test("sim: crashes between the steps of an entry", async () => {
  const changes = { ...SHORT, clients: 4, groups: 1, only: ["crash"] } as const;
  await mustReach(["crashes in entries"], changes);
});

Deno.test("sim: copies of writes arrive after the store has forgotten their clients", async () => {
  const changes = {
    ...SHORT,
    clients: 3,
    groups: 1,
    only: ["crash", "pause"],
  } as const;
  // Every third seed has late copies and short sessions.
  await mustReach(["forgotten writes refused"], {
    ...changes,
    seeds: [3, 6, 9],
  });
});

Deno.test("sim: another seed, which finds new bugs over time", async () => {
  await mustPass(SEED, { ...SHORT, groups: 1 + SEED % 3 });
});

Deno.test("sim: a seed always gives the same run", async () => {
  const run = (seed: number) => runSeed(seed, { ...SHORT, groups: 2 });
  const a = await run(6);
  // Code that reads the real clock would notice this.
  const { now } = performance;
  let nowMs = 0;
  performance.now = () => nowMs += 1000;
  const b = await runSeed(6, { ...SHORT, groups: 2 }, () => false);
  performance.now = now;
  assertEquals(a.counts, b.counts);
  assertEquals(a.trace(1000), b.trace(1000));
  assertNotEquals((await run(23)).counts, a.counts);
});

Deno.test("sim: a run can be stopped midway", async () => {
  let polls = 0;
  const { error, simulatedMs } = await runSeed(
    6,
    { ...SHORT, groups: 1 },
    () => ++polls > 2,
  );
  assert(error instanceof Interruption);
  assert(simulatedMs < SHORT.safetyMs);
});

needs(
  ["run"],
  "sim: the task accepts arguments before and after --",
  async () => {
    const args = "--seed 5 -- --seeds 1 --groups 1 --safety-ms 100".split(" ");
    const { stdout } = await outcomeOf([
      "run",
      "-q",
      "scripts/sim.ts",
      ...args,
    ]);
    assertMatch(stdout, /^first seed: 5\n\n1 seeds, 0 failures/);
  },
);

needs(["run"], "sim: the task fails if no seed has ended in time", async () => {
  const args = "--seed 5 --groups 1 --safety-ms 100000000 --seconds 1";
  const command = `run -q scripts/sim.ts ${args}`;
  const { stdout, code } = await outcomeOf(command.split(" "));
  assertMatch(stdout, /^unfinished: .*--seed 5 /m);
  assertEquals(code, 1);
});

Deno.test("sim: a reduced plan is otherwise unchanged", () => {
  const whole = planOf(7);
  const fewer = planOf(7, { without: FAULTS, clients: 1 });
  assertEquals(fewer.faults.size, 0);
  assertEquals(
    { ...fewer, faults: whole.faults, clients: whole.clients },
    whole,
  );
});

Deno.test("sim: the clock runs events by time, then in the order they were scheduled", () => {
  const clock = new Clock();
  const seen: string[] = [];
  const random = new Random(3);
  const expected: [number, number][] = [];
  for (let i = 0; i < 200; i++) {
    const atMs = random.below(20);
    expected.push([atMs, i]);
    clock.after(atMs, () => seen.push(`${clock.nowMs} ${i}`));
  }
  while (clock.step(30));
  expected.sort(([a, i], [b, j]) => a - b || i - j);
  assertEquals(seen, expected.map(([at, i]) => `${at} ${i}`));
  assertEquals(clock.nowMs, 30);
});

needs(["read"], "sim: every mutant applies to the source", () => {
  const broken = [...MUTANTS, ...CORE_MUTANTS, ...TREE_MUTANTS].filter((
    { file, find },
  ) => Deno.readTextFileSync(file).split(find).length !== 2);
  assertEquals(broken.map(({ name }) => name), []);
});

Deno.test("sim: lost and wrongly reported Deno KV increments are detected", () => {
  const oracle = new Oracle();
  const history = new History(oracle);
  const request = countUp(undefined, "d1.1");
  const result = oracle.model.apply(request) as Result;
  const called = { client: "d1", writeId: null, query: null };
  const operation = history.begin({ ...called, request });
  const finish = (reported: Partial<Operation>) =>
    checkCounts([{ ...operation, return: 2, ...reported }], oracle);
  finish({ outcome: "ok", result });
  finish({ outcome: "unknown" });
  const wrong: Partial<Operation>[] = [
    { outcome: "failed" },
    { outcome: "ok", result: { ...result, revision: 3 } as Result },
    { outcome: "ok", result: { ...result, failedChecks: [0] } as Result },
  ];
  for (const reported of wrong) {
    const error = assertThrows(() => finish(reported), Violation);
    assertMatch(error.message, /^increments match their responses: /);
  }
  // A write that skipped its check.
  oracle.model.apply({ ...request, checks: [] });
  const error = assertThrows(() => finish({ outcome: "unknown" }), Violation);
  assertMatch(error.message, /^each number written once: "1 d1\.1"/);
});

Deno.test("sim: a read of a value never written is detected", () => {
  const history = new History(new Oracle());
  const called = { client: "c1", writeId: null, request: null };
  const query = {
    range: { start: "k", end: "k\0" },
    revision: 0,
    isLinearizable: true,
  };
  const first = history.begin({ ...called, query });
  assertThrows(
    () =>
      history.succeeded(first, {
        response: {
          hiddenUntilMs: 0,
          entries: [{
            key: "k",
            value: new Uint8Array([1]),
            createRevision: 1,
            modRevision: 1,
            version: 1,
            lease: 0n,
          }],
          revision: 0,
        },
      }),
    Violation,
    "reads return what was written",
  );
});

/** Records increments of the counter as [call time, return time, result] and checks them. */
function finishCounts(
  reported: readonly [number, number, number | null][],
): void {
  const history = new History(new Oracle());
  const operand = new TextEncoder().encode("1");
  const step = {
    type: "modify",
    key: COUNTER,
    function: "add",
    encoding: "decimal",
    operand,
    returnPrevious: false,
  } as const;
  const request = {
    type: "transact",
    compares: [],
    then: [step],
    else: [],
  } as const;
  const called = { client: "c1", writeId: null, query: null };
  const times = reported.flatMap(([call, end, count]) => {
    let operation: Operation;
    return [
      {
        at: call,
        run: () => operation = history.begin({ ...called, request }),
      },
      {
        at: end,
        run: () => {
          if (count === null) return history.gaveUp(operation, "unknown");
          const value = new TextEncoder().encode(String(count));
          const result = {
            type: "transact",
            revision: count,
            succeeded: true,
            results: [{
              type: "modify",
              revision: count,
              version: count,
              value,
              previous: null,
            }],
          } as const;
          history.succeeded(operation, { result });
        },
      },
    ];
  });
  for (const { run } of times.sort((a, b) => a.at - b.at)) run();
  history.finish();
}

Deno.test("sim: lost, repeated and reordered increments are detected", () => {
  finishCounts([[0, 1, 1], [2, 5, 3], [3, 4, 2]]);
  // The second increment took effect, but its response was lost.
  finishCounts([[0, 1, 1], [2, 3, null], [4, 5, 3]]);
  const bad: [number, number, number | null][][] = [
    [[0, 2, 1], [1, 3, 1]],
    [[0, 1, 1], [2, 3, 3]],
    [[0, 1, 2], [2, 3, 1], [4, 5, 3]],
    [[0, 1, 1], [2, 3, null], [4, 5, 4]],
  ];
  for (const reported of bad) {
    const name = JSON.stringify(reported);
    assertThrows(() => finishCounts(reported), Violation, "counted once", name);
  }
});
