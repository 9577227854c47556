import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import {
  invitationAt,
  joinChange,
  type JoinRequest,
} from "../../../cluster/group/join.ts";
import { progressFactsOf, voterChange } from "../../../cluster/group/voters.ts";
import type { MemberProgress } from "../../../replicate/status.ts";
import {
  changeConfiguration,
  simpleConfiguration,
} from "../../../replicate/members.ts";
import type { Configuration, MemberId } from "../../../replicate/message.ts";

const THREE = simpleConfiguration(["node1", "node2", "node3"]);

function from(member: MemberId, address = ""): JoinRequest {
  return { member, address, isListed: false };
}

Deno.test("join: a node that lost its disk replaces its former member and no other", () => {
  assertEquals(joinChange(THREE, from("node3/7f3a")), {
    addLearners: ["node3/7f3a"],
    remove: ["node3"],
  });
  assertEquals(joinChange(THREE, from("node3")), null, "it is a member");
  assertEquals(joinChange(THREE, from("node4/7f3a")), null, "not invited");
  const without = simpleConfiguration(["node1", "node2"]);
  assertEquals(joinChange(without, from("node3/7f3a")), null, "it was removed");
  const joint = changeConfiguration(THREE, { remove: ["node2"] });
  assertEquals(
    joinChange(joint, from("node3/7f3a")),
    null,
    "one change at a time",
  );
});

Deno.test("join: a new node in the configuration file needs no invitation", () => {
  const listed = { ...from("node4/7f3a"), isListed: true };
  const change = joinChange(THREE, listed);
  assertEquals(change, { addLearners: ["node4/7f3a"], remove: [] });
  const joined = changeConfiguration(THREE, change!);
  assertEquals(joinChange(joined, listed), null, "it is a member");
});

Deno.test("join: a node that was invited as a permanent learner stays one", () => {
  const invited = "node4/invited";
  const voter = changeConfiguration(THREE, { addLearners: [invited] });
  assertEquals(joinChange(voter, from("node4/7f3a")), {
    addLearners: ["node4/7f3a"],
    remove: [invited],
  });
  const learner = changeConfiguration(THREE, {
    addLearners: [invited],
    hold: [invited],
  });
  const change = joinChange(learner, from("node4/7f3a"));
  assertEquals(change, {
    addLearners: ["node4/7f3a"],
    remove: [invited],
    hold: ["node4/7f3a"],
  });
  const joined = changeConfiguration(learner, change!);
  assertEquals(joined.learners, ["node4/7f3a"]);
  assertEquals(joined.learnersHeld, ["node4/7f3a"]);
});

const UNNAMED = "127.0.0.1:54/invited";
const ADDRESS = "127.0.0.1:54";

Deno.test("join: a node that was invited by address joins under its own name", () => {
  const inviting = changeConfiguration(THREE, {
    addLearners: [UNNAMED],
    hold: [UNNAMED],
    places: [{ member: UNNAMED, address: ADDRESS }],
  });
  assertEquals(joinChange(inviting, from("node4/7f3a")), null, "no address");
  assertEquals(joinChange(inviting, from("node4/7f3a", "127.0.0.1:55")), null);
  assertEquals(invitationAt(inviting, "localhost:54")?.member, UNNAMED);
  const change = joinChange(inviting, from("node4/7f3a", "localhost:54"));
  assertEquals(change, {
    addLearners: ["node4/7f3a"],
    remove: [UNNAMED],
    hold: ["node4/7f3a"],
    places: [{
      member: "node4/7f3a",
      address: ADDRESS,
      invitedAs: "127.0.0.1:54",
    }],
  });
  const joined = changeConfiguration(inviting, change!);
  assertEquals(joined.places, change!.places);
  assertEquals(joinChange(joined, from("node5/aa", ADDRESS)), null, "taken");
  // After it lost its disk it keeps its address, and its member number for etcd clients.
  const again = joinChange(joined, from("node4/bb"));
  assertEquals(again?.places, [{
    member: "node4/bb",
    address: ADDRESS,
    invitedAs: "127.0.0.1:54",
  }]);
});

Deno.test("join: a member that lost its disk does not use up an invitation by address", () => {
  const moved = changeConfiguration(THREE, {
    addLearners: [UNNAMED],
    places: [
      { member: UNNAMED, address: ADDRESS },
      { member: "node3", address: "127.0.0.1:33" },
    ],
  });
  assertEquals(joinChange(moved, from("node3/7f3a", ADDRESS)), {
    addLearners: ["node3/7f3a"],
    remove: ["node3"],
    places: [{ member: "node3/7f3a", address: "127.0.0.1:33" }],
  });
});

/** The learners that are promoted once they have `match` of 5000 entries. */
function promoted(
  configuration: Configuration,
  match: number,
  changes: Partial<MemberProgress> = {},
): readonly MemberId[] {
  const one = { match, next: match + 1, state: "replicate" } as const;
  const progress = { ...one, isActive: true, ...changes };
  return voterChange(configuration, {
    leader: null,
    zoneOf: () => null,
    ...progressFactsOf({
      lastIndex: 5000,
      progress: () =>
        new Map(configuration.learners.map((id) => [id, progress])),
    }),
  }).promote;
}

Deno.test("join: a learner is promoted if it has joined, has caught up and is not held back", () => {
  const places = [{ member: "node4/7f3a", address: ADDRESS }];
  const learner = changeConfiguration(THREE, {
    addLearners: ["node4/7f3a"],
    places,
  });
  assertEquals(promoted(learner, 5000), ["node4/7f3a"]);
  assertEquals(promoted(learner, 10), []);
  // The core would refuse these, and the leader would log that twice a second.
  assertEquals(promoted(learner, 4990, { state: "snapshot" }), []);
  assertEquals(promoted(learner, 5000, { isActive: false }), []);
  const invited = changeConfiguration(THREE, {
    addLearners: ["node4/invited"],
  });
  assertEquals(promoted(invited, 5000), []);
  const held = changeConfiguration(THREE, {
    addLearners: ["node4/7f3a"],
    hold: ["node4/7f3a"],
  });
  assertEquals(promoted(held, 5000), []);
  const byName = changeConfiguration(held, { promote: ["node4/7f3a"] });
  assertEquals(byName.voters, ["node1", "node2", "node3", "node4/7f3a"]);
  assertEquals(byName.learnersHeld, undefined);
});

/** The number of voters after `joined` nodes of the configuration file have joined. */
function votersAfter(voters: number, joined: number): number {
  const names = (count: number, prefix: string) =>
    Array.from({ length: count }, (_, i) => `${prefix}${i}`);
  const configuration = simpleConfiguration(
    names(voters, "old"),
    names(joined, "new"),
  );
  return voters + promoted(configuration, 5000).length;
}

Deno.test("join: nodes of the configuration file become voters up to 7, in odd numbers", () => {
  const cases = [
    [1, 1, 2, "writes are on both disks"],
    [1, 2, 3, ""],
    [3, 1, 3, "four voters would tolerate no more failures than three"],
    [3, 2, 5, ""],
    [3, 3, 5, ""],
    [3, 50, 7, ""],
    [6, 3, 7, ""],
    [7, 50, 7, ""],
    [2, 1, 3, "a voter lost its disk or was removed"],
    [6, 0, 6, "no learner"],
  ] as const;
  for (const [voters, joined, expected, why] of cases) {
    const text = `${voters} + ${joined} ${why}`;
    assertEquals(votersAfter(voters, joined), expected, text);
  }
});

Deno.test("join: an invited node becomes the eighth voter only when another one leaves", () => {
  const seven = ["a", "b", "c", "d", "e", "f", "g"];
  const places = [{ member: "h", address: ADDRESS }];
  const full = { ...simpleConfiguration(seven, ["h"]), places };
  assertEquals(promoted(full, 5000), []);
  assertThrows(
    () => changeConfiguration(full, { promote: ["h"] }),
    DkvError,
    "8 voters, more than 7",
  );
  const without = { ...simpleConfiguration(seven.slice(1), ["h"]), places };
  assertEquals(promoted(without, 5000), ["h"]);
});
