/** Follows docs/monitoring.md with a real Prometheus, on a cluster with TLS and users. */

import { assertEquals } from "@std/assert";
import { eventually, TestCluster } from "../harness/cluster.ts";
import { runOn } from "../harness/dkv.ts";
import { blocksOf, wordsOf } from "../harness/markdown.ts";
import { ROOT } from "../harness/needs.ts";
import { programTest } from "../harness/programs.ts";
import { Prometheus } from "../harness/prometheus.ts";

programTest(
  ["prometheus"],
  "monitoring: with TLS and users, Prometheus scrapes all nodes, and sees the queues of every database",
  async () => {
    await using cluster = await TestCluster.start({ secure: true });
    const dkv = async (line: string) => {
      const [, ...words] = wordsOf(line);
      const certs = words[0] === "certs" ? "data/certs" : "data/certs/admin";
      const { code, err } = await runOn(
        cluster,
        ...words,
        "--certs",
        cluster.path(certs),
      );
      assertEquals(code, 0, `${line}: ${err}`);
    };
    await dkv("dkv database create orders");
    await dkv("dkv queue add mail 1");
    await dkv("dkv queue add mail 1 --database orders");

    const page = Deno.readTextFileSync(`${ROOT}docs/monitoring.md`);
    for (const line of blocksOf(page, "sh").join("").trim().split("\n")) {
      await dkv(line);
    }
    Deno.renameSync(
      cluster.path("data/certs/prometheus"),
      cluster.path("prometheus"),
    );
    Deno.copyFileSync(`${ROOT}config/alerts.yml`, cluster.path("alerts.yml"));
    const config = blocksOf(page, "yaml")[0]!
      .replace(
        /10\.0\.0\.(\d):50051/g,
        (_, at) => cluster.address(`node${at}`),
      );
    await using prometheus = new Prometheus(
      cluster.path(""),
      `global: { scrape_interval: 1s, evaluation_interval: 1s }\n${config}`,
    );
    for (
      const query of [
        "sum(dkv:node_ready) == 3",
        "min(dkv_failures_tolerated) == 1",
        "count(sum by (database) (dkv_database_keys)) == 2",
        'ALERTS{alertname="DkvQueueNoListeners", database="default"}',
        'ALERTS{alertname="DkvQueueNoListeners", database="orders"}',
      ]
    ) {
      await eventually(
        query,
        async () => (await prometheus.valuesOf(query)).length > 0,
        60_000,
      );
    }

    const hidden = 'ALERTS{alertname="DkvDataHidden"}';
    assertEquals(await prometheus.valuesOf(hidden), []);
    await dkv("dkv database create forgotten");
    await eventually(
      hidden,
      async () => (await prometheus.valuesOf(hidden)).length > 0,
      60_000,
    );
  },
);
