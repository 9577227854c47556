import { assert, assertEquals } from "@std/assert";
import type { CoreMessage } from "../../replicate/effect.ts";
import { needs } from "../harness/needs.ts";
import { Random } from "../sim/random.ts";
import { type Event, Machine } from "./machine.ts";
import { endStage, stageOf } from "./messages.ts";
import {
  eventsOf,
  KINDS,
  MEMBERS,
  type Scenario,
  SCENARIOS,
  setupOf,
} from "./scenarios.ts";
import { Search } from "./search.ts";
import { StateTable } from "./state_table.ts";
import { traceText } from "./trace.ts";

/** The part of each scenario that is explored here. `deno task sim explore` explores all of it. */
const STATES = 300;

for (const scenario of SCENARIOS) {
  Deno.test(`explore: ${scenario.name}: ${scenario.what}`, () => {
    const search = new Search(scenario);
    const { violation, states } = search.run({
      depth: Infinity,
      states: STATES,
    });
    if (violation !== null) throw new Error(traceText(violation, search.steps));
    assert(states > 100);
  });
}

/** Runs three replicas with random events, and calls `turn` instead of performing each one. */
function runAtRandom(
  { seed, scenario }: { seed: number; scenario: Scenario },
  turn: (machine: Machine, event: Event) => void,
): void {
  const random = new Random(seed);
  const setup = setupOf(scenario);
  const machines = MEMBERS.map((id) => new Machine(id, setup));
  const messages: CoreMessage[] = [];
  for (let i = 0; i < 60; i += 1) {
    const member = random.below(MEMBERS.length);
    const inbox = messages.filter((message) => message.to === MEMBERS[member]);
    const kind = random.pick(KINDS);
    if (kind === "read" && !setup.hasReads) continue;
    const events = eventsOf(kind, {
      scenario,
      member: MEMBERS[member]!,
      left: i,
    });
    const event: Event | undefined = inbox.length > 0 && random.chance(850)
      ? { type: "receive", messages: [random.pick(inbox.slice(-6))] }
      : random.pick(events);
    if (event === undefined) continue;
    turn(machines[member]!, event);
    messages.push(...machines[member]!.sent as CoreMessage[]);
  }
}

/**
 * Fields that no `dump` has: they never change, refer to parts that are dumped elsewhere, are
 * derived from other fields, or cache the disk.
 */
const OMITTED: readonly string[] = [
  "replicate.ts #options",
  "replicate.ts #outbox",
  "replicate.ts #writer",
  "replicate/follower.ts #host",
  "replicate/log_writer.ts #parts",
  "replicate/outbox.ts #sender",
  "replicate/outbox.ts #effects", // Replaced by each step.
  "replicate/election.ts #ticksMin",
  "replicate/leader.ts #host",
  "replicate/leader.ts #options",
  "replicate/log.ts #storage",
  "replicate/log.ts #recentBytesMax",
  "replicate/log.ts #recent",
  "replicate/log.ts #recentFirst",
  "replicate/log.ts #recentBytes",
  "replicate/progress.ts #limits",
  // Only thrifty flushes depend on it. The search has none, because it delays messages itself.
  "replicate/read_index.ts #confirmed",
];

needs(
  ["read"],
  "explore: the fields of the Raft core are private, and in its dump",
  () => {
    const files = [...Deno.readDirSync("replicate")].map(({ name }) =>
      `replicate/${name}`
    );
    const omitted: string[] = [];
    for (const path of ["replicate.ts", ...files]) {
      const text = Deno.readTextFileSync(path);
      for (const [body] of text.matchAll(/^(?:export )?class .*?^\}/gms)) {
        const [dump = ""] = body.match(/^ {2}dump\(\) \{.*?^ {2}\}/ms) ?? [];
        // Also finds fields without a `#`, which then count as omitted.
        const fields = body.matchAll(/^ {2}(?:\w+ )*(#?\w+)[?!]?(?::| =|;)/gm);
        for (const [, field = ""] of fields) {
          const isDumped = field.startsWith("#") &&
            new RegExp(`this\\.${field}\\b`).test(dump);
          if (!isDumped) omitted.push(`${path} ${field}`);
        }
      }
    }
    assertEquals(omitted.sort(), OMITTED.toSorted());
  },
);

Deno.test("explore: replicas with the same text react in the same way", () => {
  let repeated = 0;
  for (const scenario of SCENARIOS) {
    const reactions = new Map<string, string>();
    for (let seed = 1; seed <= 10; seed += 1) {
      runAtRandom({ seed, scenario }, (machine, event) => {
        const before = `${machine.text()} ${JSON.stringify(event)}`;
        machine.perform({ event, crashBeforeSync: 0 });
        const after = `${machine.text()} ${JSON.stringify(machine.sent)}`;
        const known = reactions.get(before);
        if (known !== undefined) repeated += 1;
        assertEquals(after, known ?? after, before);
        reactions.set(before, after);
      });
    }
  }
  assert(repeated > 100, `only ${repeated} turns were repeated`);
});

Deno.test("explore: messages that the search drops have no effect", () => {
  let dropped = 0;
  for (let seed = 1; seed <= 100; seed += 1) {
    const scenario = SCENARIOS[seed % SCENARIOS.length]!;
    runAtRandom({ seed, scenario }, (machine, event) => {
      const isDropped = event.type === "receive" &&
        stageOf(machine.replica) >= endStage(event.messages[0]!);
      const before = machine.text();
      machine.perform({ event, crashBeforeSync: 0 });
      if (!isDropped) return;
      dropped += 1;
      assertEquals(machine.text(), before);
      assertEquals(machine.sent, []);
    });
  }
  assert(dropped > 100, `only ${dropped} messages were dropped`);
});

Deno.test("explore: a state with fewer messages is not a new one", () => {
  const includes = (set: number, other: number) => (set & other) === other;
  const table = new StateTable(includes);
  const row = (key: number, ...messages: number[]) =>
    Uint32Array.from([key, key >> 3, 7, 7, 7, ...messages]);
  // Enough rows for several chunks, and for a larger table of hashes.
  const keys = 50_000;
  for (let key = 0; key < keys; key += 1) {
    assert(table.add(row(key, 1, 3, 4), key));
  }
  for (let key = 0; key < keys; key += 1000) {
    assert(!table.add(row(key, 1, 3, 4), 0));
    assert(!table.add(row(key, 0, 2, 4), 0));
    assert(table.add(row(key, 2, 0, 0), 0));
    assert(!table.isCovered(key));
    assert(table.add(row(key, 3, 3, 4), 0));
    assert(table.isCovered(key));
    assert(!table.add(row(key, 2, 3, 4), 0));
  }
  assertEquals(table.size, keys + 2 * keys / 1000);
  const found = row(0, 0, 0, 0);
  table.read(keys - 1, found);
  assertEquals(found, row(keys - 1, 1, 3, 4));
  assertEquals(table.parent(keys - 1), keys - 1);
});
