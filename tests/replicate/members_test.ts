import { assert, assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import {
  changeConfiguration,
  committedIndex,
  ConfigurationHistory,
  hasQuorum,
  leaveJoint,
  MEMBERS_MAX,
  placeOf,
  simpleConfiguration,
  voteResult,
} from "../../replicate/members.ts";
import type {
  Configuration,
  ConfigurationChange,
  MemberId,
} from "../../replicate/message.ts";

const abc = simpleConfiguration(["c", "a", "b"], ["l"]);

/** Majorities of both {b c d} and {a b c} must agree. */
const joint: Configuration = {
  voters: ["b", "c", "d"],
  votersOutgoing: ["a", "b", "c"],
  learners: [],
  learnersNext: ["a"],
};

function matches(text: string): (id: MemberId) => number {
  const of = new Map(
    text.split(" ").map((part) => {
      const [id = "", index] = part.split("=");
      return [id, Number(index)];
    }),
  );
  return (id) => of.get(id) ?? 0;
}

function at(member: MemberId, address: string) {
  return { member, address };
}

function votes(text: string): Map<MemberId, boolean> {
  return new Map(
    text.split(" ").filter(Boolean).map((v) => [v[1]!, v[0] === "+"]),
  );
}

Deno.test("committedIndex is the highest index that more than half have", () => {
  for (let seed = 0; seed < 2000; seed += 1) {
    const count = 1 + seed % 7;
    const voters = Array.from({ length: count }, (_, i) => `${i}`);
    const match = voters.map((_, i) => (seed * (i + 3) * 7919) % 11);
    let expected = 0;
    for (let index = 0; index <= 10; index += 1) {
      if (match.filter((m) => m >= index).length * 2 > count) expected = index;
    }
    const configuration = simpleConfiguration(voters);
    const actual = committedIndex(configuration, (id) => match[Number(id)]!);
    assertEquals(actual, expected, `${match}`);
  }
});

Deno.test("committedIndex of a joint configuration needs both majorities", () => {
  assertEquals(committedIndex(joint, matches("b=5 d=5 a=2 c=2")), 2);
  assertEquals(committedIndex(joint, matches("a=5 b=5 c=1 d=1")), 1);
  assertEquals(committedIndex(joint, matches("b=5 c=5")), 5);
});

Deno.test("learners don't count for majorities", () => {
  assertEquals(committedIndex(abc, matches("a=5 l=5")), 0);
  assertEquals(voteResult(abc, votes("+a +l")), "pending");
});

Deno.test("voteResult is won, lost or pending", () => {
  assertEquals(voteResult(abc, votes("+a")), "pending");
  assertEquals(voteResult(abc, votes("+a -b")), "pending");
  assertEquals(voteResult(abc, votes("+a +b")), "won");
  assertEquals(voteResult(abc, votes("-a -b")), "lost");
  assertEquals(voteResult(joint, votes("+b +d")), "pending");
  assertEquals(voteResult(joint, votes("+b +d -a -c")), "lost");
  assertEquals(voteResult(joint, votes("+b +c")), "won");
});

Deno.test("hasQuorum needs both majorities of a joint configuration", () => {
  assert(hasQuorum(joint, (id) => "bc".includes(id)));
  assert(!hasQuorum(joint, (id) => "bd".includes(id)));
});

Deno.test("changeConfiguration refuses impossible changes", () => {
  const current = changeConfiguration(abc, { places: [at("a", "h:1")] });
  const refused: [ConfigurationChange, RegExp][] = [
    [{}, /empty/],
    [{ remove: ["a", "b", "c"] }, /leaves no voter/],
    [{ remove: ["a", "b"], demote: ["c"] }, /leaves no voter/],
    [{ remove: ["x"] }, /x is not a member/],
    [{ promote: ["a"] }, /a is not a learner/],
    [{ demote: ["l"] }, /l is not a voter/],
    [{ addLearners: ["a"] }, /a is already a member/],
    [{ addLearners: ["x", "x"] }, /twice/],
    [{ promote: ["l"], remove: ["l"] }, /twice/],
    [
      { addLearners: Array.from({ length: MEMBERS_MAX }, (_, i) => `n${i}`) },
      /more than 64/,
    ],
    [{ places: [at("b", "h:1")] }, /a has the address h:1/],
    [{ places: [at("b", "H.:1")] }, /a has the address H.:1/],
    [{ places: [at("x", "h:2")] }, /x is not a member/],
    [{ remove: ["b"], places: [at("b", "h:2")] }, /b is not a member/],
    [{ places: [at("b", "h:2"), at("b", "h:3")] }, /twice/],
    [{ places: [at("b", "h:2"), at("c", "h:2")] }, /b has the address h:2/],
  ];
  for (const [change, reason] of refused) {
    const error = assertThrows(
      () => changeConfiguration(current, change),
      DkvError,
    );
    assertEquals(error.code, "MEMBERSHIP_REFUSED");
    assert(reason.test(error.message), error.message);
  }
});

Deno.test("addresses are removed with their members, after the joint configuration", () => {
  const moved = changeConfiguration(abc, {
    places: [at("l", "h:4"), at("b", "h:2")],
  });
  assertEquals(moved, { ...abc, places: [at("b", "h:2"), at("l", "h:4")] });
  assertEquals(placeOf(moved, "b"), at("b", "h:2"));
  assertEquals(placeOf(moved, "a"), undefined);
  const replaced = changeConfiguration(moved, {
    addLearners: ["n"],
    remove: ["b"],
    places: [at("n", "h:2"), at("l", "h:5")],
  });
  // A member that leaves must be reachable until its removal is committed.
  const places = [at("b", "h:2"), at("l", "h:5"), at("n", "h:2")];
  assertEquals(replaced.places, places);
  assertEquals(leaveJoint(replaced).places, places.slice(1));
  const none = changeConfiguration(leaveJoint(replaced), {
    remove: ["l", "n"],
  });
  assertEquals(none, simpleConfiguration(["a", "c"]));
});

Deno.test("a member may campaign until its removal is committed", () => {
  const history = new ConfigurationHistory({ index: 2, configuration: joint });
  const configuration = simpleConfiguration(["b", "c", "d"]);
  history.push({ index: 6, configuration });
  assert(history.mayCampaign("a"));
  history.committed(5);
  assert(history.mayCampaign("a"));
  history.committed(6);
  assert(!history.mayCampaign("a"));
  assert(history.mayCampaign("b"));
});
