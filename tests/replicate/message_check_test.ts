/** Checks that no message can make a replica fail an assertion. */

import { assertEquals, assertStringIncludes } from "@std/assert";
import * as fc from "fast-check";
import "../harness/seed.ts";
import type { CoreMessage, Input } from "../../replicate/effect.ts";
import { simpleConfiguration } from "../../replicate/members.ts";
import { impossibleReason } from "../../replicate/message_check.ts";
import { startReplica, THREE } from "./cluster.ts";

/** A replica that handles inputs as a group does. A snapshot stays uninstalled. */
function startHost() {
  const { replica, disk, step: stepCore } = startReplica();
  function step(input: Input): void {
    if (input.type === "message" && impossibleReason(input.message, replica)) {
      return;
    }
    for (const effect of stepCore(input)) {
      if (effect.type === "persist") {
        const index = disk.lastIndex;
        step({ type: "persisted", index, term: disk.term(index) });
      } else if (effect.type === "apply") {
        step({ type: "applied", index: effect.entries.at(-1)!.index });
      }
    }
  }
  return { replica, step };
}

/** Small numbers, which often match the state, and huge ones. */
const number = fc.oneof(
  { weight: 9, arbitrary: fc.nat(6) },
  fc.constantFrom(2 ** 24, 2 ** 53 - 2, 2 ** 53 - 1),
);
const member = fc.constantFrom("2", "3", "4");
const configuration = fc.constantFrom(
  THREE,
  simpleConfiguration(["1", "2"], ["4"]),
  { voters: [], votersOutgoing: [], learners: [], learnersNext: [] },
  { ...THREE, voters: ["3", "2"] },
  { ...THREE, learners: ["1"] },
);
const entry = fc.record({
  index: number,
  term: number,
  type: fc.constantFrom("empty", "batch", "configuration"),
  data: fc.constant(new Uint8Array(3)),
  configuration,
});
/** Consecutive entries, or any. */
const entries = fc.oneof(
  fc.array(entry, { maxLength: 3 }),
  fc.tuple(number, fc.array(entry, { maxLength: 3 })).map(([first, list]) =>
    list.map((entry, i) => ({ ...entry, index: first + i }))
  ),
);
const message = fc.record({
  from: member,
  to: fc.constant("1"),
  term: number,
  type: fc.constantFrom(
    ...["append", "appendReply", "appendReject", "heartbeat"],
    ...["heartbeatReply", "vote", "voteReply", "timeoutNow", "readIndex"],
    ...["readIndexReply", "snapshot", "transferLeadership"],
  ),
  previousIndex: number,
  previousTerm: number,
  entries,
  commit: number,
  index: number,
  hintIndex: number,
  hintTerm: number,
  lastIndex: number,
  lastTerm: number,
  readRound: number,
  preVote: fc.boolean(),
  granted: fc.boolean(),
  transfer: fc.boolean(),
  id: number,
  target: fc.option(member),
  meta: fc.record({ index: number, term: number, configuration }),
});
const input = fc.oneof(
  {
    weight: 6,
    arbitrary: message.map((message) => ({ type: "message", message })),
  },
  fc.constant({ type: "tick" }),
  fc.constant({ type: "campaign" }),
  fc.constant({ type: "propose", data: new Uint8Array(5) }),
  fc.constant({ type: "flush", announceCommit: 0 }),
  fc.nat(1000).map((id) => ({ type: "read", id })),
);

Deno.test("message check: no message makes a replica fail an assertion", async () => {
  await fc.assert(
    fc.property(fc.array(input, { maxLength: 60 }), (inputs) => {
      const host = startHost();
      const reads = new Set<number>();
      for (const input of inputs as unknown as Input[]) {
        // The group never uses the id of a read twice.
        if (input.type === "read" && reads.size === reads.add(input.id).size) {
          continue;
        }
        host.step(input);
      }
    }),
    { numRuns: 1500 },
  );
});

Deno.test("message check: a leader without a committed entry is refused", () => {
  const host = startHost();
  const append = {
    type: "append",
    from: "2",
    to: "1",
    term: 2,
    previousIndex: 0,
    previousTerm: 0,
    entries: [{ index: 1, term: 2, type: "empty" }],
    commit: 1,
  } as const satisfies CoreMessage;
  host.step({ type: "message", message: append });
  assertEquals(host.replica.commit, 1);
  const next = { ...append, from: "3", term: 3, previousIndex: 1 };
  const right = { ...next, previousTerm: 2, entries: [] };
  assertEquals(impossibleReason(right, host.replica), null);
  const wrong = { ...next, previousTerm: 1, entries: [] };
  const reason = impossibleReason(wrong, host.replica) ?? "";
  assertStringIncludes(reason, "lost acknowledged writes");
});

Deno.test("message check: one message can't use up the terms", () => {
  const host = startHost();
  const vote = {
    type: "vote",
    from: "2",
    to: "1",
    term: 2 ** 53 - 1,
    preVote: false,
    lastIndex: 9,
    lastTerm: 9,
    transfer: true,
  } as const satisfies CoreMessage;
  host.step({ type: "message", message: vote });
  assertEquals(host.replica.term, 1);
  host.step({ type: "message", message: { ...vote, term: 1000 } });
  assertEquals(host.replica.term, 1000);
});
