/** The queries of `config/deploy/grafana.json`, on a real Prometheus that scrapes a cluster. */

import { assertEquals, assertRejects } from "@std/assert";
import { Admin } from "../../client/admin.ts";
import { type Client, connect } from "../../client/client.ts";
import DASHBOARD from "../../config/deploy/grafana.json" with { type: "json" };
import { eventually, TestCluster } from "../harness/cluster.ts";
import { programTest } from "../harness/programs.ts";
import { Prometheus } from "../harness/prometheus.ts";

/** The first query of a panel. */
function queryOf(title: string): string {
  return DASHBOARD.panels.find((panel) => panel.title === title)!.targets[0]!
    .expr;
}

/** Returns a function that makes calls through each API, so that the panels of rates have data. */
async function trafficFor(
  cluster: TestCluster,
  kv: Client,
): Promise<() => Promise<void>> {
  const post = (url: string | URL, init: RequestInit) =>
    fetch(url, { method: "POST", ...init });
  const base = cluster.httpUrl("node1");
  const metadata = await post(base, {
    headers: { authorization: "Bearer development" },
    body: '{"supportedVersions":[2]}',
  });
  const { endpoints: [endpoint], token, databaseId } = await metadata.json();
  return async () => {
    const headers = {
      authorization: `Bearer ${token}`,
      "x-denokv-version": "2",
      "x-denokv-database-id": databaseId,
    };
    const url = new URL(`${endpoint.url}/snapshot_read`, base);
    await (await post(url, { headers })).bytes();
    await kv.queue("mail").enqueue("hello");
    await kv.count();
    const gateway = `http://${cluster.address("node1")}/v3/kv/put`;
    await (await post(gateway, { body: '{"key":"YQ=="}' })).text();
  };
}

programTest(
  ["prometheus"],
  "deploy: every panel of the dashboard has data",
  async () => {
    await using cluster = await TestCluster.start({ kvConnect: {} });
    const scraped = {
      job_name: "any",
      scrape_interval: "1s",
      static_configs: [{ targets: cluster.addresses }],
    };
    await using prometheus = new Prometheus(
      cluster.path(""),
      JSON.stringify({ scrape_configs: [scraped] }),
    );
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const valuesOf = (query: string) =>
      prometheus.valuesOf(
        query.replaceAll("$job", "any").replaceAll("$__rate_interval", "1m"),
      );

    await kv.databases.create("shop", { quota: { keys: 1 } });
    await using shop = await connect(cluster.addresses, {
      database: "shop",
      timeoutMs: 30_000,
    });
    await shop.put("order/0", "");
    await eventually(
      "the dashboard shows the full quota",
      async () => (await valuesOf(queryOf("Quotas, used")))[0] === 1,
    );
    const backups = queryOf("Age of the last backup");
    assertEquals(await valuesOf(backups), []);
    await Array.fromAsync(new Admin(kv).backup());

    // One refusal creates its series, which then never grows. The test shortens the panel's period.
    const failures = queryOf("Failed operations in 5 minutes")
      .replaceAll("5m", "10s");
    await eventually(
      "Prometheus has scraped all nodes for that period",
      async () => (await valuesOf("up offset 10s == 1")).length === 3,
      60_000,
    );
    await assertRejects(() => shop.put("order/1", ""), Error, "quota");
    const refusals =
      `${failures} and on (database, code) dkv_operations_total{database="shop", code="QUOTA_EXCEEDED"}`;
    await eventually(
      "the dashboard shows the refusal",
      async () => (await valuesOf(refusals))[0] === 1,
    );

    const use = await trafficFor(cluster, kv);
    for (const { title, targets } of DASHBOARD.panels) {
      for (const { expr } of targets) {
        await eventually(`${title}: ${expr}`, async () => {
          await use();
          return (await valuesOf(expr)).some(Number.isFinite);
        }, 60_000);
      }
    }
    const [, metric = ""] = DASHBOARD.templating.list[1]!.query.match(
      /^label_values\((\w+), job\)$/,
    )!;
    await eventually(
      "all nodes are scraped",
      async () => (await valuesOf(metric)).length === 3,
    );
    const [tolerated] = DASHBOARD.panels[0]!.targets;
    await cluster.kill((await cluster.followers())[0]!);
    await eventually(
      "the dashboard shows the loss",
      async () => (await valuesOf(tolerated!.expr))[0] === 0,
    );
  },
);
