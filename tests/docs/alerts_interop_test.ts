/**
 * The alerts of config/alerts.yml on healthy and on broken clusters. `promtool` evaluates them on
 * the metrics of real nodes.
 */

import { assertEquals } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { connect } from "../../client/client.ts";
import {
  eventually,
  ONE_NODE,
  PATIENT,
  TestCluster,
} from "../harness/cluster.ts";
import { createDatabase } from "../harness/kinds.ts";
import { bytes } from "../harness/load.ts";
import { needs, ROOT } from "../harness/needs.ts";
import { missingProgram, programTest } from "../harness/programs.ts";
import {
  alertsIn,
  firing,
  type Scrape,
  scrape,
} from "../harness/prometheus.ts";
import { Rpc } from "../harness/rpc.ts";
import { smallDisksTest } from "../harness/small_disks.ts";

const RULES = `${ROOT}config/alerts.yml`;
const MIB = 1024 * 1024;

/** What can be wrong, and the alerts that must fire then. Others may fire, too. */
const EXPECTED = {
  "a slow network": ["DkvNetworkSlow"],
  "many elections": ["DkvLeaderChanges"],
  "a lost node": [
    "DkvCannotLoseNode",
    "DkvDatabaseCannotLoseNode",
    "DkvMemberBehind",
    "DkvNodeNotReady",
  ],
  "a lost database": ["DkvDatabaseNoMajority"],
  "different data": ["DkvDataDiffers"],
  "an old certificate": ["DkvCertificateExpires"],
  "an old backup": ["DkvBackupOld"],
  "a stopped follower": ["DkvBackupStopped"],
  "a wrong clock": ["DkvClockWrong"],
  "no majority": ["DkvNoMajority", "DkvRequestsFail", "DkvWritesFail"],
  "a slow disk": ["DkvDiskSlow", "DkvRequestsSlow"],
  "too little CPU time": ["DkvOverloaded"],
  "a disk that fills up": ["DkvDiskFillsUp"],
  "many keys": ["DkvKeysFillMemory"],
  "a full disk": ["DkvDiskFull"],
  "dead letters": ["DkvQueueDeadLetters"],
  "an old backlog": ["DkvQueueBacklogOld"],
  "no listeners": ["DkvQueueNoListeners"],
} as const;
/** A busy machine may cause these, too. */
const SLOWNESS: readonly string[] = [
  ...EXPECTED["a slow network"],
  ...EXPECTED["a slow disk"],
  ...EXPECTED["too little CPU time"],
  // Other programs write to the same disk.
  ...EXPECTED["a disk that fills up"],
];

/** Makes writes on a node, one after the other. They may fail. */
async function write(
  cluster: TestCluster,
  { id, count, valueBytes = 1, timeoutMs = 5000, parallel = 1 }: {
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
      await rpc.call("KeyValue.Put", { key, value }, { timeoutMs })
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
  showsFault: (values: (metric: string) => number[]) => boolean,
): Promise<string[]> {
  const scraped = await eventually("the metrics show the fault", async () => {
    const scraped = await scrape(cluster);
    return showsFault((metric) => valuesOf(scraped, metric)) && scraped;
  });
  return await firing(RULES, { before: scraped, after: scraped });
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
    await alertsOf(cluster, () => write(cluster, { id, count: 50 })),
    "a lost node",
  );

  await cluster.kill(second);
  await eventually(`${id} gives up`, async () => {
    const { leader, notReady } = await cluster.status(id);
    return leader === "" && notReady !== "";
  });
  const work = () =>
    write(cluster, { id, count: 1, parallel: 100, timeoutMs: 2000 });
  // The client may give up before the node has counted a write, or even received it.
  const failWrites = () =>
    grown(cluster, {
      metric: "etcd_server_proposals_failed_total",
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
    await write(cluster, { id: "node1", count: 10 });
    await cluster.agreed();
    const healthy = await alertsOf(cluster, async () => {
      await write(cluster, { id: "node1", count: 100 });
      await cluster.agreed(); // Otherwise, the lag of a moment would be extrapolated to an hour.
    });
    assertEquals(healthy.filter((one) => !SLOWNESS.includes(one)), []);

    const elect = async () => {
      for (let at = 0; at < 4; at++) {
        const { leader } = await cluster.call<{ leader: string }>(
          await cluster.leader(),
          "Cluster.TransferLeadership",
          {},
          { timeoutMs: 30_000 },
        );
        assertEquals(await cluster.leader(), leader);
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

// The tests of these features show that nodes export such values.
programTest(
  ["promtool"],
  "alerts: fire at the limits of single metrics",
  async () => {
    const daySeconds = 24 * 3600;
    const backup = (kind: string) => `dkv_backup_age_seconds{kind="${kind}",`;
    const age = 'dkv_queue_age_seconds{database="default",queue="mail",';
    for (
      const [start, value, fired] of [
        ["dkv_data_differs{", 1, EXPECTED["different data"]],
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
  "alerts: fire if the keys fill their memory",
  async () => {
    const settings = { indexBytesMax: MIB };
    await using cluster = await TestCluster.start({ ...ONE_NODE, settings });
    const key = new Uint8Array(MIB - 1000);
    await cluster.call("node1", "KeyValue.Put", { key }, { timeoutMs: 30_000 });
    const fired = await alertsWhen(
      cluster,
      (values) => values("dkv_index_bytes")[0]! > key.length,
    );
    assertFired(fired, "many keys");
  },
);

programTest(
  ["promtool"],
  "alerts: fire if the jobs of a queue fail or have no listener",
  async () => {
    await using cluster = await TestCluster.start(ONE_NODE);
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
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
    diskBytes: 160 * MIB,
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
    const fired = await alertsWhen(cluster, (values) => {
      // The node makes space by dropping its log, so the ballast must keep growing.
      disks.addBallast("node1", 0);
      return values("dkv_disk_full").includes(1);
    });
    assertFired(fired, "a full disk");
  });
}

needs(["read"], "alerts: each one is tried", async () => {
  // DkvDataHidden needs users, so `monitoring_interop_test.ts` tries it.
  const tried = ["DkvDataHidden", ...Object.values(EXPECTED).flat()].toSorted();
  assertEquals((await alertsIn(RULES)).toSorted(), tried);
});
