import { assert, assertEquals, assertMatch } from "@std/assert";
import { fixedZone, type TimeZones } from "../../../base/time/time_zone.ts";
import { SchedulePlanner } from "../../../cluster/group/schedule_planner.ts";
import type { Request } from "../../../store/command.ts";
import type { Result } from "../../../store/result.ts";
import { emptyStore, TEST_LIMITS } from "../../store/fake_rows.ts";
import { messagesIn, QUEUE } from "../../store/queues/queue_model.ts";
import { ANONYMOUS } from "../../../store/users/caller.ts";
import { applyEntry, enqueue, transact } from "../../store/requests.ts";
import { applyAtOnce, loadStore } from "../../harness/store.ts";

const HOUR_MS = 3_600_000;
const START_MS = Date.UTC(2030, 0, 1);

/** A release with the single zone `Here`, which is `hours` ahead of UTC. */
function release(version: string, hours: number): TimeZones {
  const zone = fixedZone(hours * HOUR_MS);
  return { version, find: (name) => name === "Here" ? zone : null };
}

/** A store, and the planner of its current leader. All times are hours since `START_MS`. */
class Leader {
  readonly #disk = emptyStore();
  store = this.#disk.store;
  /** True while the quota or the disks have no room. */
  isFull = false;
  readonly warnings: string[] = [];
  /** The proposals that haven't reached the log yet. */
  proposals: Request[] = [];
  zones: TimeZones;
  planner: SchedulePlanner;
  #nowMs = START_MS;
  /** Tells the planner that its proposal has ended. */
  #settle: ((outcome: Result | Error) => void) | null = null;

  constructor(zones: TimeZones) {
    this.zones = zones;
    this.planner = this.#newPlanner();
  }

  /** Replaces the leader with a node that has other rules. */
  elect(zones: TimeZones): void {
    this.zones = zones;
    this.planner = this.#newPlanner();
  }

  /** Loads the store again from its rows, as a node does that restarts or gets a snapshot. */
  reload(): void {
    this.store = loadStore(this.#disk.rows, this.store.state, TEST_LIMITS);
    this.planner = this.#newPlanner();
  }

  declare(
    cron: string,
    { name = "job", timeZone = "Here", queue = QUEUE, everyMs = 0 } = {},
  ): void {
    const timing = { cron, timeZone, everyMs, pileUp: true };
    const message = enqueue(queue);
    const request = transact({ type: "schedule", message, name, ...timing });
    applyEntry(this.store, [request], this.#nowMs);
  }

  /** Sets the clock, and ticks until the planner has nothing left to do. */
  settleAt(hours: number): void {
    for (let ticks = 0; ticks < 100; ticks++) {
      this.tickAt(hours);
      if (this.proposals.length === 0 && !this.planner.isReviewing) return;
    }
    assert(false, "the planner never rests, so its group could not quiesce");
  }

  /** Sets the clock, and applies the waiting proposals. Without any, it ticks once. */
  tickAt(hours: number): void {
    this.#nowMs = START_MS + hours * HOUR_MS;
    this.#apply(this.proposals.splice(0));
    // A timer that has just got a deadline in the past expires with the next entry.
    this.#apply([]);
    if (this.#settle === null) this.planner.tick();
    else this.#endProposal({ type: "done" });
  }

  /** Lets the waiting proposal fail. */
  loseProposal(): void {
    this.proposals = [];
    this.#endProposal(new Error("lost"));
  }

  #endProposal(outcome: Result | Error): void {
    const settle = this.#settle;
    this.#settle = null;
    settle?.(outcome);
  }

  /** The next time of each schedule of a queue; null if it has none. */
  nextHours(queue = QUEUE): (number | null)[] {
    return this.store.queues.schedules(queue)
      .map(({ nextAtMs }) => nextAtMs ? (nextAtMs - START_MS) / HOUR_MS : null);
  }

  /** The times of the occurrences that were enqueued. */
  get enqueuedHours(): number[] {
    return messagesIn(this.store, "ready")
      .map(({ id }) => (Number(id.split("@")[1]) - START_MS) / HOUR_MS);
  }

  #apply(requests: readonly Request[]): void {
    const { store, isFull } = this;
    const commands = requests.map((request, id) => (
      { origin: 1, id, caller: ANONYMOUS, writeId: null, request }
    ));
    const times = { timeMs: this.#nowMs, wallTimeMs: this.#nowMs };
    const batch = { ...times, commands, isFull };
    applyAtOnce(store, { index: store.appliedIndex + 1, term: 1, batch });
  }

  #newPlanner(): SchedulePlanner {
    const nowMs = () => this.#nowMs;
    this.#settle = null;
    return new SchedulePlanner({
      core: { canPropose: true },
      store: () => this.store,
      isFull: () => this.isFull,
      clock: {
        get majorityWallMs() {
          return nowMs();
        },
      },
      outputs: {
        timeZones: () => this.zones,
        log: (_level, _text, fields) =>
          this.warnings.push(`${fields?.["reason"]}`),
      },
      propose: (request, settle) => {
        this.proposals.push(request);
        this.#settle = settle;
      },
    });
  }
}

Deno.test("schedule planner: newer rules correct all times, and older rules don't undo that", () => {
  const leader = new Leader(release("2026a", 0));
  const queues = Array.from({ length: 30 }, (_, index) => `queue:${index}/`);
  for (const queue of queues) {
    leader.declare("0 9 * * *", { queue, name: "fixed" });
    leader.declare("* 9 * * *", { queue, name: "wildcard" });
  }
  const assertAllAt = (hours: number) =>
    assertEquals(
      queues.flatMap((queue) => leader.nextHours(queue)),
      Array(60).fill(hours),
    );
  leader.settleAt(0);
  assertAllAt(9);
  leader.zones = release("2026b", 1);
  assert(leader.planner.isReviewing);
  leader.settleAt(1);
  assertAllAt(8);
  leader.elect(release("2026a", 0));
  leader.settleAt(2);
  assertAllAt(8);
  leader.elect(release("2026c", 2));
  leader.settleAt(3);
  assertAllAt(7);
});

Deno.test("schedule planner: a change of the rules neither loses nor repeats a fixed time", () => {
  const leader = new Leader(release("2026a", 0));
  leader.declare("0 9 * * *");
  leader.settleAt(0);
  // By the new rules, 9:00 has passed half an hour ago.
  leader.zones = release("2026b", 1);
  leader.settleAt(8.5);
  assertEquals([leader.enqueuedHours, leader.nextHours()], [[8], [32]]);
  // By the rules of this leader, 9:00 comes an hour after the second occurrence.
  leader.elect(release("2026a", 0));
  leader.settleAt(32);
  assertEquals([leader.enqueuedHours, leader.nextHours()], [[8, 32], [57]]);
  leader.settleAt(57);
  // By these rules, the day of the third occurrence still has its 9:00 ahead.
  leader.zones = release("2026c", -2);
  leader.settleAt(58);
  assertEquals([leader.enqueuedHours, leader.nextHours()], [[8, 32, 57], [83]]);
});

Deno.test("schedule planner: a late or a lost proposal leaves no outdated time", () => {
  const leader = new Leader(release("2026a", 0));
  leader.declare("0 9 * * *");
  leader.planner.tick();
  leader.zones = release("2026b", 1);
  leader.planner.tick();
  leader.settleAt(0);
  assertEquals(leader.nextHours(), [8]);
  leader.zones = release("2026c", 2);
  leader.planner.tick();
  leader.loseProposal();
  leader.settleAt(0);
  assertEquals(leader.nextHours(), [7]);
});

Deno.test("schedule planner: schedules wait for a leader that has their zone, and block no others", () => {
  const leader = new Leader(release("2026b", 1));
  for (let index = 0; index < 30; index++) {
    leader.declare("0 9 * * *", { name: `a${index}` });
  }
  leader.declare("0 23 2 * *", { name: "utc", timeZone: "" });
  leader.settleAt(0);
  leader.elect({ version: "2026c", find: () => null });
  leader.settleAt(1);
  assertEquals(leader.nextHours(), [...Array(30).fill(8), 47]);
  leader.settleAt(8);
  assertEquals(leader.nextHours(), [...Array(30).fill(null), 47]);
  assertEquals(leader.warnings.length, 1);
  assertMatch(leader.warnings[0]!, /"Here" isn't in tzdata 2026c/);
  leader.elect(release("2026b", 1));
  leader.settleAt(40);
  assertEquals(leader.enqueuedHours, [
    ...Array(30).fill(8),
    ...Array(30).fill(32),
  ]);
  assertEquals(leader.nextHours(), [...Array(30).fill(56), 47]);
});

/** A leader without room, with 30 cron schedules due at hour 9, and 30 intervals due at 24. */
function leaderWithOverdueSchedules(): Leader {
  const leader = new Leader(release("2026a", 0));
  leader.settleAt(1);
  for (let index = 0; index < 30; index++) {
    leader.declare("0 9 * * *", { name: `cron${index}` });
    const interval = { everyMs: 24 * HOUR_MS, timeZone: "" };
    leader.declare("", { ...interval, name: `interval${index}` });
  }
  leader.settleAt(1);
  leader.isFull = true;
  leader.tickAt(24);
  return leader;
}

const OVERDUE_HOURS = [...Array(30).fill(9), ...Array(30).fill(24)];

/** Makes room, and checks that each overdue schedule occurs once, and then goes on. */
function assertOccursOnce(leader: Leader, nextCronHours = 105): void {
  leader.isFull = false;
  leader.settleAt(100);
  assertEquals(leader.enqueuedHours.sort((a, b) => a - b), OVERDUE_HOURS);
  assertEquals(leader.nextHours(), [
    ...Array(30).fill(nextCronHours),
    ...Array(30).fill(120),
  ]);
}

Deno.test("schedule planner: overdue schedules write nothing until there is room", () => {
  const leader = leaderWithOverdueSchedules();
  const { revision } = leader.store;
  for (let hours = 25; hours < 100; hours++) {
    leader.tickAt(hours);
    assertEquals([leader.store.revision, leader.proposals], [revision, []]);
    assert(leader.planner.isReviewing, "the group would not notice the room");
  }
  // More keys could keep a quota of keys used up for ever.
  assertEquals(leader.store.usage.metrics.keys, 2 * 60);
  assertEquals(leader.nextHours(), OVERDUE_HOURS);
  assertOccursOnce(leader);
});

Deno.test("schedule planner: overdue schedules outlast a restart and new rules of time zones", () => {
  for (const ticksWithoutRoom of [0, 10]) {
    const leader = leaderWithOverdueSchedules();
    leader.zones = release("2026b", 1);
    leader.reload();
    for (let tick = 0; tick < ticksWithoutRoom; tick++) leader.tickAt(50);
    assertOccursOnce(leader, 104);
  }
});

Deno.test("schedule planner: a lost, late or repeated proposal neither loses nor repeats an overdue schedule", () => {
  const leader = leaderWithOverdueSchedules();
  const { revision } = leader.store;
  leader.isFull = false;
  leader.tickAt(100);
  // The room is gone again before the proposal reaches the log.
  leader.isFull = true;
  leader.tickAt(100);
  assertEquals(leader.store.revision, revision);
  leader.isFull = false;
  leader.tickAt(100);
  leader.loseProposal();
  leader.tickAt(100);
  leader.proposals.push(...leader.proposals);
  assertOccursOnce(leader);
});

/** Gives each of `count` tenants a schedule, and returns their queues. */
function declareTenants(
  leader: Leader,
  { count, cronOf }: { count: number; cronOf: (at: number) => string },
): string[] {
  return Array.from({ length: count }, (_, at) => {
    const queue = `t${at}/queue:sync/`;
    leader.declare(cronOf(at), { queue });
    return queue;
  });
}

Deno.test("schedule planner: a leader that is behind serves all tenants in turn, also across restarts", () => {
  for (const restarts of [false, true]) {
    const leader = new Leader(release("2026a", 0));
    const queues = declareTenants(leader, {
      count: 60,
      cronOf: (at) => `${at} * * * *`,
    });
    // A step plans a third of the schedules, which are due again before the next step.
    for (let step = 0; step <= 6; step++) {
      if (restarts) leader.reload();
      leader.tickAt(2 * step);
    }
    const jobs = queues.map((queue) =>
      leader.store.queues.status(queue, 0).ready
    );
    assertEquals(jobs, Array(60).fill(2));
  }
});

Deno.test("schedule planner: one tick plans 1,001 tenants, in bounded steps that follow each other", () => {
  const leader = new Leader(release("2026a", 0));
  const queues = declareTenants(leader, {
    count: 1001,
    cronOf: () => "0 9 * * *",
  });
  const steps: number[] = [];
  leader.planner.tick();
  while (leader.proposals[0]?.type === "planSchedules") {
    steps.push(leader.proposals[0].occurrences.length);
    leader.planner.tick();
    assertEquals(leader.proposals.length, 1);
    leader.tickAt(0);
  }
  assertEquals(steps, [...Array(4).fill(250), 1]);
  assertEquals(
    queues.flatMap((queue) => leader.nextHours(queue)),
    Array(1001).fill(9),
  );
});

Deno.test("schedules: one log entry lets only some schedules occur, the longest due first", () => {
  const leader = new Leader(release("2026a", 0));
  const queues = declareTenants(leader, {
    count: 250,
    cronOf: (at) => at < 150 ? "0 9 * * *" : "0 8 * * *",
  });
  leader.settleAt(0);
  const served = () =>
    queues.filter((queue) => leader.store.queues.status(queue, 0).ready === 1);
  const nowMs = START_MS + 10 * HOUR_MS;
  applyEntry(leader.store, [], nowMs);
  assertEquals(served(), queues.slice(150));
  assertEquals(leader.store.timers.dueWallMs, START_MS + 9 * HOUR_MS);
  leader.reload();
  leader.settleAt(10);
  assertEquals(served(), queues);
});
