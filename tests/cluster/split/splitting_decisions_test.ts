/** What the leader of `default` decides about splits, from the catalogue and the nodes' reports. */

import { assertEquals, assertMatch } from "@std/assert";
import { SETTINGS } from "../../../base/config.ts";
import { Logger } from "../../../base/monitoring/log.ts";
import { Balancing } from "../../../cluster/balancing.ts";
import { type GroupLoad, REPORT_TICKS } from "../../../cluster/load_reports.ts";
import { trafficOf } from "../../../cluster/placement/load.ts";
import type {
  CatalogueChange,
  SplitStep,
} from "../../../proto/generated/entry.ts";
import { Catalogue, UNLIMITED } from "../../../store/catalogue/catalogue.ts";
import { emptyBase, TEST_LIMITS } from "../../store/fake_rows.ts";

const HOSTS = ["n1", "n2", "n3"];
const TICK_MS = 50;
const HISTORY_MS = 100_000;
const BUSY = { writes: 25_000 };
const LARGE = { bytes: 2 ** 31 };

/** The leader of `default`, whose proposals take effect at once, with the database `events`. */
class Leader {
  readonly #store = emptyBase(TEST_LIMITS);
  readonly catalogue = new Catalogue(this.#store);
  readonly member = "n1";
  readonly isLeader = true;
  readonly leader = "n1";
  readonly appliedConfiguration = {
    voters: HOSTS,
    votersOutgoing: [],
    learners: [],
    learnersNext: [],
    autoLeave: false,
  };
  ticks = 0;
  down: string[] = [];
  /** What the leader of each shard reports. */
  load: Partial<GroupLoad> = {};
  readonly log: string[] = [];
  readonly balancing = new Balancing({
    main: this,
    addresses: {
      isUp: (host) => !this.down.includes(host),
      of: (node) => `${node}:50051`,
      zoneOf: () => null,
    },
    ownAddress: "n1:50051",
    logger: new Logger({ node: "n1", sink: (line) => this.log.push(line) }),
    settings: {
      tickMs: TICK_MS,
      historyMs: HISTORY_MS,
      largeShardBytes: SETTINGS.largeShardBytes.default,
      busyShardPercent: SETTINGS.busyShardPercent.default,
      busyShardMs: SETTINGS.busyShardMs.default,
    },
  });

  constructor() {
    this.changeCatalogue({
      type: "createDatabase",
      name: "events",
      isSharded: true,
      replicas: 3,
      shards: [{ hosts: HOSTS }],
      quota: UNLIMITED,
    });
  }

  get logTimeMs(): number {
    return this.ticks * TICK_MS;
  }

  get events() {
    return this.catalogue.database("events")!;
  }

  changeCatalogue(change: CatalogueChange): void {
    this.#store.state.timeMs = this.logTimeMs;
    this.catalogue.apply(change);
  }

  preferLeader(): void {}

  allow(shardsMax: number): void {
    this.changeCatalogue({ type: "setShardsMax", name: "events", shardsMax });
  }

  begin(): void {
    this.changeCatalogue({ type: "beginSplit", name: "events", cut: 7 });
  }

  step(step: SplitStep["step"], host = ""): void {
    const { group } = this.events.splitting!.split;
    const database = "events";
    this.changeCatalogue({ type: "advanceSplit", database, group, step, host });
  }

  /** Takes the running split to its end. */
  complete(): void {
    for (const host of HOSTS) this.step("ready", host);
    for (const step of ["decide", "commit", "finish"] as const) this.step(step);
  }

  run(seconds: number): void {
    const end = this.ticks + seconds * 1000 / TICK_MS;
    while (this.ticks < end) {
      if (this.ticks++ % REPORT_TICKS === 0) this.#report();
      this.balancing.tick();
    }
  }

  #report(): void {
    for (const { id: group, replicas } of this.catalogue.groups()) {
      const voters = replicas.map(({ id }) => id);
      const idle = {
        ...trafficOf(() => 0),
        bytes: 0,
        keys: 0,
        messages: 0,
        quotaKeys: 0,
      };
      this.balancing.receive({
        type: "load",
        from: replicas[0]!.host,
        to: "n1",
        term: 1,
        isDiskFull: false,
        lacksHeadroom: false,
        cutOff: [],
        epoch: this.catalogue.epoch,
        notVoting: [],
        verifying: [],
        failedChecks: [],
        passedChecks: [],
        isFull: false,
        followers: [],
        groups: [{ group, voters, ...idle, ...this.load }],
      });
    }
  }
}

Deno.test("splits: a split is decided when all running founders are ready, or 30 s after a majority", () => {
  for (
    const { ready, down, seconds, isDecided } of [
      { ready: HOSTS, down: [], seconds: 0.1, isDecided: true },
      { ready: ["n1", "n2"], down: ["n3"], seconds: 0.1, isDecided: true },
      { ready: ["n1", "n2"], down: [], seconds: 29, isDecided: false },
      { ready: ["n1", "n2"], down: [], seconds: 31, isDecided: true },
      { ready: ["n1"], down: ["n3"], seconds: 60, isDecided: false },
      { ready: HOSTS, down: ["n2", "n3"], seconds: 9, isDecided: false },
    ]
  ) {
    const leader = new Leader();
    leader.begin();
    leader.down = down;
    for (const host of ready) leader.step("ready", host);
    leader.run(seconds);
    const what = `ready: ${ready}; down: ${down}; after ${seconds} s`;
    assertEquals(leader.events.splitting?.isDecided, isDecided, what);
  }
});

Deno.test("splits: a split is given up without a majority, or if its founders never get ready", () => {
  const leader = new Leader();
  leader.begin();
  leader.down = ["n2", "n3"];
  leader.run(11);
  assertEquals(leader.events.splitting, undefined);
  assertEquals(leader.events.splitError, {
    code: "NO_LEADER",
    message:
      "A split needs a majority of the shard's 3 replicas, but these nodes are down: n2, n3",
  });
  leader.down = [];
  leader.begin();
  leader.run(29 * 60);
  assertEquals(leader.events.splitError, undefined);
  leader.run(61);
  assertEquals(leader.events.splitError?.code, "DEADLINE_EXCEEDED");
  leader.load = { bytes: 2 ** 30 };
  leader.begin();
  leader.run(31 * 60);
  assertEquals(leader.events.splitError, undefined, "a large shard has longer");
});

Deno.test("splits: a shard that stays busy is advised to split, and splits by itself up to the limit", () => {
  const leader = new Leader();
  const reason = () => leader.balancing.splitAdviceOn("g1")?.reason;
  leader.load = BUSY;
  leader.run(58);
  assertEquals(reason(), null);
  leader.run(6);
  assertEquals([reason(), leader.events.splitting], ["busy", undefined]);
  leader.allow(2);
  leader.run(2);
  assertEquals(leader.events.splitting?.split.cut, 2 ** 31);
  leader.complete();
  leader.run(30);
  assertEquals(reason(), null);
  leader.run(60);
  assertEquals([reason(), leader.events.splitting], ["busy", undefined]);
});

Deno.test("splits: a database with a quota splits by itself, too", () => {
  const leader = new Leader();
  leader.allow(4);
  leader.load = LARGE;
  const quota = { ...UNLIMITED, keys: 1000, bytes: 2 ** 40 };
  leader.changeCatalogue({ type: "setQuota", name: "events", quota });
  leader.run(4);
  assertEquals(leader.events.splitting?.parent, "g1");
});

Deno.test("splits: few requests with large values make a shard busy", () => {
  for (
    const [load, reason] of [
      [{ writes: 100, writtenBytes: 100 * 1000 }, null],
      [{ writes: 100, writtenBytes: 100 * 1_000_000 }, "busy"],
      [{ reads: 100, readBytes: 100 * 1_000_000 }, "busy"],
    ] as const
  ) {
    const leader = new Leader();
    leader.load = load;
    leader.run(64);
    assertEquals(leader.balancing.splitAdviceOn("g1")?.reason, reason);
  }
});

Deno.test("splits: a large shard isn't split again until its history has been compacted", () => {
  const leader = new Leader();
  leader.allow(4);
  leader.load = LARGE;
  leader.run(4);
  leader.complete();
  leader.run(1.9 * HISTORY_MS / 1000);
  assertEquals(leader.events.splitting, undefined);
  leader.run(0.2 * HISTORY_MS / 1000);
  assertEquals(leader.events.splitting?.split.child, 2);
});

Deno.test("splits: a refused automatic split is tried again only after ten minutes", () => {
  const leader = new Leader();
  leader.allow(4);
  leader.load = LARGE;
  leader.run(4);
  leader.step("abort");
  leader.run(590);
  assertEquals(leader.events.splitting, undefined);
  leader.run(20);
  assertEquals(leader.events.splitting?.split.child, 1);
});

Deno.test("splits: the log says once why an automatic split begins, and why it is refused", () => {
  const leader = new Leader();
  leader.allow(4);
  leader.load = LARGE;
  leader.run(4);
  leader.down = ["n2", "n3"];
  leader.run(30);
  assertEquals(leader.log.length, 2, leader.log.join("\n"));
  assertMatch(leader.log[0]!, /automatic .* too large database=events shard=0/);
  assertMatch(
    leader.log[1]!,
    /refused: .* n2, n3 database=events code=NO_LEAD/,
  );
});

Deno.test("splits: a shard whose load comes from one shard key isn't split, and the key is named", () => {
  const leader = new Leader();
  leader.allow(4);
  leader.load = { ...BUSY, hotShardKey: "ann", hotPercent: 95 };
  leader.run(90);
  assertEquals(leader.balancing.splitAdviceOn("g1"), {
    reason: "busy",
    hotShardKey: "ann",
  });
  assertEquals(leader.events.splitting, undefined);
  // The report of a short lull names no key, although the average load is still high.
  leader.load = { writes: 10_000 };
  leader.run(2);
  assertEquals(leader.events.splitting, undefined);
  leader.load = { ...BUSY, hotShardKey: "ann", hotPercent: 50 };
  leader.run(4);
  assertEquals(leader.events.splitting?.split.child, 1);
});

Deno.test("splits: a shard whose size comes from one shard key isn't split, and the key is named", () => {
  const leader = new Leader();
  leader.allow(4);
  leader.load = { ...LARGE, largestShardKey: "ann", largestPercent: 95 };
  leader.run(4);
  assertEquals(leader.balancing.splitAdviceOn("g1"), {
    reason: "large",
    hotShardKey: "ann",
  });
  assertEquals(leader.events.splitting, undefined);
  // A split does shrink a shard in which one shard key has only the most requests.
  leader.load = { ...LARGE, hotShardKey: "ann", hotPercent: 95 };
  leader.run(4);
  assertEquals(leader.events.splitting?.split.child, 1);
});
