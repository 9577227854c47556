/** A node with a failing disk, or with overloaded databases. */

import { assertEquals, assertStringIncludes, assertThrows } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { BUILT_IN_ZONES } from "../../base/time/built_in_zones.ts";
import { SYSTEM_CLOCK } from "../../base/time/clock.ts";
import { allSteps, Scheduler } from "../../base/resources/scheduler.ts";
import { parseConfig } from "../../base/config.ts";
import { Logger } from "../../base/monitoring/log.ts";
import type { NodeHost } from "../../cluster/host.ts";
import type { HostedReplica } from "../../cluster/replicas/hosted_replica.ts";
import { StaleAddresses } from "../../cluster/membership/stale_addresses.ts";
import { breakDisks } from "../harness/broken_disk.ts";
import { LIMITS } from "../../base/limits.ts";
import { TRUSTED } from "../../store/users/caller.ts";
import { wrap } from "../costs/counters.ts";
import { eventually } from "../harness/cluster.ts";
import { freeAddresses } from "../harness/ports.ts";
import { CLUSTER_NEEDS, needs, NODE_NEEDS, tempDir } from "../harness/needs.ts";
import { outcomeOf } from "../harness/outcome.ts";

/** The only node of a new cluster; not started yet. */
async function openHost(directory: string) {
  const { NodeHost } = await import("../../cluster/host.ts");
  const { PeerCredentials } = await import(
    "../../base/tls/peer_credentials.ts"
  );
  const { NodeMetrics } = await import("../../cluster/monitoring/metrics.ts");
  const { asMember, identityFile, KnownMembers, openIdentity } = await import(
    "../../cluster/peer/identity.ts"
  );
  const [address = ""] = freeAddresses(1);
  const nodes = [{ id: "node1", address }];
  const config = parseConfig(JSON.stringify({ cluster: "c", nodes }), "test");
  const identity = asMember(
    openIdentity({
      directory,
      cluster: "c",
      founders: ["node1"],
      nodeId: "node1",
    }),
    { isInitialMember: true },
  );
  const logger = new Logger({ node: "node1", sink: () => {} });
  const metrics = new NodeMetrics();
  const { processEnvironment } = await import("../../cluster/environment.ts");
  const environment = processEnvironment(directory, {
    timeZones: () => BUILT_IN_ZONES,
    scheduler: new Scheduler(SYSTEM_CLOCK),
    logger,
    times: metrics.diskTimes,
  });
  allSteps(environment.files.load(() => true));
  const failed = Promise.withResolvers<unknown>();
  const member = new NodeHost(
    {
      config,
      directory,
      identity,
      identityFile: identityFile(directory),
      known: new KnownMembers(directory),
      stale: new StaleAddresses(directory),
      ask: () => {},
      logger,
      metrics,
      credentials: new PeerCredentials(null),
      problem: () => null,
      onReady: () => {},
      onFailure: failed.resolve,
    },
    environment,
  );
  return { member, failed };
}

function createDatabase(member: NodeHost, name: string): void {
  const change = {
    type: "createDatabase",
    name,
    isSharded: false,
    replicas: 1,
    shards: [{ hosts: [member.replicas.main.group.member] }],
    quota: { bytes: 0, keys: 0, requestsPerSecond: 0 },
  } as const;
  member.replicas.main.group.requests.propose({
    type: "changeCatalogue",
    change,
  }, {
    caller: TRUSTED,
    timeoutMs: null,
    writeId: null,
    settle: () => {},
  });
}

needs(
  NODE_NEEDS,
  "member: after a failed fsync, closing it writes nothing and reports the failure",
  async () => {
    await using dir = await tempDir();
    const { member, failed } = await openHost(dir.path);
    {
      using _ = breakDisks();
      member.start(); // Its first vote needs an fsync.
      assertStringIncludes(String(await failed.promise), "Input/output error");
    }
    await member.disconnect();
    // The next fsync may succeed although the data are lost.
    assertThrows(() => member.close(), Error, "Input/output error");
    member.abandon();
  },
);

needs(
  CLUSTER_NEEDS,
  "member: if the last commit fails, the node stops, releases its port and files, and reports it",
  async () => {
    await using dir = await tempDir();
    const [address = ""] = freeAddresses(1);
    const program = "tests/harness/stop_on_broken_disk.ts";
    const { stdout, stderr } = await outcomeOf([
      ...["run", "-q", "--lock", "--frozen", "--no-prompt", "-P=dkv"],
      ...[program, address, `${dir.path}/node1`],
    ]);
    const [ended = "", ...rest] = stdout.split("\n");
    assertStringIncludes(ended, "Input/output error", stderr);
    assertEquals(rest, ["a: 1", ""], stderr);
  },
);

needs(
  NODE_NEEDS,
  "member: databases at their limits leave room for the users and the catalogue",
  async () => {
    await using dir = await tempDir();
    const { member } = await openHost(dir.path);
    member.start();
    try {
      for (const name of ["a", "b"]) createDatabase(member, name);
      await eventually("both are open", () => member.replicas.all.length === 3);
      for (const { group } of member.replicas.all) {
        if (group === member.replicas.main.group) continue;
        while (group.pending.reads < LIMITS.pendingReadsMax - 1) {
          group.requests.read(
            () => {},
            1000,
          );
        }
      }
      await Promise.all([1, 2, 3].map(() => member.users.ready(10_000)));
    } finally {
      await member.disconnect();
      member.close();
    }
  },
);

/** Replaces the background syncs of the write-ahead logs of all groups but `default`. */
function interceptWalSyncs(outcome: () => Promise<void>): Disposable {
  const { openSync } = Deno;
  Deno.openSync = (path, options) => {
    const file = openSync(path, options);
    if (/\/g\d+\.db-wal$/.test(String(path))) file.syncData = outcome;
    return file;
  };
  return { [Symbol.dispose]: () => Deno.openSync = openSync };
}

needs(
  NODE_NEEDS,
  "member: a late failure of an idle database's sync stops the node",
  async () => {
    await using dir = await tempDir();
    let outcome = Promise.resolve();
    using _ = interceptWalSyncs(() => outcome);
    const { member, failed } = await openHost(dir.path);
    let failure: unknown;
    failed.promise.then((error) => failure = error);
    member.start();
    try {
      const { replicas } = member;
      createDatabase(member, "a");
      const replica = await eventually("it is open", () => replicas.all[1]);
      const { disk } = replica;
      const { file } = disk.rows;
      await eventually("it is idle", () => replica.isQuiescent);
      await eventually("its log is idle", () => !file.wal.isBusy);
      const sync = Promise.withResolvers<void>();
      outcome = sync.promise;
      disk.releaseJournal();
      await eventually("the sync runs", () => file.wal.isSyncing);
      // These ticks are enough for an idle replica to lie dormant.
      for (let count = 0; count < 200; count++) {
        replicas.dormancy.tick(() => {});
      }
      sync.reject(new Error("Input/output error (os error 5)"));
      await eventually("the node stops", () => failure);
      assertStringIncludes(String(failure), "has failed");
    } finally {
      await member.disconnect();
      member.abandon();
    }
  },
);

/** Throws as a read does that meets a damaged page of a replica's file. */
function readDamage({ disk }: HostedReplica): never {
  return disk.rows.file.run(() => {
    throw new DkvError("DATA_CORRUPT", "A page is damaged");
  });
}

needs(
  NODE_NEEDS,
  "member: damage that a load report finds stops only its replica",
  async () => {
    await using dir = await tempDir();
    const { member } = await openHost(dir.path);
    member.start();
    try {
      const { replicas } = member;
      createDatabase(member, "a");
      const replica = await eventually("it is open", () => replicas.all[1]);
      const work = replicas.work({ withDormant: true }).get(replica)!;
      const bytes = work.bytes();
      Object.defineProperty(replica, "quotaBytes", {
        get: () => readDamage(replica),
      });
      assertEquals(work.bytes(), bytes);
      await eventually("it stops", () => replicas.isDamaged(replica.group.id));
      assertEquals(replicas.main.isHalted, false);
    } finally {
      await member.disconnect();
      member.abandon();
    }
  },
);

needs(
  CLUSTER_NEEDS,
  "member: damage that breaks off a tick ends the node, which can start again",
  async () => {
    await using dir = await tempDir();
    const { connect, startNode } = await import("../../mod.ts");
    const { Replicas } = await import("../../cluster/replicas/replicas.ts");
    const [address = ""] = freeAddresses(1);
    const nodes = [{ id: "n", address }];
    const options = { id: "n", nodes, directory: dir.path, log() {} };
    await using node = await startNode(options);
    await using kv = await connect(address, { timeoutMs: 60_000 });
    await kv.databases.create("a", { replicas: 1 });
    let failure: unknown;
    node.ended.then((error) => failure = error);
    {
      using _ = wrap(Replicas.prototype, "tick", (tick, _, { all }) => {
        tick();
        if (all[1]) readDamage(all[1]);
      });
      await eventually("the node ends", () => failure);
    }
    assertStringIncludes(String(failure), "A page is damaged");
    await using _restarted = await startNode(options);
    assertEquals(await kv.get("missing"), null);
  },
);
