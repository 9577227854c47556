/** The metrics of real nodes: their names, format and documentation. */

import { assert, assertEquals, assertGreater } from "@std/assert";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../../harness/cluster.ts";
import { runOn } from "../../harness/dkv.ts";
import { missingProgram, run } from "../../harness/programs.ts";
import { checkMetrics, metricsOf } from "../../harness/prometheus.ts";
import { blocksOf } from "../../harness/markdown.ts";

/** What etcd's alert rules read. */
const USED_BY_ALERTS: readonly string[] = [
  "etcd_disk_backend_commit_duration_seconds_bucket",
  "etcd_disk_wal_fsync_duration_seconds_bucket",
  "etcd_mvcc_db_total_size_in_bytes",
  "etcd_mvcc_db_total_size_in_use_in_bytes",
  "etcd_network_peer_round_trip_time_seconds_bucket",
  "etcd_network_peer_sent_failures_total",
  "etcd_server_has_leader",
  "etcd_server_leader_changes_seen_total",
  "etcd_server_proposals_failed_total",
  "etcd_server_quota_backend_bytes",
  "grpc_server_handled_total",
  "grpc_server_handling_seconds_bucket",
];

function readPage(name: string): Promise<string> {
  const path = new URL(`../../../docs/${name}`, import.meta.url);
  return Deno.readTextFile(path);
}

/** The leader's page, after a request of each kind. */
async function usedLeader(cluster: TestCluster): Promise<string> {
  const { code } = await runOn(cluster, "queue", "add", "a", "1");
  assertEquals(code, 0);
  const declared = await runOn(cluster, "queue", "pause", "b", "--all-tenants");
  assertEquals(declared.code, 0);
  await runOn(cluster, "database", "quota", "default", "--max-keys", "1000");
  const leader = await cluster.leader();
  await cluster.call(leader, "KeyValue.Get", { key: [97] });
  const body = '{"supportedVersions":[3]}';
  const headers = { authorization: "Bearer development" };
  const url = cluster.httpUrl(leader);
  const response = await fetch(url, { method: "POST", headers, body });
  assertEquals(response.status, 200);
  await response.body?.cancel();
  return await (await fetch(`${url}/metrics`)).text();
}

clusterTest("metrics: every node serves what the documentation lists", {
  kvConnect: {},
  inProcess: true,
  zones: ["east", "north", "west"],
}, async (cluster) => {
  const text = await usedLeader(cluster);
  const names = Array.from(
    text.matchAll(/^# TYPE (\w+) /gm),
    ([, name]) => name,
  );
  const page = await readPage("reference/metrics.md");
  const rows = page.split("\n").filter((line) => line.startsWith("| `"));
  const listed = rows.flatMap((row) =>
    Array.from(row.split("|")[1]!.matchAll(/`(\w+)`/g), ([, name]) => name)
  );
  assertEquals(names.toSorted(), listed.toSorted());
  assertEquals(new Set(names).size, names.length);
  for (const name of USED_BY_ALERTS) {
    assert(new RegExp(`^${name}\\b`, "m").test(text), name);
  }
  for (const side of ["client_grpc", "peer"]) {
    for (const way of ["received", "sent"]) {
      const name = `etcd_network_${side}_${way}_bytes_total`;
      assert(new RegExp(`^${name}\\S* [1-9]`, "m").test(text), name);
    }
  }
  if (missingProgram("promtool") === null) await checkMetrics(text);
  const [follower = ""] = await cluster.followers();
  const own = await metricsOf(cluster.address(follower));
  assert(own?.includes("\ndkv_ready 1\n"), own ?? "no response");
  const [, calls] = text.match(
    /^grpc_server_handled_total\{grpc_type="unary",grpc_service="kvstore.v1.KeyValue",grpc_method="Get",grpc_code="OK"\} (\d+)$/m,
  ) ?? [];
  assertGreater(Number(calls), 0);
});

clusterTest(
  "metrics: the other examples of the documentation work",
  ONE_NODE,
  async (cluster) => {
    const page = await readPage("monitoring.md");
    const [, url = "", expected] = page.match(/^\$ curl (http:\S+)\n(.*)$/m) ??
      [];
    const address = cluster.address("node1");
    await eventually("the node is ready", async () => {
      const response = await fetch(url.replace("127.0.0.1:50051", address));
      return await response.text() === expected;
    });
    if (missingProgram("promtool") !== null) return;
    const [config = ""] = blocksOf(page, "yaml");
    const rules = decodeURIComponent(
      new URL("../../../config/alerts.yml", import.meta.url).pathname,
    );
    const path = cluster.path("prometheus.yml");
    await Deno.writeTextFile(path, config.replace("alerts.yml", rules));
    const { code, stderr } = await run("promtool", [
      "check",
      "config",
      "--syntax-only",
      path,
    ]);
    assertEquals(code, 0, stderr);
  },
);
