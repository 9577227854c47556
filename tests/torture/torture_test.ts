/** Tests of the torture test: its checks on small histories. */

import { assert, assertEquals, assertThrows } from "@std/assert";
import { AssertionError } from "../../base/errors.ts";
import { Random } from "../sim/random.ts";
import { Availability } from "./availability.ts";
import { ClockDifference } from "./clock.ts";
import { checkRecords, checkRound, readRound } from "./checker.ts";
import { Deck, type FaultKind, FAULTS } from "./nemesis.ts";
import {
  type Account,
  COUNTER_KEYS,
  type Event,
  type Request,
  type Response,
  type TortureRecord,
} from "./record.ts";

const NONE: Account = ["", 0];

const put = (
  revision: number,
  version = 1,
) => ({ type: "put", revision, version } as const);
const got = (value: string, modRevision: number): Response => ({
  type: "got",
  value,
  modRevision,
});
/** The version is 0 if the comparison failed. */
const compared = (revision: number, version: number): Response => ({
  type: "compared",
  revision,
  succeeded: version > 0,
  version,
});
const balances = (revision: number, ...written: Account[]): Response => ({
  type: "balances",
  revision,
  accounts: [...written, ...Array(5 - written.length).fill(NONE)],
});

/** The records of a small round. Each test modifies them. */
interface Scenario {
  /**
   * The id, start, end, request and response of each operation. The response is null if the outcome
   * is unknown, and an error code if the operation failed.
   */
  operations: [string, number, number, Request, Response | string | null][];
  /** In the order of the log. */
  events: Event[];
  /** The history of the second node. Default: `events`. */
  otherEvents?: Event[];
  watches: { watch: string; prefix: string; from: number; events: Event[] }[];
  finals: [key: string, value: string, version: number][];
  killed: string[];
}

const REGISTER = "t/r/0/0";
const [PUTS, SETS] = COUNTER_KEYS;
const MARKED = ["t/b/end", "t/c/end", "t/r/end"];
const AFTER: Account[] = [["90 w.0-6", 4], ["110 w.0-6", 4]];

/** One operation of each kind, with correct responses. */
const OPERATIONS: Scenario["operations"] = [
  [
    "w.0-1",
    0,
    1,
    { type: "put", key: REGISTER, value: "w.0-1" },
    { ...put(1), previous: "" },
  ],
  ["w.0-2", 2, 3, { type: "get", key: REGISTER }, got("w.0-1", 1)],
  ["w.0-3", 4, 5, {
    type: "compareAndSet",
    key: REGISTER,
    expected: "w.0-1",
    value: "w.0-3",
  }, compared(2, 2)],
  [
    "w.0-4",
    6,
    7,
    { type: "delete", key: REGISTER },
    { type: "deleted", revision: 3, deleted: 1, previous: "w.0-3" },
  ],
  ["w.0-5", 8, 9, { type: "balances", bank: "0", list: false }, balances(3)],
  [
    "w.0-6",
    10,
    11,
    {
      type: "transfer",
      bank: "0",
      accounts: [0, 1],
      modRevisions: [0, 0],
      values: ["90 w.0-6", "110 w.0-6"],
    },
    { type: "transferred", revision: 4, succeeded: true, accounts: [] },
  ],
  [
    "w.0-7",
    12,
    13,
    { type: "balances", bank: "0", list: true },
    balances(0, ...AFTER),
  ],
  ["w.0-8", 14, 15, { type: "put", key: PUTS, value: "w.0-8" }, put(5)],
  ["w.0-9", 16, 17, { type: "put", key: PUTS, value: "w.0-9" }, null],
  ["w.0-10", 18, 19, { type: "get", key: SETS }, got("", 0)],
  ["w.0-11", 20, 21, {
    type: "increment",
    key: SETS,
    modRevision: 0,
    value: "w.0-11",
  }, compared(7, 1)],
  ["h.0-1", 100, 101, { type: "mark", keys: MARKED, value: "h.0-1" }, put(8)],
  [
    "h.0-2",
    102,
    103,
    { type: "mark", keys: ["t/end"], value: "h.0-2" },
    put(9),
  ],
];

/** The history that results from {@linkcode OPERATIONS}. */
const EVENTS: Event[] = [
  [1, REGISTER, "w.0-1", 1],
  [2, REGISTER, "w.0-3", 2],
  [3, REGISTER, null, 0],
  [4, "t/b/0/0", "90 w.0-6", 1],
  [4, "t/b/0/1", "110 w.0-6", 1],
  [5, PUTS, "w.0-8", 1],
  [6, PUTS, "w.0-9", 2],
  [7, SETS, "w.0-11", 1],
  ...MARKED.map((key): Event => [8, key, "h.0-1", 1]),
  [9, "t/end", "h.0-2", 1],
];

function validScenario(): Scenario {
  const below = (prefix: string, from: number) => ({
    prefix,
    from,
    events: EVENTS.filter(([revision, key]) =>
      revision >= from && key.startsWith(prefix)
    ),
  });
  return structuredClone({
    operations: OPERATIONS,
    events: EVENTS,
    watches: [
      { watch: "w.0/watch", ...below("t/", 2) },
      { watch: "w.1/watch", ...below("t/b/", 1) },
    ],
    finals: [[PUTS, "w.0-9", 2], [SETS, "w.0-11", 1]],
    killed: [],
  });
}

function recordsOf(
  scenario: Scenario,
  database = "default",
): TortureRecord[] {
  const { operations, events, otherEvents = events, watches } = scenario;
  return [
    ...operations.flatMap(([op, call, end, request, response]) => {
      const records: TortureRecord[] = [{
        t: "call",
        database,
        op,
        at: call,
        request,
      }];
      if (response === null) return records;
      const outcome = typeof response === "string"
        ? { type: "failed", code: response, message: "" } as const
        : { type: "ok", response } as const;
      records.push({ t: "return", database, op, at: end, outcome });
      return records;
    }),
    ...watches.flatMap(({ watch, prefix, from, events }): TortureRecord[] => [
      { t: "watch", database, watch, prefix, from },
      { t: "events", database, watch, events },
    ]),
    ...scenario.killed.map((worker): TortureRecord => ({
      t: "killed",
      worker,
    })),
    { t: "history", database, node: "node1", events },
    { t: "history", database, node: "node2", events: otherEvents },
    ...scenario.finals.map(([key, value, version]): TortureRecord => ({
      t: "final",
      database,
      node: "node1",
      key,
      value,
      version,
    })),
  ];
}

function checksOf(scenario: Scenario): string[] {
  const { violations } = checkRound(readRound(recordsOf(scenario)));
  return [...new Set(violations.map(({ check }) => check))];
}

function setResponse(
  scenario: Scenario,
  name: string,
  response: Response | string | null,
) {
  const operation = scenario.operations.find(([op]) => op === name);
  assert(operation !== undefined, name);
  operation[4] = response;
}

/** Removes events from the history and all watches. */
function remove(scenario: Scenario, gone: (event: Event) => boolean): void {
  const keep = (event: Event) => !gone(event);
  scenario.events = scenario.events.filter(keep);
  for (const watch of scenario.watches) {
    watch.events = watch.events.filter(keep);
  }
}

/** Adds an event to the history and all matching watches. */
function insert(scenario: Scenario, event: Event): void {
  const into = (events: Event[]) => {
    const at = events.findIndex(([revision]) => revision > event[0]);
    events.splice(at, 0, event);
  };
  into(scenario.events);
  for (const { prefix, events } of scenario.watches) {
    if (event[1].startsWith(prefix)) into(events);
  }
}

/** Adds an operation after all others of the worker. */
function add(
  scenario: Scenario,
  request: Request,
  response: Response | string,
): void {
  scenario.operations.push(["w.0-12", 30, 31, request, response]);
}

/** Adds the increments of another client, with their results; null for an unknown outcome. */
function count(scenario: Scenario, values: readonly (number | null)[]): void {
  for (const [at, value] of values.entries()) {
    scenario.operations.push([
      `w.1-${at + 1}`,
      2 * at,
      2 * at + 1,
      { type: "add", sum: "sums/w.1" },
      value === null ? null : { type: "added", value },
    ]);
  }
}

const GOOD: Record<string, (scenario: Scenario) => void> = {
  "unknown increments with and without an effect": (scenario) =>
    count(scenario, [1, null, 2, null, 4]),
  "one operation of each kind": () => {},
  "an unknown write that never took effect": (scenario) => {
    remove(scenario, ([revision]) => revision === 6);
    scenario.finals[0] = [PUTS, "w.0-8", 1];
  },
  "an unknown transfer that took effect": (scenario) => {
    setResponse(scenario, "w.0-6", null);
  },
  "an unknown delete that took effect": (scenario) => {
    setResponse(scenario, "w.0-4", null);
  },
  "a failed write without effect": (scenario) => {
    add(
      scenario,
      { type: "put", key: "t/r/0/1", value: "w.0-12" },
      "NO_LEADER",
    );
  },
  "an incomplete watch of a killed process": (scenario) => {
    scenario.watches[0]!.events.length = 3;
    scenario.killed = ["w"];
  },
  "a failed comparison": (scenario) => {
    add(scenario, {
      type: "compareAndSet",
      key: REGISTER,
      expected: "w.0-1",
      value: "w.0-12",
    }, compared(7, 0));
  },
};

for (const [name, change] of Object.entries(GOOD)) {
  Deno.test(`torture: accepts ${name}`, () => {
    const scenario = validScenario();
    change(scenario);
    const { violations } = checkRound(readRound(recordsOf(scenario)));
    assertEquals(violations, []);
  });
}

const ONCE = "writes take effect once";
const SERIAL = "transactions are serializable";
const WATCHES = "watches deliver each change once";
const HISTORY = "nodes have the same valid history";
const END = "the final state matches the history";

/** A modification, and the checks that must fail. */
const BAD: Record<string, [(scenario: Scenario) => void, string[]]> = {
  "an increment that counted twice": [
    (scenario) => count(scenario, [1, 3]),
    ["increments count once"],
  ],
  "an unknown increment that counted after a later increment": [
    (scenario) => count(scenario, [1, null, 2, 4]),
    ["increments count once"],
  ],
  "an unknown write that took effect after a later write": [(scenario) => {
    const put = { type: "put", key: PUTS, value: "w.0-9" } as const;
    scenario.operations = scenario.operations.filter(([op]) => op !== "w.0-9");
    scenario.operations.unshift(["w.0-9", -2, -1, put, null]);
  }, ["a write that was given up follows no later write"]],
  "a lost write": [
    (scenario) => remove(scenario, ([revision]) => revision === 7),
    [ONCE, END],
  ],
  "a write that was applied twice": [(scenario) => {
    insert(scenario, [7, PUTS, "w.0-9", 3]);
    scenario.finals[0] = [PUTS, "w.0-9", 3];
  }, [ONCE, END]],
  "an effect of a failed write": [
    (scenario) => setResponse(scenario, "w.0-11", "NO_LEADER"),
    [ONCE, END],
  ],
  "an effect of a failed comparison": [(scenario) => {
    setResponse(scenario, "w.0-11", compared(7, 0));
  }, [ONCE, END]],
  "a change without a request": [
    (scenario) => insert(scenario, [7, "t/r/0/2", "w.9-9", 1]),
    [ONCE],
  ],
  "a delete without a request": [(scenario) => {
    setResponse(scenario, "w.0-4", "NO_LEADER");
    add(scenario, { type: "delete", key: REGISTER }, "NO_LEADER");
  }, [ONCE]],
  "an acknowledged delete without an effect": [
    (scenario) => remove(scenario, ([revision]) => revision === 3),
    [ONCE],
  ],
  "half a transaction": [(scenario) => {
    remove(scenario, ([, key]) => key === "t/b/0/1");
  }, [ONCE]],
  "a transaction in two revisions": [(scenario) => {
    remove(scenario, ([, key]) => key === "t/b/0/1");
    insert(scenario, [5, "t/b/0/1", "110 w.0-6", 1]);
  }, [ONCE]],
  "a response with a wrong version": [(scenario) => {
    setResponse(scenario, "w.0-8", put(5, 2));
  }, [ONCE]],
  "a stale read of a register": [(scenario) => {
    add(scenario, { type: "get", key: REGISTER }, got("w.0-3", 2));
  }, ["each key is linearizable"]],
  "a put that returns a wrong previous value": [(scenario) => {
    setResponse(scenario, "w.0-1", { ...put(1), previous: "w.0-3" });
  }, ["each key is linearizable"]],
  "a stale read of a counter": [(scenario) => {
    add(scenario, { type: "get", key: PUTS }, got("", 0));
  }, ["reads are current"]],
  "a read of a value that never existed": [(scenario) => {
    add(scenario, { type: "get", key: PUTS }, got("w.9-9", 6));
  }, ["reads are current"]],
  "a read between the two writes of a transfer": [(scenario) => {
    setResponse(scenario, "w.0-7", balances(4, ["90 w.0-6", 4]));
  }, ["the sum of a bank is constant", SERIAL]],
  "a stale read of a bank": [(scenario) => {
    setResponse(scenario, "w.0-7", balances(0));
  }, [SERIAL]],
  "a read of a bank with an old revision": [(scenario) => {
    setResponse(scenario, "w.0-7", balances(3, ...AFTER));
  }, ["revisions follow real time", SERIAL]],
  "a transfer that compares a wrong revision": [(scenario) => {
    const [, , , request] = scenario.operations[5]!;
    assert(request.type === "transfer");
    scenario.operations[5]![3] = { ...request, modRevisions: [0, 3] };
  }, [SERIAL]],
  "revisions that contradict real time": [(scenario) => {
    const [first, , , , , , , eighth] = scenario.operations;
    [first![1], first![2], eighth![1], eighth![2]] = [15.2, 15.4, -2, -1];
    for (const at of [1, 2, 3]) {
      scenario.operations[at]![1] += 20;
      scenario.operations[at]![2] += 20;
    }
  }, ["revisions follow real time"]],
  "a gap in a watch": [
    (scenario) => scenario.watches[0]!.events.splice(2, 1),
    [WATCHES],
  ],
  "a watch that repeats an event": [(scenario) => {
    const { events } = scenario.watches[0]!;
    events.splice(2, 0, events[2]!);
  }, [WATCHES]],
  "a watch out of order": [(scenario) => {
    const { events } = scenario.watches[0]!;
    [events[1], events[2]] = [events[2]!, events[1]!];
  }, [WATCHES]],
  "a watch that stops early": [
    (scenario) => scenario.watches[1]!.events.pop(),
    [WATCHES],
  ],
  "a killed watch with a gap": [(scenario) => {
    scenario.watches[0]!.events.splice(1, 1);
    scenario.killed = ["w"];
  }, [WATCHES]],
  "nodes with different histories": [(scenario) => {
    scenario.otherEvents = scenario.events.map((event) =>
      event[0] === 5 ? [5, PUTS, "w.0-7", 1] : event
    );
  }, [HISTORY]],
  "a node with an incomplete history": [
    (scenario) => scenario.otherEvents = scenario.events.slice(1),
    [HISTORY],
  ],
  "a wrong version": [(scenario) => {
    const wrong = (event: Event): Event =>
      event[0] === 2 ? [2, event[1], event[2], 3] : event;
    scenario.events = scenario.events.map(wrong);
    scenario.watches[0]!.events = scenario.watches[0]!.events.map(wrong);
  }, [HISTORY, ONCE]],
  "a history without the last write": [
    (scenario) => remove(scenario, ([revision]) => revision === 9),
    [ONCE, END],
  ],
  "a node with a different final value": [
    (scenario) => scenario.finals[0] = [PUTS, "w.0-8", 1],
    [END],
  ],
  "an error that no fault can cause": [(scenario) => {
    add(
      scenario,
      { type: "put", key: "t/r/0/1", value: "w.0-12" },
      "REVISION_FUTURE",
    );
  }, ["errors are explained by faults"]],
};

for (const [name, [change, expected]] of Object.entries(BAD)) {
  Deno.test(`torture: detects ${name}`, () => {
    const scenario = validScenario();
    change(scenario);
    assertEquals(checksOf(scenario), expected);
  });
}

Deno.test("torture: reports a missing history, and violations found during the round", () => {
  const records = recordsOf(validScenario()).filter(({ t }) => t !== "history");
  const seen = { t: "violation", check: "seen", text: "there" } as const;
  const { violations } = checkRecords([
    roundOf(["default"]),
    ...records,
    seen,
  ]);
  const checks = violations.map(({ check }) => check);
  assertEquals(checks, ["seen", `default: ${HISTORY}`]);
});

function roundOf(databases: readonly string[]): TortureRecord {
  return { t: "round", round: 0, nodes: 3, databases, settings: {} };
}

Deno.test("torture: checks each database by itself", () => {
  const stale = validScenario();
  stale.finals[0] = [PUTS, "w.0-8", 1];
  const { violations, counts } = checkRecords([
    roundOf(["default", "orders", "events"]),
    ...recordsOf(validScenario()),
    ...recordsOf(stale, "orders"),
  ]);
  assertEquals(
    [...new Set(violations.map(({ check }) => check))],
    [`orders: ${END}`, `events: ${HISTORY}`],
  );
  assertEquals(counts, { ok: 24, failed: 0, unknown: 2 });
});

Deno.test("torture: fails if a search gives up", () => {
  const { violations } = checkRound(readRound(recordsOf(validScenario())), 2);
  const checks = violations.map(({ check }) => check);
  assertEquals(checks, ["each key is linearizable", SERIAL]);
});

Deno.test("torture: counts operations by outcome", () => {
  const { counts, events, steps } = checkRound(
    readRound(recordsOf(validScenario())),
  );
  assertEquals(counts, { ok: 12, failed: 0, unknown: 1 });
  assertEquals(events, 12);
  assert(steps > 0);
});

Deno.test("torture: converted times include the uncertainty of the clocks", () => {
  const clock = new ClockDifference();
  // The other clock is 1000 ms behind.
  clock.note({ sentMs: 1100, theirsMs: 105, receivedMs: 1120 });
  clock.note({ sentMs: 1200, theirsMs: 201, receivedMs: 1206 });
  assert(Math.abs(clock.uncertaintyMs - 6) < 0.1);
  for (const theirs of [0, 300]) {
    assert(clock.earliest(theirs) <= theirs + 1000);
    assert(clock.latest(theirs) >= theirs + 1000);
  }
  assertThrows(
    () => clock.note({ sentMs: 1300, theirsMs: 250, receivedMs: 1310 }),
    AssertionError,
    "drift",
  );
});

Deno.test("torture: measures availability separately while a majority has no faults", () => {
  const availability = new Availability(3, 0);
  availability.touch(["node1"], 0);
  availability.acknowledged(10);
  availability.acknowledged(310);
  availability.touch(["node2"], 320);
  availability.acknowledged(2310);
  availability.release(["node2"], 2400);
  availability.acknowledged(5310);
  assertEquals(availability.longestMs, 3000);
  assertEquals(availability.longestUntouchedMs, 300);
  availability.acknowledged(8000);
  availability.acknowledged(8500);
  assertEquals(availability.longestUntouchedMs, 500);
});

Deno.test("torture: the deck has each kind of fault once", () => {
  const all: FaultKind[] = Object.values(FAULTS).flat();
  const deck = new Deck(new Random(1));
  for (let round = 0; round < 3; round++) {
    const dealt = all.map(() => deck.deal(() => true));
    assertEquals(new Set(dealt).size, all.length);
  }
  const odd = new Deck(new Random(1));
  for (let at = 0; at < 5; at++) {
    assertEquals(odd.deal((kind) => kind === "wipe"), "wipe");
  }
});
