/**
 * The alerts of config/alerts.yml on healthy and on broken clusters. `promtool` evaluates them on
 * the metrics of real nodes.
 */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { encode } from "../../base/encoding/protobuf.ts";
import { LIMITS } from "../../base/limits.ts";
import { connect } from "../../client/client.ts";
import { writeRestoreStep } from "../../proto/generated/entry.ts";
import { UNLIMITED } from "../../store/catalogue/catalogue.ts";
import { tzifFile } from "../base/time/tzif_file.ts";
import {
  eventually,
  ONE_NODE,
  PATIENT,
  TestCluster,
} from "../harness/cluster.ts";
import { diverge } from "../harness/diverge.ts";
import { endpoints, OutputReader, runOn, start } from "../harness/dkv.ts";
import { createDatabase } from "../harness/kinds.ts";
import { bytes } from "../harness/load.ts";
import { addMessages, SMALL_NODE } from "../harness/many_messages.ts";
import { needs, ROOT, tempDir } from "../harness/needs.ts";
import { missingProgram, programTest } from "../harness/programs.ts";
import {
  alertsIn,
  firing,
  firingAt,
  firingDuring,
  type Scrape,
  scrape,
} from "../harness/prometheus.ts";
import { Rpc } from "../harness/rpc.ts";
import { smallDisksTest } from "../harness/small_disks.ts";
import { writeNextRelease } from "../versions/releases.ts";

const RULES = `${ROOT}config/alerts.yml`;
const MIB = 1024 * 1024;
/** Options for calls to the database in which most troubles happen. */
const ORDERS = { database: "orders", timeoutMs: 30_000 };

/** What can be wrong, and the alerts that must fire then. Others may fire, too. */
const EXPECTED = {
  "a slow network": ["DkvNetworkSlow"],
  "many elections": ["DkvLeaderChanges"],
  "a lost node": [
    "DkvCannotLoseNode",
    "DkvDatabaseCannotLoseNode",
    "DkvMemberBehind",
    "DkvNodeNotReady",
    "DkvReplicasMissing",
  ],
  "a lost database": ["DkvDatabaseNoMajority"],
  "a needed zone": ["DkvCannotLoseZone"],
  "a lost zone": ["DkvZoneDown"],
  "different data": ["DkvDataDiffers"],
  "an old certificate": ["DkvCertificateExpires"],
  "an old backup": ["DkvBackupOld"],
  "a stopped follower": ["DkvBackupStopped"],
  "a wrong clock": ["DkvClockWrong"],
  "a damaged file": ["DkvFileDamaged"],
  "unverified files": ["DkvVerificationOverdue"],
  "no majority": [
    "DkvDatabaseNoLeader",
    "DkvNoMajority",
    "DkvRequestsFail",
    "DkvWritesFail",
  ],
  "a slow disk": ["DkvDiskSlow", "DkvRequestsSlow"],
  "too little CPU time": ["DkvOverloaded"],
  "a disk that fills up": ["DkvDiskFillsUp"],
  "slow growth": ["DkvDiskFillsUpSlowly"],
  "no room for a copy": ["DkvNoRoomForCopy"],
  "repaired damage": ["DkvDamageSetAside"],
  "a broken log": ["DkvLogLinesDropped"],
  "many messages": ["DkvMemoryFull", "DkvMessagesFillMemory"],
  "a full disk": ["DkvDiskFull"],
  "dead letters": ["DkvQueueDeadLetters"],
  "an old backlog": ["DkvQueueBacklogOld"],
  "no listeners": ["DkvQueueNoListeners"],
  "a broken link": ["DkvLinkBroken"],
  "a used quota": ["DkvQuotaNearlyUsed", "DkvRequestsRefused"],
  "a near limit": ["DkvLimitNearlyReached"],
  "an alarm": ["DkvAlarmRaised"],
  "a failed index": ["DkvIndexFailed"],
  "a paused build": ["DkvIndexNotReady"],
  "an interrupted restore": ["DkvRestoreUnfinished"],
  "a large shard": ["DkvShardNeedsSplit"],
  "a refused split": ["DkvSplitRefused"],
  "a failing copy": ["DkvCopyFails"],
  "another cluster": ["DkvClustersDiffer"],
  "other time zones": ["DkvTimeZonesDiffer"],
  "a pending upgrade": ["DkvUpgradePending"],
  "a refused certificate": ["DkvCertificateRefused"],
  "wrong passwords": ["DkvRequestsDenied"],
} as const;
/** A busy machine may cause these, too. */
const SLOWNESS: readonly string[] = [
  ...EXPECTED["a slow network"],
  ...EXPECTED["a slow disk"],
  ...EXPECTED["too little CPU time"],
  // Other programs write to the same disk.
  ...EXPECTED["a disk that fills up"],
  ...EXPECTED["slow growth"],
];

/** Makes writes on a node, one after the other. They may fail. */
async function write(
  cluster: TestCluster,
  {
    id,
    count,
    valueBytes = 1,
    timeoutMs = 5000,
    parallel = 1,
    database = "default",
  }: {
    database?: string;
    id: string;
    count: number;
    valueBytes?: number;
    timeoutMs?: number;
    parallel?: number;
  },
): Promise<void> {
  using rpc = await Rpc.open(cluster.address(id));
  const value = new Uint8Array(valueBytes);
  await Promise.all(Array.from({ length: parallel }, async (_, at) => {
    for (let i = 0; i < count; i++) {
      const key = bytes(`${id}/${at}/${i}`);
      await rpc.call(
        "KeyValue.Put",
        { key, value },
        { timeoutMs, metadata: { "dkv-database": database } },
      )
        .catch(() => {});
    }
  }));
}

/** The alerts that fire if what `during` does happens every minute. */
async function alertsOf(
  cluster: TestCluster,
  during: () => Promise<void> | void,
): Promise<string[]> {
  const before = await scrape(cluster);
  await during();
  return await firing(RULES, { before, after: await scrape(cluster) });
}

function assertFired(
  fired: readonly string[],
  state: keyof typeof EXPECTED,
): void {
  const expected: readonly string[] = EXPECTED[state];
  assertEquals(fired.filter((one) => expected.includes(one)), expected, state);
}

/**
 * The alerts that fire if the metrics stay as they are in the first scrape that shows the fault.
 */
async function alertsWhen(
  cluster: TestCluster,
  showsFault: (values: Values) => boolean,
): Promise<string[]> {
  const scraped = await eventually("the metrics show the fault", async () => {
    const scraped = await scrape(cluster);
    return showsFault((metric) => valuesOf(scraped, metric)) && scraped;
  });
  return await firing(RULES, { before: scraped, after: scraped });
}

type Values = (metric: string) => number[];

/** Waits until a metric is positive on any node, and checks the alerts of that state. */
async function assertFiresWith(
  cluster: TestCluster,
  metric: string,
  state: keyof typeof EXPECTED,
): Promise<void> {
  const isPositive = (values: Values) =>
    values(metric).some((value) => value > 0);
  assertFired(await alertsWhen(cluster, isPositive), state);
}

async function dkv(
  cluster: TestCluster,
  line: string,
  expected = 0,
): Promise<void> {
  const { code, err } = await runOn(cluster, ...line.split(" "));
  assertEquals(code, expected, `${line}: ${err}`);
}

/** The values of a metric on all nodes. */
function valuesOf(scraped: Scrape, metric: string): number[] {
  return [...scraped].flatMap(([series, value]) =>
    series.startsWith(`${metric}{`) ? value : []
  );
}

/** Waits until the sum of a counter on all nodes has grown by `amount`. */
async function grown(
  cluster: TestCluster,
  { metric, amount, work }: {
    metric: string;
    amount: number;
    work?: () => Promise<void>;
  },
): Promise<void> {
  const sum = async () =>
    valuesOf(await scrape(cluster), metric).reduce((a, b) => a + b, 0);
  const wanted = await sum() + amount;
  await eventually(`${metric} grows by ${amount}`, async () => {
    await work?.();
    return await sum() >= wanted;
  });
}

async function loseMajority(cluster: TestCluster, id: string): Promise<void> {
  const [first = "", second = ""] = cluster.ids.filter((one) => one !== id);
  await cluster.kill(first);
  await eventually(
    `${id} notices the loss`,
    async () => await cluster.metric(id, "dkv_failures_tolerated") === 0,
  );
  assertFired(
    await alertsOf(cluster, () => write(cluster, { ...ORDERS, id, count: 50 })),
    "a lost node",
  );

  await cluster.kill(second);
  await eventually(`${id} gives up`, async () => {
    const { leader, notReady } = await cluster.status(id);
    const orders = await cluster.status(id, ORDERS);
    return leader === "" && orders.leader === "" && notReady !== "";
  });
  const work = () =>
    write(cluster, { ...ORDERS, id, count: 1, parallel: 100, timeoutMs: 2000 });
  // The client may give up before the node has counted a write, or even received it.
  const failWrites = () =>
    grown(cluster, {
      metric: "dkv_writes_failed_total",
      amount: 100,
      work,
    });
  assertFired(await alertsOf(cluster, failWrites), "no majority");
}

programTest(
  ["promtool"],
  "alerts: fire if nodes fail, not before",
  async () => {
    // Two scrapes stand for an hour, so a busy machine must cause no election between them.
    await using cluster = await TestCluster.start({
      proxied: true,
      settings: PATIENT,
    });
    for (const id of cluster.ids) await cluster.ready(id);
    const orders = await createDatabase(cluster, { name: "orders" });
    await dkv(cluster, "status --wait");
    await write(cluster, { id: "node1", count: 10 });
    await cluster.agreed();
    const healthy = await alertsOf(cluster, async () => {
      await write(cluster, { id: "node1", count: 100 });
      await cluster.agreed(); // Otherwise, the lag of a moment would be extrapolated to an hour.
    });
    assertEquals(healthy.filter((one) => !SLOWNESS.includes(one)), []);

    const elect = async () => {
      for (let at = 0; at < 4; at++) {
        await cluster.call(
          await orders.leaderOf(""),
          "Cluster.TransferLeadership",
          {},
          ORDERS,
        );
      }
    };
    assertFired(await alertsOf(cluster, elect), "many elections");

    const leader = await cluster.leader();
    const link = cluster.proxy(leader, (await cluster.followers())[0]!);
    link.delay(300);
    // Each node pings both others every second, so the slow link has at least two of these pings.
    const ping = () =>
      grown(cluster, {
        metric: "etcd_network_peer_round_trip_time_seconds_count",
        amount: 18,
      });
    assertFired(await alertsOf(cluster, ping), "a slow network");
    link.delay(0);

    const [first = "", second = ""] = await cluster.followers();
    const broken = cluster.proxy(first, second);
    broken.refuse();
    broken.drop();
    const isBroken = (values: Values) =>
      values("dkv_peer_connected").includes(0);
    assertFired(await alertsWhen(cluster, isBroken), "a broken link");
    broken.accept();
    await dkv(cluster, "status --wait");

    await loseMajority(cluster, leader);
  },
);

programTest(
  ["promtool"],
  "alerts: fire if one database has no majority",
  async () => {
    await using cluster = await TestCluster.start({ inProcess: true });
    const database = await createDatabase(cluster, {
      name: "orders",
      replicas: 1,
    });
    await cluster.stop(await database.leaderOf(""));
    const fired = await alertsWhen(
      cluster,
      (values) =>
        values("dkv_ready").join() === "1,1" &&
        values("dkv_failures_tolerated").some((count) => count < 0),
    );
    assertFired(fired, "a lost database");
  },
);

/** The alerts about zones and links, once a cluster's nodes have noticed all that is down. */
async function zoneAlertsOf(
  cluster: TestCluster,
  { brokenLinks = 0 } = {},
): Promise<string[]> {
  const fired = await alertsWhen(
    cluster,
    (values) =>
      !values("dkv_ready").includes(0) &&
      values("dkv_peer_connected").filter((value) => value === 0).length ===
        brokenLinks &&
      values("dkv_failures_tolerated").every((count) =>
        count === (brokenLinks === 0 ? 1 : 0)
      ),
  );
  return fired.filter((name) => /Zone|Link/.test(name));
}

programTest(
  ["promtool"],
  "alerts: a lost zone has one alert, in place of those about its links",
  async () => {
    await using cluster = await TestCluster.start({
      inProcess: true,
      zones: ["east", "north", "west"],
    });
    assertEquals(await zoneAlertsOf(cluster), []);
    await cluster.stop("node3");
    assertEquals(await zoneAlertsOf(cluster, { brokenLinks: 2 }), [
      ...EXPECTED["a lost zone"],
    ]);
  },
);

programTest(
  ["promtool"],
  "alerts: fire if one of two zones is needed, but not for the only zone",
  async () => {
    await using two = await TestCluster.start({
      inProcess: true,
      zones: ["east", "east", "west"],
    });
    assertEquals(await zoneAlertsOf(two), [...EXPECTED["a needed zone"]]);
    await using one = await TestCluster.start({
      inProcess: true,
      zones: ["east", "east", "east"],
    });
    assertEquals(await zoneAlertsOf(one), []);
    await one.stop("node3");
    assertEquals(await zoneAlertsOf(one, { brokenLinks: 2 }), [
      ...EXPECTED["a broken link"],
    ]);
  },
);

programTest(
  ["promtool"],
  "alerts: fire at the limits of single metrics",
  async () => {
    const daySeconds = 24 * 3600;
    const backup = (kind: string) => `dkv_backup_age_seconds{kind="${kind}",`;
    const age = 'dkv_queue_age_seconds{database="default",queue="mail",';
    for (
      const [start, value, fired] of [
        ["dkv_database_split_refused{", 1, EXPECTED["a refused split"]],
        ["dkv_certificate_expires_seconds{", 31 * daySeconds, []],
        [
          "dkv_certificate_expires_seconds{",
          29 * daySeconds,
          EXPECTED["an old certificate"],
        ],
        [backup("follow"), 1, []],
        [backup("follow"), 600, EXPECTED["a stopped follower"]],
        [backup("full"), 600, []],
        [backup("full"), 2 * daySeconds, EXPECTED["an old backup"]],
        [age, 800, []],
        [age, 1000, EXPECTED["an old backlog"]],
        ["dkv_clock_offset_seconds{", -18_000, EXPECTED["a wrong clock"]],
      ] as const
    ) {
      const scraped = new Map([[`${start}job="dkv",instance="a"}`, value]]);
      const alerts = await firing(RULES, { before: scraped, after: scraped });
      assertEquals(alerts, [...fired], `${start}} ${value}`);
    }
  },
);

programTest(
  ["promtool"],
  "alerts: fire if the messages fill their memory",
  async () => {
    await using cluster = await TestCluster.start(SMALL_NODE);
    await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
    await addMessages(kv, 17);
    const fired = await alertsWhen(
      cluster,
      (values) => values("dkv_memory_full")[0] === 1,
    );
    assertFired(fired, "many messages");
  },
);

programTest(
  ["promtool"],
  "alerts: fire if the jobs of a queue fail or have no listener",
  async () => {
    await using cluster = await TestCluster.start(ONE_NODE);
    await createDatabase(cluster, { name: "orders" });
    await using kv = await connect(cluster.addresses, ORDERS);
    const alerts = async () =>
      (await alertsOf(cluster, () => {}))
        .filter((alert) => alert.startsWith("DkvQueue"));
    // The listener of a busy queue must not count for the queue `mail`.
    const busy = kv.queue("busy");
    const jobsEnd = Promise.withResolvers<void>();
    await using _listener = await busy.listen(() => jobsEnd.promise, {
      concurrency: 1,
    });
    using _jobs = { [Symbol.dispose]: jobsEnd.resolve };
    for (const value of ["runs", "waits"]) await busy.enqueue(value);
    const mail = kv.queue("mail");
    await mail.pause();
    await mail.enqueue("hello", { backoffMs: [] });
    assertEquals(await alerts(), []);

    await mail.resume();
    assertEquals(await alerts(), [...EXPECTED["no listeners"]]);

    const fail = () => Promise.reject(new Error("As planned"));
    const failing = await mail.listen(fail, { onError() {} });
    await eventually(
      "a dead letter",
      async () => (await mail.status()).dead > 0,
    );
    await failing.stop();
    assertEquals(await alerts(), [...EXPECTED["dead letters"]]);
  },
);

programTest(
  ["promtool"],
  "alerts: fire for queues without series of their own",
  async () => {
    await using cluster = await TestCluster.start({
      nodes: 1,
      settings: { clockHoldMs: 0 },
      program: `${ROOT}tests/events/jumping_clock_node.ts`,
    });
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const alerts = async () =>
      (await alertsOf(cluster, () => {})).filter((alert) =>
        alert.startsWith("DkvQueue")
      );
    await Promise.all(
      Array.from({ length: 210 }, (_, at) => kv.queue(`a${at}`).pause()),
    );
    // Neither a paused queue nor a queue with a listener may hide the queue `mail`.
    await kv.queue("a99").enqueue("waits");
    const fail = () => Promise.reject(new Error("As planned"));
    const failing = kv.queue("failing");
    const listener = await failing.listen(fail, { onError() {} });
    assertEquals(await alerts(), []);

    await kv.queue("mail").enqueue("hello");
    await failing.enqueue("hello", { backoffMs: [] });
    await eventually(
      "a dead letter",
      async () => (await failing.status()).dead > 0,
    );
    assertEquals(await alerts(), [
      ...EXPECTED["dead letters"],
      ...EXPECTED["no listeners"],
    ]);

    await listener.stop();
    cluster.node("node1").kill("SIGUSR2"); // An hour passes.
    const isOld = (values: Values) =>
      values("dkv_queue_age_seconds")[200]! > 900;
    assertFired(await alertsWhen(cluster, isOld), "an old backlog");
  },
);

programTest(
  ["promtool"],
  "alerts: fire after a repair, until the damaged file is deleted",
  async () => {
    await using cluster = await TestCluster.start({ inProcess: true });
    await createDatabase(cluster, { name: "orders" });
    await dkv(cluster, "status --wait");
    await cluster.stop("node3");
    const path = `${cluster.dataDir("node3")}/g1.db`;
    Deno.truncateSync(path, 20_000);
    await cluster.restart("node3");
    await dkv(cluster, "status --wait");
    const metric = "dkv_disk_set_aside_bytes";
    await assertFiresWith(cluster, metric, "repaired damage");
    Deno.removeSync(`${path}.damaged`);
    await eventually(
      "the alert ends",
      async () => await cluster.metric("node3", metric) === 0,
    );
  },
);

programTest(
  ["promtool"],
  "alerts: fire for an hour after dropped log lines",
  async () => {
    // The reader of the log ends when the node is ready.
    await using cluster = await TestCluster.start({
      nodes: 1,
      wrapper: ["bash", "-c", `exec "$@" 2> >(sed -u '/ ready/q' >&2)`, "bash"],
    });
    await cluster.ready("node1");
    await createDatabase(cluster, { name: "orders" });
    const scraped = await eventually("a line is dropped", async () => {
      const scraped = await scrape(cluster);
      return valuesOf(scraped, "dkv_log_lines_dropped_total")[0]! > 0 &&
        scraped;
    });
    assertFired(
      await firingDuring(RULES, Array(3).fill(scraped)),
      "a broken log",
    );
    const later = await firing(RULES, { before: scraped, after: scraped });
    assert(!later.includes("DkvLogLinesDropped"));
  },
);

programTest(
  ["promtool"],
  "alerts: a node that keeps failing is no rolling restart",
  async () => {
    const series = {
      'dkv_ready{job="dkv",instance="a"}': "1+0x40",
      'dkv_ready{job="dkv",instance="b"}': "0+0x40",
      'dkv_ready{job="dkv",instance="c"}': "1 1 1 0 0 ".repeat(8) + "1",
    };
    const fired = await firingAt(RULES, { series, minutes: [40] });
    assert(fired.includes("DkvCannotLoseNode"));
  },
);

programTest(["promtool"], "alerts: fire if a node is slow", async () => {
  await using cluster = await TestCluster.start({
    nodes: 1,
    program: `${ROOT}tests/harness/slow_disk_node.ts`,
  });
  const stall = async () => {
    const delayS = () =>
      cluster.metric("node1", "dkv_event_loop_delay_seconds_sum");
    const beforeS = await delayS();
    cluster.freeze("node1");
    await delay(3000); // The fault itself.
    cluster.thaw("node1");
    await eventually("a late tick", async () => await delayS() > beforeS + 2);
  };
  assertFired(await alertsOf(cluster, stall), "too little CPU time");
  await Deno.writeTextFile(`${cluster.dataDir("node1")}/slow`, "");
  const load = () => write(cluster, { id: "node1", count: 5 });
  assertFired(await alertsOf(cluster, load), "a slow disk");
});

if (missingProgram("promtool") === null) {
  smallDisksTest("alerts: fire if a disk fills up", {
    nodes: 1,
    diskBytes: 192 * MIB,
  }, async (cluster, disks) => {
    const load = { id: "node1", count: 20, valueBytes: MIB };
    await write(cluster, load);
    const available = () => cluster.metric("node1", "dkv_disk_available_bytes");
    const fill = async () => {
      // The node reuses space of its journal, so not every write takes new space.
      const wanted = await available() - 20 * MIB;
      await eventually("the free space shrinks", async () => {
        await write(cluster, { ...load, count: 2 });
        return await available() < wanted;
      });
    };
    assertFired(await alertsOf(cluster, fill), "a disk that fills up");

    // 100 MB a day are 70 KB a minute.
    disks.addBallast("node1", 30 * MIB);
    const after = await scrape(cluster);
    const before = new Map(after);
    for (const [series, bytes] of after) {
      if (series.startsWith("dkv_disk_available_bytes")) {
        before.set(series, bytes + 70_000);
      }
    }
    assertFired(await firing(RULES, { before, after }), "slow growth");

    const fired = await alertsWhen(cluster, (values) => {
      // The node makes space by dropping its log, so the ballast must keep growing.
      disks.addBallast("node1", 0);
      return values("dkv_disk_full").includes(1);
    });
    assertFired(fired, "a full disk");
  });

  smallDisksTest("alerts: fire if a node has no room for a copy", {
    inProcess: true,
    diskBytes: 288 * MIB,
    settings: { catchUpEntries: 10 },
  }, async (cluster, disks) => {
    await createDatabase(cluster, { name: "orders" });
    await dkv(cluster, "status --wait");
    await cluster.stop("node3");
    const { lastIndex } = await cluster.status("node1", ORDERS);
    await write(cluster, {
      ...ORDERS,
      id: "node1",
      count: 100,
      valueBytes: MIB / 4,
    });
    // A node that stops commits its files, and can then drop the entries that node3 lacks.
    for (const id of ["node1", "node2"]) {
      await cluster.stop(id);
      await cluster.restart(id);
      await eventually(
        `${id} has dropped the entries`,
        async () =>
          (await cluster.status(id, ORDERS)).firstIndex > lastIndex + 50,
      );
    }
    disks.addBallast("node3", MIB);
    await cluster.restart("node3");
    const fired = await alertsWhen(cluster, (values) => {
      disks.addBallast("node3", MIB);
      return values("dkv_copies_failing").includes(1);
    });
    assertFired(fired, "a failing copy");

    // Now only the senders lack the room.
    const senders = ["node1", "node2"];
    const fillSenders = () =>
      senders.forEach((id) => disks.addBallast(id, 20 * MIB));
    await eventually("the senders lack room", async () => {
      fillSenders();
      return valuesOf(await scrape(cluster), "dkv_disk_copy_lacks_bytes").every(
        Boolean,
      );
    });
    disks.dropBallast("node3");
    await eventually("the copy waits for its sender", async () => {
      fillSenders();
      const { out } = await runOn(cluster, "status");
      return /waiting for room[^]*g1.db has no room for the copy/.test(out);
    });
    await assertFiresWith(
      cluster,
      "dkv_disk_copy_lacks_bytes",
      "no room for a copy",
    );
    disks.resize(512 * MIB);
    await dkv(cluster, "status --wait 2m");
  });
}

programTest(
  ["promtool"],
  "alerts: none fires under load with a rolling restart",
  async () => {
    await using cluster = await TestCluster.start({
      inProcess: true,
      settings: PATIENT,
    });
    const events = await createDatabase(cluster, { name: "events", shards: 4 });
    await dkv(cluster, `backup ${cluster.path("all.backup")}`);
    await using kv = await events.connect();
    const load = async () => {
      for (let at = 0; at < 20; at++) {
        await Promise.all([
          kv.put(`${at}/a`, ""),
          kv.get(`${at}/b`),
        ]);
      }
    };
    const scrapes: Scrape[] = [];
    const minute = async (step?: Promise<unknown>) => {
      await Promise.all([step, load()]);
      scrapes.push(await scrape(cluster));
    };
    for (let at = 0; at < 6; at++) await minute();
    for (const id of cluster.ids) {
      await minute(cluster.stop(id));
      await eventually(
        "the others miss the node",
        async () =>
          valuesOf(await scrape(cluster), "dkv_database_replicas_missing").some(
            Boolean,
          ),
      );
      for (let at = 0; at < 6; at++) await minute();
      // The next node stops before any scrape has seen all nodes ready.
      await Promise.all([cluster.restart(id), load()]);
      await dkv(cluster, "status --wait");
    }
    for (let at = 0; at < 16; at++) await minute();
    const fired = await firingDuring(RULES, scrapes);
    assertEquals(fired.filter((alert) => !SLOWNESS.includes(alert)), []);
  },
);

programTest(
  ["promtool"],
  "alerts: fire for the quotas, indexes and shards of a database",
  async () => {
    await using cluster = await TestCluster.start({
      ...ONE_NODE,
      settings: { largeShardBytes: MIB },
    });
    await createDatabase(cluster, { name: "orders" });
    await using kv = await connect(cluster.addresses, ORDERS);
    const city = "x".repeat(500);
    await Promise.all(
      Array.from(
        { length: 2000 },
        (_, at) => kv.put(`p/${at}`, JSON.stringify({ city })),
      ),
    );
    await dkv(cluster, "database quota orders --max-keys 2600");
    await dkv(
      cluster,
      "index create city --prefix p/ --database orders --no-wait",
    );
    await eventually(
      "the build uses up the quota",
      async () => valuesOf(await scrape(cluster), "dkv_quota_used")[0]! >= 2600,
    );

    // One refusal is enough, although its counter is new and never rises again.
    const before = await scrape(cluster);
    await assertRejects(() => kv.put("login", ""), Error, "quota");
    const after = await scrape(cluster);
    const fired = await firingDuring(RULES, [
      ...Array(30).fill(before),
      ...Array(3).fill(after),
    ]);
    assertFired(fired, "a used quota");
    assertFired(fired, "a paused build");

    await dkv(cluster, "database quota orders --max-keys 100000");
    await dkv(
      cluster,
      "index create same --fields city --prefix p/ --unique --database orders",
      4,
    );
    assertFired(await alertsOf(cluster, () => {}), "a failed index");

    const events = await createDatabase(cluster, { name: "events", shards: 2 });
    await using large = await events.connect();
    await large.put("a", new Uint8Array(2 * MIB));
    await assertFiresWith(
      cluster,
      "dkv_database_shards_to_split",
      "a large shard",
    );
  },
);

programTest(
  ["promtool"],
  "alerts: fire for different data and a damaged disk",
  async () => {
    await using cluster = await TestCluster.start({ inProcess: true });
    await createDatabase(cluster, { name: "orders" });
    await diverge(cluster, { database: "orders", group: "g1" });
    await assertFiresWith(cluster, "dkv_data_differs", "different data");

    await cluster.stop("node3");
    Deno.truncateSync(`${cluster.dataDir("node3")}/default.db`, 20_000);
    await assertRejects(
      () => cluster.restart("node3"),
      Error,
      "default.db is damaged",
    );
    assert((await alertsOf(cluster, () => {})).includes("DkvNodeNotReady"));
  },
);

programTest(
  ["promtool"],
  "alerts: fire for a node with another cluster, clock and tzdata",
  async () => {
    await using cluster = await TestCluster.start(ONE_NODE);
    await using other = await TestCluster.start({
      nodes: 1,
      zoneinfo: "zoneinfo",
      program: `${ROOT}tests/events/jumping_clock_node.ts`,
    });
    Deno.mkdirSync(other.path("zoneinfo/Asia"), { recursive: true });
    Deno.writeFileSync(
      other.path("zoneinfo/Asia/Tokyo"),
      tzifFile("<+10>-10", [[0, 10]]),
    );
    Deno.writeTextFileSync(
      other.path("zoneinfo/tzdata.zi"),
      "# version 2999a\n",
    );
    other.node("node1").kill("SIGUSR2");
    await assertFiresWith(other, "dkv_clock_offset_seconds", "a wrong clock");
    await other.logLine("node1", "tzdata 2999a");
    const both = new Map(await scrape(cluster));
    for (const [series, value] of await scrape(other)) {
      both.set(
        series.replace("node1", "node2"),
        value,
      );
    }
    const fired = await firing(RULES, { before: both, after: both });
    assertFired(fired, "another cluster");
    assertFired(fired, "other time zones");
  },
);

programTest(
  ["promtool"],
  "alerts: fire for certificates and wrong passwords",
  async () => {
    await using cluster = await TestCluster.start({
      ...ONE_NODE,
      secure: true,
    });
    const logIn = async () => {
      const login = { user: "ann", password: "wrong" };
      await assertRejects(
        () =>
          cluster.call("node1", "Users.LogIn", login, { timeoutMs: 30_000 }),
        Error,
        "The user name or password is wrong",
      );
    };
    assertFired(await alertsOf(cluster, logIn), "wrong passwords");

    const { createCertificate } = await import("../../base/tls/issuer.ts");
    const { certificate, key } = await createCertificate(
      { type: "node", id: "node1", hosts: ["localhost", "127.0.0.1"] },
      cluster.authority!,
      10,
    );
    Deno.writeTextFileSync(
      cluster.path("data/certs/node1/node.crt"),
      certificate,
    );
    await assertFiresWith(
      cluster,
      "dkv_certificate_refused",
      "a refused certificate",
    );
    Deno.writeTextFileSync(cluster.path("data/certs/node1/node.key"), key);
    const fired = await alertsWhen(
      cluster,
      (values) => values("dkv_certificate_refused").includes(0),
    );
    assertEquals(fired, [...EXPECTED["an old certificate"]]);
  },
);

programTest(
  ["promtool"],
  "alerts: last for days, also if the nodes restart",
  async () => {
    const node = 'job="dkv",instance="a"';
    const series = {
      [`dkv_backup_age_seconds{${node},kind="follow"}`]: `0+60x60${
        " Inf".repeat(3000)
      }`,
      [`dkv_limit{${node}}`]: `${LIMITS.leasesMax}+0x3000`,
      [`dkv_limit_used{${node}}`]: `${0.9 * LIMITS.leasesMax}+0x3000`,
    };
    const fired = await firingAt(RULES, { series, minutes: [3000] });
    assertFired(fired, "a stopped follower");
    assertFired(fired, "an old backup");
    assertFired(fired, "a near limit");
  },
);

programTest(
  ["promtool"],
  "alerts: fire for an interrupted restore and an alarm",
  async () => {
    await using cluster = await TestCluster.start(ONE_NODE);
    const database = {
      name: "orders",
      isSharded: false,
      replicas: 1,
      quota: UNLIMITED,
      shards: [{ hosts: [] }],
      cuts: [],
    };
    const step = encode(writeRestoreStep, {
      type: "begin",
      id: "a",
      databases: [database],
    });
    await cluster.call(
      "node1",
      "KeyValue.Restore",
      { step },
      { timeoutMs: 30_000 },
    );
    await assertFiresWith(
      cluster,
      "dkv_database_restoring",
      "an interrupted restore",
    );

    const body = '{"action":"ACTIVATE","alarm":"NOSPACE","memberID":1}';
    const url = `http://${cluster.address("node1")}/v3/maintenance/alarm`;
    await (await fetch(url, { method: "POST", body })).text();
    await assertFiresWith(cluster, "dkv_alarm_raised", "an alarm");
  },
);

programTest(
  ["promtool"],
  "alerts: fire if a node has a damaged file, or verifies too slowly",
  async () => {
    // Each file takes at least a tick, so no pass ends within the interval.
    await using cluster = await TestCluster.start({
      ...ONE_NODE,
      settings: {
        tickMs: 300,
        verifyIntervalMs: 1000,
        requestTimeoutMs: 30_000,
      },
    });
    await createDatabase(cluster, { name: "orders" });
    const value = "a value that rots";
    await dkv(cluster, "status --wait");
    await cluster.call("node1", "KeyValue.Put", {
      key: bytes("a"),
      value: bytes(value),
    }, ORDERS);
    await assertFiresWith(
      cluster,
      "dkv_verification_overdue",
      "unverified files",
    );

    // A node that stops copies SQLite's log into the file.
    await cluster.stop("node1");
    await cluster.restart("node1");
    await cluster.ready("node1");
    const path = `${cluster.dataDir("node1")}/g1.db`;
    const text = new TextDecoder("latin1").decode(Deno.readFileSync(path));
    using file = Deno.openSync(path, { write: true });
    file.seekSync(text.indexOf(value), Deno.SeekMode.Start);
    file.writeSync(Uint8Array.of(0));
    await assertFiresWith(cluster, "dkv_damaged_files", "a damaged file");
  },
);

programTest(
  ["promtool"],
  "alerts: fire if a node has an old backlog, or uses up a quota of requests",
  async () => {
    await using cluster = await TestCluster.start({
      nodes: 1,
      settings: { clockHoldMs: 0 },
      program: `${ROOT}tests/events/jumping_clock_node.ts`,
    });
    await createDatabase(cluster, { name: "orders" });
    await using kv = await connect(cluster.addresses, ORDERS);
    await kv.queue("mail").enqueue("hello");
    cluster.node("node1").kill("SIGUSR2"); // An hour passes.
    const isOld = (values: Values) => values("dkv_queue_age_seconds")[0]! > 900;
    assertFired(await alertsWhen(cluster, isOld), "an old backlog");

    await dkv(cluster, "database quota orders --max-requests 2");
    const before = await scrape(cluster);
    assertEquals(valuesOf(before, "dkv_quota_used"), [0]);
    const after = await eventually("the quota is used up", async () => {
      await write(cluster, { ...ORDERS, id: "node1", count: 1, parallel: 5 });
      const scraped = await scrape(cluster);
      return valuesOf(scraped, "dkv_quota_used")[0]! >= 2 && scraped;
    }, 60_000);
    assertFired(await firing(RULES, { before, after }), "a used quota");
  },
);

programTest(
  ["promtool"],
  "alerts: fire if a node has a new release, and its backups have stopped",
  async () => {
    await using dir = await tempDir();
    writeNextRelease(dir.path);
    let isUpgraded = false;
    await using cluster = await TestCluster.start({
      nodes: 1,
      checkout: () => isUpgraded ? dir.path : undefined,
    });
    const follower = start(["backup", cluster.path("archive"), "--follow"], {
      env: endpoints(cluster),
    });
    try {
      await new OutputReader(follower.stderr).until(/following/);
    } finally {
      follower.kill();
      await follower.status;
    }
    const before = await scrape(cluster);
    await cluster.stop("node1");
    isUpgraded = true;
    await cluster.restart("node1");
    await cluster.ready("node1");

    const minutes = 26 * 60;
    const series: Record<string, string> = {};
    for (const [name, value] of await scrape(cluster)) {
      if (!/^dkv_(backup|cluster_version)/.test(name)) continue;
      const values = [before.get(name), ...Array(minutes).fill(value)];
      series[name] = values.join(" ").replaceAll("Infinity", "Inf");
    }
    const fired = await firingAt(RULES, { series, minutes: [minutes] });
    assertFired(fired, "a stopped follower");
    assertFired(fired, "an old backup");
    assertFired(fired, "a pending upgrade");
  },
);

needs(["read"], "alerts: each one is tried", async () => {
  // DkvDataHidden needs users, so `monitoring_interop_test.ts` tries it.
  const tried = ["DkvDataHidden", ...Object.values(EXPECTED).flat()].toSorted();
  assertEquals((await alertsIn(RULES)).toSorted(), tried);
});
