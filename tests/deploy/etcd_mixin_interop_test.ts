/** The alerts and the dashboard of etcd's mixin 3.7.1, with a real Prometheus. */

import { assertEquals } from "@std/assert";
import { connect } from "../../client/client.ts";
import { eventually, ONE_NODE, TestCluster } from "../harness/cluster.ts";
import { ROOT } from "../harness/needs.ts";
import { programTest } from "../harness/programs.ts";
import {
  firing,
  Prometheus,
  type Scrape,
  scrape,
} from "../harness/prometheus.ts";
import { RawClient } from "../harness/raw_http2.ts";

const RULES = `${ROOT}tests/projects/etcd_mixin/alerts.yml`;

/** The panels of traffic, from `dashboards/targets.libsonnet`. */
const TRAFFIC_QUERIES = [
  'rate(etcd_network_client_grpc_received_bytes_total{job=~".*etcd.*"}[1m])',
  'rate(etcd_network_client_grpc_sent_bytes_total{job=~".*etcd.*"}[1m])',
  'sum(rate(etcd_network_peer_received_bytes_total{job=~".*etcd.*"}[1m])) by (instance)',
  'sum(rate(etcd_network_peer_sent_bytes_total{job=~".*etcd.*"}[1m])) by (instance)',
] as const;

/** How many calls of `Lock` have ended. */
function lockCalls(scraped: Scrape): number {
  return [...scraped]
    .filter(([name]) => /^grpc_server_handled_total.*"Lock"/.test(name))
    .reduce((sum, [, count]) => sum + count, 0);
}

programTest(
  ["promtool"],
  "etcd's mixin: clients that wait on purpose fire no alert",
  async () => {
    await using cluster = await TestCluster.start(ONE_NODE);
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await kv.election("scheduler").campaign("leader");
    void kv.watch({ prefix: "quiet", partial: true }).next().catch(() => {});
    await kv.queue("idle").listen(() => {});
    kv.election("scheduler").campaign("standby").catch(() => {});
    const afterLockCalls = async (count: number) => {
      await eventually(
        `${count} calls of Lock`,
        async () => lockCalls(await scrape(cluster)) >= count,
        60_000,
      );
      return await scrape(cluster);
    };
    const before = await afterLockCalls(2);
    const after = await afterLockCalls(lockCalls(before) + 2);
    assertEquals(await firing(RULES, { before, after }), []);
  },
);

programTest(
  ["promtool"],
  "etcd's mixin: a call that is slow and fails fires both alerts",
  async () => {
    await using cluster = await TestCluster.start(ONE_NODE);
    const before = await scrape(cluster);
    // The request never arrives, so the call ends at its deadline. The alert begins at 150 ms.
    using client = await RawClient.connect(cluster.address("node1"));
    const call = client.call("/etcdserverpb.KV/Put", null, {
      more: ["grpc-timeout", "500m"],
    });
    await client.flush();
    await client.response(call);
    const after = await scrape(cluster);
    assertEquals(await firing(RULES, { before, after }), [
      "etcdGRPCRequestsSlow",
      "etcdHighNumberOfFailedGRPCRequests",
    ]);
  },
);

programTest(
  ["prometheus"],
  "etcd's mixin: the panels of traffic have data for every node",
  async () => {
    await using cluster = await TestCluster.start();
    const scraped = {
      job_name: "dkv-etcd",
      scrape_interval: "1s",
      static_configs: [{ targets: cluster.addresses }],
    };
    await using prometheus = new Prometheus(
      cluster.path(""),
      JSON.stringify({ scrape_configs: [scraped] }),
    );
    for (const query of TRAFFIC_QUERIES) {
      await eventually(query, async () => {
        for (const id of cluster.ids) {
          await cluster.call(id, "KeyValue.Get", { key: [97] });
        }
        const rates = await prometheus.valuesOf(query);
        return rates.filter((rate) => rate > 0).length === cluster.ids.length;
      }, 60_000);
    }
  },
);
