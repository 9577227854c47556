/**
 * The alerts of config/alerts.yml on healthy and on broken clusters. `promtool` evaluates them on the
 * metrics of real nodes.
 */

import { assertEquals } from "@std/assert";
import { eventually, TestCluster } from "./harness/cluster.ts";
import { createDatabase } from "./harness/kinds.ts";
import { diverge } from "./harness/diverge.ts";
import { bytes } from "./harness/load.ts";
import { needs, ROOT, tempDir } from "./harness/needs.ts";
import { programTest } from "./harness/programs.ts";
import { alertsIn, firing, scrape } from "./harness/prometheus.ts";
import { Rpc } from "./harness/rpc.ts";
import { mayMount, SmallDisks } from "./harness/small_disks.ts";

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
  "no majority": ["DkvNoMajority", "DkvRequestsFail", "DkvWritesFail"],
  "a slow disk": ["DkvDiskSlow", "DkvRequestsSlow"],
  "too little CPU time": ["DkvOverloaded"],
  "a disk that fills up": ["DkvDiskFillsUp"],
  "many keys": ["DkvKeysFillMemory"],
  "a full disk": ["DkvDiskFull"],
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

async function assertAlerts(
  cluster: TestCluster,
  state: keyof typeof EXPECTED,
  during: () => Promise<void> | void,
): Promise<void> {
  const expected: readonly string[] = EXPECTED[state];
  // Two scrapes stand for an hour. An election or a stall between them hides series, or changes their codes.
  await eventually(`the alerts for ${state} fire`, async () => {
    const fired = await alertsOf(cluster, during);
    assertEquals(fired.filter((one) => expected.includes(one)), expected);
    return true;
  }, 90_000);
}

const pause = (ms: number) => new Promise<void>((done) => setTimeout(done, ms));

programTest(
  ["promtool"],
  "alerts: fire if nodes fail, not before",
  async () => {
    await using cluster = await TestCluster.start({ proxied: true });
    const [id = ""] = cluster.ids;
    await write(cluster, { id, count: 10 });
    // A busy machine may cause an election, and then the cluster isn't healthy.
    const healthy = await eventually("a time without an election", async () => {
      const { term } = await cluster.status(id);
      for (const one of cluster.ids) await cluster.ready(one);
      const fired = await alertsOf(cluster, async () => {
        await write(cluster, { id, count: 100 });
        await cluster.agreed(); // Otherwise, the lag of a moment would be extrapolated to an hour.
      });
      return (await cluster.status(id)).term === term && fired;
    }, 90_000);
    assertEquals(healthy.filter((one) => !SLOWNESS.includes(one)), []);

    await assertAlerts(cluster, "many elections", async () => {
      for (let at = 0; at < 4; at++) {
        const { leader } = await cluster.call<{ leader: string }>(
          await cluster.leader(),
          "Cluster.TransferLeadership",
          {},
          { timeoutMs: 30_000 },
        );
        assertEquals(await cluster.leader(), leader);
      }
    });

    const leader = await cluster.leader();
    const [slow = "", lost = ""] = cluster.ids.filter((one) => one !== leader);
    cluster.proxy(leader, slow).delay(150);
    // Nodes send a ping every second.
    await assertAlerts(cluster, "a slow network", () => pause(3000));
    cluster.proxy(leader, slow).delay(0);

    await cluster.kill(lost);
    await cluster.ready(await cluster.leader());
    await eventually("a node notices the loss", async () => {
      const tolerated = await Promise.all(
        [leader, slow].map((one) =>
          cluster.metric(one, "dkv_failures_tolerated")
        ),
      );
      return tolerated.includes(0);
    });
    await assertAlerts(
      cluster,
      "a lost node",
      () => write(cluster, { id: leader, count: 50 }),
    );
    await cluster.kill(slow);
    await eventually(
      "the last node isn't ready",
      async () => (await cluster.status(leader)).notReady !== "",
    );
    await assertAlerts(cluster, "no majority", async () => {
      const failed = () =>
        cluster.metric(leader, "etcd_server_proposals_failed_total");
      const wanted = await failed() + 100;
      // The client may give up before the node has counted a write, or even received it.
      await eventually("the node counts the failed writes", async () => {
        await write(cluster, {
          id: leader,
          count: 1,
          parallel: 100,
          timeoutMs: 300,
        });
        return await failed() >= wanted;
      });
    });
  },
);

programTest(
  ["promtool"],
  "alerts: fire if one database has no majority",
  async () => {
    await using cluster = await TestCluster.start();
    const database = await createDatabase(cluster, {
      name: "orders",
      replicas: 1,
    });
    await cluster.kill(await database.leaderOf(""));
    const id = await cluster.leader();
    await cluster.ready(id);
    await eventually(
      `${id} notices it`,
      async () => await cluster.metric(id, "dkv_failures_tolerated") < 0,
    );
    await assertAlerts(cluster, "a lost database", () => {});
  },
);

programTest(["promtool"], "alerts: fire if the data differs", async () => {
  await using cluster = await TestCluster.start();
  const id = await diverge(cluster);
  await eventually(
    `${id} notices it`,
    async () => (await cluster.status(id)).notReady.includes("other data"),
  );
  await assertAlerts(cluster, "different data", () => {});
});

programTest(
  ["promtool"],
  "alerts: fire if a certificate expires soon",
  async () => {
    const expected = EXPECTED["an old certificate"];
    for (const [days, fired] of [[31, []], [29, expected]] as const) {
      const series = `dkv_certificate_expires_seconds{job="dkv",instance="a"}`;
      const scraped = new Map([[series, days * 24 * 3600]]);
      const alerts = await firing(RULES, { before: scraped, after: scraped });
      assertEquals(alerts, [...fired]);
    }
  },
);

programTest(
  ["promtool"],
  "alerts: fire if the keys fill their memory",
  async () => {
    const settings = { indexBytesMax: MIB };
    await using cluster = await TestCluster.start({ nodes: 1, settings });
    const key = new Uint8Array(MIB - 1000);
    await cluster.call("node1", "KeyValue.Put", { key }, { timeoutMs: 30_000 });
    await eventually(
      "the node has measured the key",
      async () => await cluster.metric("node1", "dkv_index_bytes") > key.length,
    );
    await assertAlerts(cluster, "many keys", () => {});
  },
);

programTest(["promtool"], "alerts: fire if a node is slow", async () => {
  await using cluster = await TestCluster.start({
    nodes: 1,
    program: `${ROOT}tests/harness/slow_disk_node.ts`,
  });
  await assertAlerts(cluster, "too little CPU time", async () => {
    const delayS = () =>
      cluster.metric("node1", "dkv_event_loop_delay_seconds_sum");
    const beforeS = await delayS();
    cluster.freeze("node1");
    await pause(3000);
    cluster.thaw("node1");
    await eventually("a late tick", async () => await delayS() > beforeS + 2);
  });
  await Deno.writeTextFile(`${cluster.dataDir("node1")}/slow`, "");
  const load = { id: "node1", count: 5 };
  await assertAlerts(cluster, "a slow disk", () => write(cluster, load));
});

if (mayMount()) {
  programTest(["promtool"], "alerts: fire if a disk fills up", async () => {
    await using dir = await tempDir();
    const ids = ["node1"];
    using disks = new SmallDisks(dir.path, { ids, bytes: 160 * MIB });
    await using cluster = await TestCluster.start({
      nodes: 1,
      dataDir: (id) => disks.dataDir(id),
    });
    const load = { id: "node1", count: 20, valueBytes: MIB };
    await write(cluster, load);
    const available = () => cluster.metric("node1", "dkv_disk_available_bytes");
    await assertAlerts(cluster, "a disk that fills up", async () => {
      // The node reuses space of its journal, so not every write takes new space.
      const wanted = await available() - 20 * MIB;
      await eventually("the free space shrinks", async () => {
        await write(cluster, { ...load, count: 2 });
        return await available() < wanted;
      });
    });
    // The node makes space by dropping its log, so each attempt takes that, too.
    await assertAlerts(
      cluster,
      "a full disk",
      () => disks.addBallast("node1", 0),
    );
  });
}

needs(["read"], "alerts: each one is tried", async () => {
  const tried = Object.values(EXPECTED).flat().toSorted();
  assertEquals((await alertsIn(RULES)).toSorted(), tried);
});
