/** The division of a listener's credits, against shards that answer at once. */

import { assert, assertEquals } from "@std/assert";
import type { Mutable } from "../../../base/encoding/protobuf.ts";
import {
  divideCredits,
  type Share,
  sum,
} from "../../../client/queues/credits.ts";
import { Random } from "../../sim/random.ts";

type Shard = Mutable<Share> & { ready: number; starts: number };

function newShards(length: number): Shard[] {
  const empty = {
    credits: 0,
    used: 0,
    wanted: 0,
    hasNewJob: false,
    turn: 0,
    ready: 0,
    starts: 0,
  };
  return Array.from({ length }, (_, rank) => ({ ...empty, rank }));
}

/** Lets the listener and the shards answer each other until nothing changes. */
function settle(shards: Shard[], total: number): void {
  for (let before = ""; before !== (before = JSON.stringify(shards));) {
    for (const shard of shards) {
      shard.hasNewJob = false;
      for (; shard.ready > 0 && shard.used < shard.credits; shard.ready--) {
        shard.used++;
        shard.starts++;
        shard.hasNewJob = true;
        shard.turn = sum(shards, ({ starts }) => starts);
      }
      shard.wanted = shard.ready && Math.max(1, 2 * shard.credits);
    }
    divideCredits(shards, total);
  }
}

Deno.test("credits: a job waits only while all handlers are busy, and none arrives without a handler", () => {
  for (let seed = 0; seed < 60; seed++) {
    const random = new Random(seed, "credits");
    const shards = newShards(random.between(1, 8));
    const total = random.pick([1, 2, 5, 20]);
    for (let step = 0; step < 200; step++) {
      const shard = random.pick(shards);
      if (random.chance(150)) shard.ready += random.pick([1, 1, 3, 15]);
      else shard.used = random.below(shard.used + 1);
      settle(shards, total);
      const jobs = sum(shards, ({ used, ready }) => used + ready);
      assertEquals(
        sum(shards, ({ used }) => used),
        Math.min(total, jobs),
        `seed ${seed}`,
      );
    }
  }
});

Deno.test("credits: shards with a backlog get equal turns, also beside a shard that had all credits", () => {
  for (const total of [1, 3, 8, 20]) {
    const shards = newShards(8);
    for (const shard of shards) {
      shard.ready = 10_000;
      settle(shards, total);
    }
    for (let round = 0; round < 200; round++) {
      for (const shard of shards) shard.used = 0;
      settle(shards, total);
    }
    const starts = shards.map(({ starts }) => starts);
    assert(
      Math.min(...starts) >= 0.6 * Math.max(...starts),
      `${total} credits: ${starts}`,
    );
  }
});

Deno.test("credits: a credit stays in its shard while no other shard has a backlog", () => {
  const shards = newShards(8);
  const shard = shards[5]!;
  for (shard.ready = 3; shard.starts < 3; shard.used = 0) settle(shards, 1);
  settle(shards, 1);
  assertEquals([shard.credits, sum(shards, ({ credits }) => credits)], [1, 1]);
});
