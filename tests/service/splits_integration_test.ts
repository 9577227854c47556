/**
 * Splits as an operator sees them: the commands, their refusals, and what other clients are told.
 */

import {
  assertEquals,
  assertMatch,
  assertRejects,
  assertStringIncludes,
} from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { DkvError, type ErrorCode } from "../../base/errors.ts";
import { MIB } from "../../base/limits.ts";
import { closedLoop } from "../../cli/load.ts";
import { type Client, connect } from "../../client/client.ts";
import { layoutOf, ownerOf } from "../../proto/formats/shard_layout.ts";
import { CommandLine } from "../cli/command_line.ts";
import {
  clusterTest,
  eventually,
  eventuallyMatches,
  ONE_NODE,
  type TestCluster,
} from "../harness/cluster.ts";
import { runOn } from "../harness/dkv.ts";

const PATIENT_CALLS = { timeoutMs: 30_000 };
const KEYS = Array.from({ length: 24 }, (_, at) => `user${at}/count`);

async function eventsOf(admin: Client) {
  const { databases } = await admin.databases.list();
  return databases.find(({ name }) => name === "events")!;
}

async function refusalOf(code: ErrorCode, call: Promise<unknown>) {
  const error = await assertRejects(() => call, DkvError);
  assertEquals(error.code, code, error.message);
  return error.message;
}

clusterTest(
  "splits: a database gets more shards under load, and each write is applied once",
  { inProcess: true },
  async (cluster) => {
    await using admin = await connect(cluster.addresses, PATIENT_CALLS);
    await admin.databases.create("events", { shards: 1 });
    const options = { database: "events", ...PATIENT_CALLS };
    await using events = await connect(cluster.addresses, options);
    let isSplitting = true;
    const counting = KEYS.map(async (key) => {
      let count = 0;
      do assertEquals(Number(await events.increment(key)), ++count); while (
        isSplitting
      );
      return String(count);
    });
    // Two operators who ask for the same number of shards get that number.
    const splits = [1, 2].map(() =>
      admin.databases.split("events", { shards: 3 })
    );
    const splitting = Promise.all(splits).finally(() => isSplitting = false);
    const [counts] = await Promise.all([Promise.all(counting), splitting]);

    const { shards, cuts, splittingShard } = await eventsOf(admin);
    assertEquals([shards.length, splittingShard], [3, undefined]);
    assertEquals(cuts?.map((cut) => Math.round(3 * cut / 2 ** 32)), [1, 2]);
    await using later = await connect(cluster.addresses, options);
    const entries = await Promise.all(KEYS.map((key) => later.get(key)));
    assertEquals(entries.map((entry) => entry?.text()), counts);

    // A majority is enough.
    const [stopped] = await cluster.followers();
    await admin.databases.create("lonely", { shards: 3, replicas: 1 });
    await cluster.stop(stopped!);
    await admin.databases.split("events", { shard: 0 });
    assertEquals((await eventsOf(admin)).shards.length, 4);
    assertEquals(await later.count({ prefix: "" }), KEYS.length);

    // Without a majority of the shard, nothing begins. The client library would repeat this call.
    const lonely = async () => (await admin.databases.list()).databases.at(-1)!;
    const shard = await eventually("a shard without its majority", async () => {
      const at = (await lonely()).shards.findIndex((shard) =>
        shard.lacksMajority && shard.unavailable.includes(stopped!)
      );
      return at >= 0 && at;
    });
    const split = { name: "lonely", cut: (shard + 0.5) * 2 ** 32 };
    const leader = await cluster.leader();
    await assertRejects(
      () =>
        cluster.call(
          leader,
          "Databases.ChangeDatabases",
          { split },
          PATIENT_CALLS,
        ),
      Error,
      `A split needs a majority of the shard's replicas, but they are missing on ${stopped}`,
    );
    assertEquals((await lonely()).splittingShard, undefined);
    await cluster.restart(stopped!);
    await admin.databases.split("lonely", { shard });
    assertEquals((await lonely()).cuts, [split.cut]);
  },
);

/** Expects a database `plain` without shards, and a database `events` with three. */
async function checkRefusedSplits({ databases }: Client): Promise<void> {
  const refusals: [ErrorCode, RegExp, () => Promise<void>][] = [
    [
      "DATABASE_INVALID",
      /isn't sharded/,
      () => databases.split("plain", { shards: 2 }),
    ],
    [
      "DATABASE_INVALID",
      /isn't sharded/,
      () => databases.split("default", { shard: 0 }),
    ],
    [
      "DATABASE_INVALID",
      /isn't sharded/,
      () => databases.setShardsMax("plain", 2),
    ],
    [
      "DATABASE_INVALID",
      /can't be merged/,
      () => databases.split("events", { shards: 2 }),
    ],
    [
      "DATABASE_INVALID",
      /no shard 3/,
      () => databases.split("events", { shard: 3 }),
    ],
    [
      "DATABASE_LIMIT",
      /at most 1024/,
      () => databases.split("events", { shards: 2000 }),
    ],
    [
      "DATABASE_LIMIT",
      /at most 1024/,
      () => databases.setShardsMax("events", 2000),
    ],
    [
      "DATABASE_NOT_FOUND",
      /other/,
      () => databases.split("other", { shards: 2 }),
    ],
  ];
  for (const [code, text, call] of refusals) {
    assertMatch(await refusalOf(code, call()), text);
  }
}

/** Presses Ctrl-C long before the last of many splits. */
async function checkInterruptedSplit(
  cluster: TestCluster,
  admin: Client,
): Promise<void> {
  const splitting = new CommandLine(cluster).start(
    "database split events --shards 1000",
  );
  await eventually(
    "the first split",
    async () => (await eventsOf(admin)).shards.length > 1,
  );
  const stopped = await splitting.end("SIGINT");
  assertEquals(stopped.code, 130);
  assertStringIncludes(stopped.err, "completes a split that has begun");
}

clusterTest(
  "splits: the commands split and refuse, and a client that names a shard is told where to go",
  ONE_NODE,
  async (cluster) => {
    await using admin = await connect(cluster.addresses, PATIENT_CALLS);
    const { databases } = admin;
    const dkv = (words: string) => runOn(cluster, ...words.split(" "));
    await databases.create("plain");
    await databases.create("events", { shards: 1 });
    await using old = await connect(cluster.addresses, {
      database: "events#0/1",
    });
    await using countless = await connect(cluster.addresses, {
      database: "events#0",
    });
    for (
      const flags of ["--shards 2", "--shards 2", "--shard 1 --shards-max 8"]
    ) {
      const { code, err } = await dkv(`database split events ${flags}`);
      assertEquals(code, 0, err);
    }
    const { cuts = [], shardsMax } = await eventsOf(admin);
    assertEquals([cuts, shardsMax], [[2 ** 31, 3 * 2 ** 30], 8]);
    assertStringIncludes(
      (await dkv("database")).out,
      "events: splits by itself up to 8 shards",
    );

    const split =
      "Shard events#0 was split: use events#0/2/1, events#1/3/1 and events#2/3/1";
    const key = KEYS.find((key) => ownerOf(key, layoutOf(3, cuts)) === 2)!;
    const moved =
      `The key "${key}" is not in this shard: it belongs to shard events#2, not to events#0`;
    for (const [client, text] of [[old, split], [countless, moved]] as const) {
      for (
        const call of [
          () => client.put(key, "1"),
          () => client.get(key),
          () => client.count({ prefix: key, partial: true }),
        ]
      ) {
        assertStringIncludes(await refusalOf("WRONG_SHARD", call()), text);
      }
    }

    await checkRefusedSplits(admin);
    assertEquals((await dkv("database split events")).code, 2);
    const tooMany = "database split events --shards 4 --shards-max 2000";
    assertEquals((await dkv(tooMany)).code, 2);
    assertEquals((await eventsOf(admin)).shards.length, 3);

    // The name of a shard that the new database lacks must not make its client wait for a split.
    await using before = await connect(cluster.addresses, {
      database: "events",
    });
    await databases.delete("events");
    await databases.create("events", { shards: 1 });
    await refusalOf("DATABASE_REPLACED", before.get(key));

    await checkInterruptedSplit(cluster, admin);
  },
);

clusterTest(
  "splits: dkv status advises a split or names the hot shard key, and the cluster splits by itself",
  {
    ...ONE_NODE,
    // Reports come every 40 ticks.
    settings: {
      tickMs: 10,
      largeShardBytes: MIB,
      busyShardPercent: 1,
      busyShardMs: 100,
    },
  },
  async (cluster) => {
    await using admin = await connect(cluster.addresses, PATIENT_CALLS);
    const open = async (database: string) => {
      await admin.databases.create(database, { shards: 1 });
      return connect(cluster.addresses, { database, ...PATIENT_CALLS });
    };
    const statusShows = (line: RegExp) =>
      eventuallyMatches(async () => (await runOn(cluster, "status")).out, line);
    const value = new Uint8Array(100_000);

    await using events = await open("events");
    await Promise.all(KEYS.map((key) => events.put(key, value)));
    await using photos = await open("photos");
    await Promise.all(KEYS.map((key) => photos.put(`bob/${key}`, value)));
    await using counters = await open("counters");
    await counters.put("ann/likes", value);
    // Far too few requests to make the shard busy, if their size didn't count.
    const stop = new AbortController();
    const reading = closedLoop(
      () => Promise.all([counters.get("ann/likes"), delay(50)]),
      { inFlight: 8, signal: stop.signal },
    );
    try {
      await statusShows(
        /counters: shard 0 needs more than 1 % of a CPU core, but most requests are for one shard key, which can't be split: "ann"$/m,
      );
    } finally {
      stop.abort();
      await reading;
    }
    await statusShows(
      /events: shard 0 is larger than 1 MiB; split it with dkv database split events --shard 0$/m,
    );
    await statusShows(
      /photos: shard 0 is larger than 1 MiB, but most of its data has one shard key, which can't be split: "bob"$/m,
    );

    for (const name of ["photos", "events"]) {
      await runOn(cluster, "database", "split", name, "--shards-max", "2");
    }
    await eventually("events has split", async () => {
      const { shards, splittingShard } = await eventsOf(admin);
      return shards.length === 2 && splittingShard === undefined;
    });
    assertEquals(await events.count({ prefix: "" }), KEYS.length);
    const { databases } = await admin.databases.list();
    assertEquals(
      databases.find(({ name }) => name === "photos")!.shards.length,
      1,
    );
  },
);
