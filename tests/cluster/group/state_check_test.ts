/** Replicas notice if their data differs, and no single one can declare the others wrong. */

import { assertEquals } from "@std/assert";
import {
  compareHashes,
  StateCheck,
  type StateVerdict,
} from "../../../cluster/group/state_check.ts";
import {
  changeConfiguration,
  simpleConfiguration,
} from "../../../replicate/members.ts";
import type {
  Configuration,
  MemberId,
  Message,
} from "../../../replicate/message.ts";

const THREE = simpleConfiguration(["n1", "n2", "n3"]);
const FIVE = simpleConfiguration(["n1", "n2", "n3", "n4", "n5"]);

/** The hashes of n1, n2 and so on, where 0 is unknown, and what n1 concludes. */
const CASES: readonly [Configuration, number[], StateVerdict | null][] = [
  [THREE, [1, 1, 1], "same"],
  [THREE, [1, 1, 2], "same"],
  [THREE, [1, 1], "same"],
  [THREE, [1, 2, 2], "minority"],
  [THREE, [1, 0, 2], "undecided"],
  [THREE, [1, 2, 3], "undecided"],
  [THREE, [1], null],
  // A majority of all voters, not of the voters that have responded.
  [FIVE, [1, 2, 2], "undecided"],
  [FIVE, [1, 2, 2, 2], "minority"],
  [FIVE, [1, 1, 2, 2], "undecided"],
  [simpleConfiguration(["n1", "n2"]), [1, 2], "undecided"],
  [simpleConfiguration(["n1"]), [1], "same"],
  // n1 is a learner.
  [simpleConfiguration(["n2", "n3"], ["n1"]), [1, 2, 2], "minority"],
  [simpleConfiguration(["n2", "n3"], ["n1"]), [1, 1, 1], "same"],
  // Both halves of a joint configuration must agree.
  [
    changeConfiguration(
      simpleConfiguration(["n1", "n2", "n3"], ["n4"]),
      { promote: ["n4"], remove: ["n3"] },
    ),
    [1, 2, 3, 2],
    "undecided",
  ],
];

Deno.test("state check: only a majority with equal data decides who is wrong", () => {
  for (const [configuration, all, verdict] of CASES) {
    const hashes = new Map(
      all.map((hash, at): [MemberId, number] => [`n${at + 1}`, hash])
        .filter(([, hash]) => hash !== 0),
    );
    assertEquals(
      compareHashes(all[0]!, { configuration, hashes }),
      verdict,
      `${all}`,
    );
  }
});

/** The replica n1, which follows n2. It has applied entries up to 9. */
class Follower {
  readonly check = new StateCheck();
  readonly member = "n1";
  readonly configuration = THREE;
  readonly core = { role: "follower", leader: "n2", term: 1 } as const;
  /** Its hash after each entry. */
  hash = 1;
  readonly store = {
    appliedIndex: 9,
    recentHashes: {
      after: (index: number) =>
        index <= this.store.appliedIndex ? this.hash : null,
    },
  };

  /** Receives the hash after an entry. */
  receive(from: MemberId, [index, hash]: [number, number]): void {
    const message = { type: "stateHash", from, to: "n1", term: 1 } as const;
    this.check.receive({ ...message, index, hash }, this);
  }

  tick(): Message[] {
    const sent: Message[] = [];
    this.check.tick(this, (message) => sent.push(message));
    return sent;
  }

  /** What the replica concludes once the leader n2 chooses the next entry. */
  round(index: number, hashes: { n2: number; n3?: number }): StateVerdict {
    this.receive("n2", [index, hashes.n2]);
    this.tick();
    if (hashes.n3 !== undefined) this.receive("n3", [index, hashes.n3]);
    this.receive("n2", [index, hashes.n2]);
    return this.check.verdict;
  }
}

Deno.test("state check: a replica sends its hash after the entry that the leader has chosen", () => {
  const follower = new Follower();
  assertEquals(follower.tick(), []);
  follower.receive("n3", [7, 1]); // Not the leader.
  assertEquals(follower.tick(), []);
  follower.receive("n2", [10, 1]);
  assertEquals(follower.tick(), []); // It has not applied this entry yet.
  follower.store.appliedIndex = 11;
  const head = { type: "stateHash", from: "n1", term: 1, index: 10 } as const;
  assertEquals(follower.tick(), [
    { ...head, to: "n2", hash: 1 },
    { ...head, to: "n3", hash: 1 },
  ]);
  assertEquals(follower.tick(), []);
});

Deno.test("state check: a replica in the minority remains so until a majority agrees with it", () => {
  const follower = new Follower();
  assertEquals(follower.round(3, { n2: 1 }), "same");
  assertEquals(follower.round(4, { n2: 2 }), "undecided");
  assertEquals(follower.round(5, { n2: 2, n3: 2 }), "minority");
  assertEquals(follower.round(6, { n2: 2 }), "minority");
  follower.hash = 2; // It has installed a snapshot.
  assertEquals(follower.round(7, { n2: 2 }), "same");
});

Deno.test("state check: only the hashes of voters after the same entry count", () => {
  const follower = new Follower();
  follower.receive("n2", [7, 1]);
  follower.tick();
  for (const from of ["n4", "n3/1", "n2/1"]) follower.receive(from, [7, 2]);
  follower.receive("n3", [8, 2]);
  follower.receive("n2", [8, 2]);
  assertEquals(follower.check.verdict, "same");
  // Nobody has applied this entry, so there is nothing to compare.
  follower.receive("n2", [Number.MAX_SAFE_INTEGER, 2]);
  assertEquals(follower.tick(), []);
  assertEquals(follower.check.verdict, "same");
});
