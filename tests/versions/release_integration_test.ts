/**
 * This code reads what each release of dkv wrote: the data directory of a killed node, a backup, a
 * directory of `backup --follow`, an export, and the calls of its client library. `freeze.ts` made
 * these files. If a test here fails, a format has changed: keep reading the old format. Only the
 * files of a release that isn't published yet may be written again.
 *
 * The files of one folder have the same state. The database `events` was created with one shard and
 * split into three. Each of its shard keys, and `ann/` in `default`, has one of each kind of state.
 */

import {
  assertEquals,
  assertGreater,
  assertGreaterOrEqual,
  assertMatch,
} from "@std/assert";
import { Buffer } from "node:buffer";
import { CLUSTER_VERSION_SERVED } from "../../base/version.ts";
import { type Client, connect } from "../../client/client.ts";
import { openKv } from "../../client/denokv/kv.ts";
import { keyOf } from "../../client/calls/keys.ts";
import type { Keyspace } from "../../client/keyspace.ts";
import { LowLevel } from "../../client/low_level.ts";
import { Users } from "../../client/users.ts";
import { BOOKKEEPING } from "../../proto/formats/bookkeeping.ts";
import { CommandLine } from "../cli/command_line.ts";
import { rejectsWith } from "../client/helpers.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../harness/cluster.ts";
import { CLUSTER_NEEDS, needs, ROOT } from "../harness/needs.ts";
import {
  bodyDecoder,
  readPacked,
  type RecordedCall,
  restartFrom,
} from "./frozen.ts";
import { checkSecured } from "./secured_16.ts";
import { checkUpgraded } from "./upgraded_17.ts";
import { checkVersion15 } from "./version_15.ts";
import { checkVersion16 } from "./version_16.ts";
import {
  checkCreationTime,
  checkImportedName,
  checkVersion17,
} from "./version_17.ts";

/** A folder of `tests/versions/`, with the kinds of state that only some folders have. */
interface Sample {
  readonly folder: string;
  /** Has keys that were deleted in batches. */
  readonly hasDeletes?: boolean;
  /** Has the cursors of a named migration, which a restore drops. */
  readonly hasCursors?: boolean;
  /** Has a descending index, a delete with `gt` and `lte`, and a changed number of replicas. */
  readonly hasVersion14?: boolean;
  /** Has the database of `version_15.ts`. */
  readonly hasVersion15?: boolean;
  /** Has the database of `version_16.ts`, and the directory of `secured_16.ts`. */
  readonly hasVersion16?: boolean;
  /** Has the databases of `version_17.ts`, and the folder of `upgraded_17.ts`. */
  readonly hasVersion17?: boolean;
  /**
   * Has the calls of its client library. Nodes serve only this release's and the previous one's.
   */
  readonly hasCalls?: boolean;
}

const RELEASES: readonly Sample[] = [
  { folder: "0.3.0" },
  { folder: "0.4.0", hasDeletes: true, hasVersion14: true },
  {
    folder: "0.5.0",
    hasDeletes: true,
    hasVersion14: true,
    hasVersion15: true,
  },
  {
    folder: "0.6.0",
    hasDeletes: true,
    hasVersion14: true,
    hasVersion16: true,
    hasCalls: true,
  },
  {
    folder: "0.7.0",
    hasDeletes: true,
    hasVersion14: true,
    hasVersion16: true,
    hasVersion17: true,
    hasCalls: true,
  },
];

/**
 * These folders have only backups. Each was written by `freeze.ts` with the code of the commit that
 * it is named after, and must never be written again.
 */
const COMMITS: readonly Sample[] = [
  { folder: "74f4e740", hasDeletes: true, hasCursors: true },
  { folder: "dd269cc9", hasCursors: true },
];

const PATIENT = { timeoutMs: 30_000 };
const EVENTS = { ...PATIENT, database: "events" };
const OWNERS = ["ann/", "bob/", "eve/", "joe/", "kim/"];

async function checkShardKey(root: Client, prefix: string): Promise<void> {
  const kv = root.prefix(prefix);
  const [key, expiring, renewed, deleted, leased] = await kv.getMany([
    "key",
    "expiring",
    "renewed",
    "deleted",
    "leased",
  ]);
  assertEquals(key?.text(), prefix);
  assertEquals(new Date(expiring!.expiresAtMs!).getUTCFullYear(), 2124);
  assertEquals(new Date(renewed!.expiresAtMs!).getUTCFullYear(), 2224);
  assertEquals(deleted, null);
  await new LowLevel(kv).keepAlive(leased!.lease);
  assertEquals(await kv.tryLock("lock"), null);
  assertEquals((await kv.election("chair").leader())?.text(), "ann");
  // The store rebuilds an index that has an older format.
  await eventually(
    "the indexes",
    async () =>
      (await kv.indexes.list()).every(({ state }) => state === "ready"),
  );
  const records = new LowLevel(kv).indexes.query({
    prefix: "user/",
    name: "email",
  }, {
    equals: ["a@b.c"],
  });
  assertEquals(await Array.fromAsync(records, ({ key }) => key), ["user/1"]);
  assertEquals((await kv.get("fare/1"))?.text(), "200");
  await checkQueues(kv);
}

async function checkQueues(kv: Keyspace): Promise<void> {
  const mail = kv.queue("mail");
  for (const state of ["ready", "blocked", "delayed", "dead"]) {
    const message = await mail.get(state);
    assertEquals(
      [message?.state, message?.text(), message?.priority],
      [state, state, 2],
    );
  }
  const schedules = await kv.queue("reports").schedules();
  assertEquals(schedules.map(({ name }) => name), ["rare"]);
  const videos = kv.queue("videos");
  // The id is kept, so this adds no message.
  await videos.enqueue("dog", { id: "completed" });
  assertEquals((await videos.get("completed"))?.text("result"), "done");
  assertEquals((await kv.queue("scans").get("running"))?.text(), "running");
}

/** The descending index has its order, and the delete through it has kept to its bounds. */
async function checkScores(kv: Keyspace): Promise<void> {
  const records = new LowLevel(kv).indexes.query({
    prefix: "score/",
    name: "best",
  });
  assertEquals(
    await Array.fromAsync(records, ({ key }) => key),
    ["score/4", "score/1"],
  );
}

async function checkVersion14(root: Client, events: Client): Promise<void> {
  await checkScores(root.prefix("ann/"));
  for (const prefix of OWNERS) await checkScores(events.prefix(prefix));
  const { databases } = await root.databases.list();
  assertEquals(databases.find(({ name }) => name === "events")?.replicas, 5);
}

async function checkState(cluster: TestCluster, sample: Sample): Promise<void> {
  await using root = await connect(cluster.addresses, PATIENT);
  await using events = await connect(cluster.addresses, EVENTS);
  await Promise.all([
    checkShardKey(root, "ann/"),
    ...OWNERS.map((prefix) => checkShardKey(events, prefix)),
  ]);
  const late = await events.getMany(OWNERS.map((prefix) => `${prefix}late`));
  assertEquals(
    late.map((entry) => entry?.text()),
    OWNERS.map(() => "after the split"),
  );
  const keysPerOwner = sample.hasVersion14 ? 9 : 7;
  assertEquals(await events.count(), keysPerOwner * OWNERS.length + 1);
  if (sample.hasVersion14) await checkVersion14(root, events);
  if (sample.hasDeletes) await checkDeletes(cluster);
  if (sample.hasVersion15) await checkVersion15(cluster);
  if (sample.hasVersion16) await checkVersion16(cluster);
  if (sample.hasVersion17) await checkVersion17(cluster);
  const declared = await events.tenants.indexes.list();
  assertEquals(declared.map(({ name }) => name), ["email"]);
  const welcomes = events.tenants.queue("welcome").of("ann");
  assertEquals((await welcomes.get("hi"))?.text(), "hi");
  // A lease is still bound to its shard key. `bob/` is in the same shard as `ann/`.
  const { lease } = (await events.get("ann/leased"))!;
  const refusal = await events.put("bob/other", "", { lease }).catch((
    error,
  ) => error);
  assertEquals(refusal.code, "CROSS_SHARD");

  const { shards, quota, shardsMax } = (await root.databases.list()).databases
    .find(({ name }) => name === "events")!;
  assertEquals([shards.length, quota.keys, shardsMax], [3, 10_000, 8]);
  const ann = (await new Users(root).list()).users.find(({ name }) =>
    name === "ann"
  );
  assertEquals([ann?.hasPassword, ann?.roles], [true, ["reader"]]);
  await using denoKv = await openKv(cluster.addresses, PATIENT);
  assertEquals((await denoKv.get(["date"])).value, new Date(7));
  assertEquals((await denoKv.get(["expiring"])).value, 1);
  const work = Promise.withResolvers<unknown>();
  void denoKv.listenQueue(work.resolve);
  assertEquals(await work.promise, "work");
}

async function checkNoCursors(cluster: TestCluster): Promise<void> {
  for (const options of [PATIENT, EVENTS]) {
    await using kv = await connect(cluster.addresses, options);
    assertEquals(await kv.count({ prefix: keyOf(`${BOOKKEEPING}m`) }), 0);
  }
}

/** The keys that `deleteInBatches` in `freeze.ts` has deleted are gone, and no others. */
async function checkDeletes(cluster: TestCluster): Promise<void> {
  const left = {
    orders: ["kept/1 before", "old2000/2000 after"],
    scratch: ["7/7 after"],
  };
  for (const [database, entries] of Object.entries(left)) {
    await using kv = await connect(cluster.addresses, { ...PATIENT, database });
    assertEquals(
      await Array.fromAsync(kv.list(), (one) => `${one.key} ${one.text()}`),
      entries,
    );
  }
}

/** The keys of `default` have their values and TTLs, and continue the revisions of the export. */
async function checkImported(
  cluster: TestCluster,
  { sample, revision }: { sample: Sample; revision: number },
): Promise<void> {
  await using kv = await connect(cluster.addresses, PATIENT);
  const entries = await kv.prefix("ann/").list().toArray();
  const scores = ['score/1 {"score":1}', 'score/4 {"score":4}'];
  // The key `leased` has expired with its lease.
  assertEquals(
    entries.map((entry) => {
      const { key, expiresAtMs } = entry;
      const year = expiresAtMs && new Date(expiresAtMs).getUTCFullYear();
      return `${key} ${entry.text()}${year || ""}`;
    }),
    [
      "expiring 2124",
      "fare/1 200",
      "key ann/",
      "renewed 2224",
      ...sample.hasVersion14 ? scores : [],
      'user/1 {"email":"a@b.c"}',
    ],
  );
  assertGreater(entries[0]!.createRevision, revision);
  if (sample.hasVersion17) await checkImportedName(kv);
  await using denoKv = await openKv(cluster.addresses, PATIENT);
  assertEquals((await denoKv.get(["date"])).value, new Date(7));
  assertEquals((await denoKv.get(["expiring"])).value, 1);
}

/** The status of a call, and the codes of the errors in its messages. */
function outcomeOf(body: Buffer, messages: object[]): string[] {
  const text = body.toString("latin1") + JSON.stringify(messages);
  return text.match(/grpc-status: ?\d+|"code":"\w+"/g) ?? [];
}

function callsOf({ folder }: Sample): RecordedCall[] {
  return readPacked(`${ROOT}tests/versions/${folder}/calls.json.br`);
}

/** Sends recorded calls again. Each must end as it did then. */
async function replayCalls(
  cluster: TestCluster,
  calls: readonly RecordedCall[],
): Promise<void> {
  const decode = await bodyDecoder();
  for (const { path, headers, request, response, isReplayable } of calls) {
    if (!isReplayable) continue;
    const body = Buffer.from(request.base64, "base64");
    const url = `http://${cluster.addresses[0]}${path}`;
    const answer = await fetch(url, { method: "POST", headers, body });
    const bytes = Buffer.from(await answer.bytes());
    assertEquals(
      outcomeOf(bytes, decode(path, "response", bytes)),
      outcomeOf(Buffer.from(response.base64, "base64"), response.messages),
      `${path} ${JSON.stringify(request.messages)}`,
    );
  }
}

/** The replayed calls have written what they wrote then. */
async function checkReplayed(cluster: TestCluster): Promise<void> {
  await using events = await connect(cluster.addresses, EVENTS);
  const kv = events.prefix("bob/");
  const written = await Array.fromAsync(
    kv.list({ prefix: "new/" }),
    (entry) => `${entry.key} ${entry.text()}`,
  );
  assertEquals(written, [
    "new/copy bob/",
    "new/count 5",
    "new/log line",
    "new/put value",
  ]);
  assertEquals(await kv.getMany(["late", "user/2"]), [null, null]);
  assertEquals((await kv.queue("new").get("job"))?.priority, 3);
}

/** A data directory also has the history from before the splits. */
async function checkHistory(cluster: TestCluster): Promise<void> {
  await using events = await connect(cluster.addresses, EVENTS);
  const { createRevision: revision } = (await events.get("bob/key"))!;
  assertEquals((await events.get("bob/key", { revision }))?.text(), "old");
}

/** An index from before cluster version 15 gets the doubts of the records that it has already. */
async function checkGetsDoubts(cluster: TestCluster): Promise<void> {
  await using kv = await connect(cluster.addresses, PATIENT);
  const byEmail = (upgrade: (old: { email: string }) => object) =>
    kv.collection("ann/user/", undefined, {
      upgrades: [upgrade],
      indexes: { email: { unique: true } },
    }).by("email");
  const changing = byEmail(({ email }) => ({ email: email.toUpperCase() }));
  await rejectsWith("INDEX_STALE", changing.count());
  assertEquals(await byEmail((old) => old).count(), 1);
}

for (const sample of [...RELEASES, ...COMMITS]) {
  for (const name of ["all.backup", "followed"]) {
    const file = `${sample.folder}/${name}`;
    clusterTest(`versions: ${file} restores`, ONE_NODE, async (cluster) => {
      const { code, err } = await new CommandLine(cluster).run(
        `restore '${ROOT}tests/versions/${file}'`,
      );
      assertEquals(code, 0, err);
      if (sample.hasCursors) {
        assertMatch(err, /^warning: .*dropped the cursors .*\("cents"\).*\n$/);
      }
      await checkNoCursors(cluster);
      await checkState(cluster, sample);
    });
  }
}

for (const sample of RELEASES) {
  const release = sample.folder;
  clusterTest(
    `versions: a node starts from a directory of ${release}`,
    ONE_NODE,
    async (cluster) => {
      await restartFrom(release, cluster);
      const { clusterVersion } = await cluster.status("node1");
      assertGreaterOrEqual(clusterVersion, CLUSTER_VERSION_SERVED);
      await checkState(cluster, sample);
      await checkHistory(cluster);
      if (sample.hasVersion17) await checkCreationTime(cluster);
      if (release === "0.4.0") await checkGetsDoubts(cluster);
      if (!sample.hasCalls) return;
      await replayCalls(cluster, callsOf(sample));
      await checkReplayed(cluster);
    },
  );

  if (sample.hasVersion16) {
    clusterTest(
      `versions: a node starts from a directory of ${release} with authentication`,
      ONE_NODE,
      async (cluster) => {
        await restartFrom(`${release}/secured`, cluster);
        await checkSecured(cluster);
      },
    );
  }

  if (sample.hasVersion17) {
    clusterTest(
      `versions: a node starts from a directory of ${release} that converts indexes`,
      ONE_NODE,
      async (cluster) => {
        await restartFrom(`${release}/upgraded`, cluster);
        await checkUpgraded(cluster);
      },
    );

    clusterTest(
      `versions: ${release}/upgraded/all.backup restores`,
      ONE_NODE,
      async (cluster) => {
        const { code, err } = await new CommandLine(cluster).run(
          `restore '${ROOT}tests/versions/${release}/upgraded/all.backup'`,
        );
        assertEquals(code, 0, err);
        await checkUpgraded(cluster);
      },
    );
  }

  clusterTest(
    `versions: an export of ${release} is imported`,
    ONE_NODE,
    async (cluster) => {
      // An import writes its progress next to the file.
      const file = cluster.path("export.jsonl");
      Deno.copyFileSync(`${ROOT}tests/versions/${release}/export.jsonl`, file);
      const { code, err } = await new CommandLine(cluster).run(
        `import '${file}'`,
      );
      assertEquals(code, 0, err);
      const [head] = Deno.readTextFileSync(file).split("\n");
      await checkImported(cluster, { sample, ...JSON.parse(head!) });
    },
  );

  if (!sample.hasCalls) continue;
  needs(
    CLUSTER_NEEDS,
    `versions: kvstore.proto reads the messages of ${release} as that release did`,
    async () => {
      const decode = await bodyDecoder();
      const calls = callsOf(sample);
      assertGreater(calls.length, 0);
      for (const call of calls) {
        for (const side of ["request", "response"] as const) {
          const { base64, messages } = call[side];
          assertEquals(
            decode(call.path, side, Buffer.from(base64, "base64")),
            messages,
            call.path,
          );
        }
      }
    },
  );
}
