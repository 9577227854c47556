/** What a logout does to commands with and without a terminal. */

import { assertEquals, assertMatch } from "@std/assert";
import { clusterTest, ONE_NODE, TestCluster } from "../harness/cluster.ts";
import {
  endpoints,
  OutputReader,
  runOn,
  shellPrelude,
  start,
  Terminal,
  terminalTest,
} from "../harness/dkv.ts";

clusterTest(
  "signals: without a terminal, a node and a command outlast SIGHUP",
  { nodes: 1 },
  async (cluster) => {
    await runOn(cluster, "put", "a", "before");
    await using watch = start(["watch", "a", "--revision", "1"], {
      env: endpoints(cluster),
    });
    const output = new OutputReader(watch.stdout);
    await output.until(/before/);
    watch.kill("SIGHUP");
    cluster.node("node1").kill("SIGHUP");
    await runOn(cluster, "put", "a", "after");
    await output.until(/after/);
    watch.kill("SIGTERM");
    await Promise.all([output.rest(), watch.stderr.cancel()]);
    const job = ["lock", "job", "--", "sh", "-c", "kill -HUP $PPID $$"];
    const { code, stderr } = await start(job, { env: endpoints(cluster) })
      .output();
    assertEquals(code, 129);
    assertMatch(new TextDecoder().decode(stderr), /needs its own nohup/);
    assertEquals((await cluster.stop("node1")).code, 0);
  },
);

terminalTest(
  "signals: with a terminal, SIGHUP stops a command in order",
  async () => {
    await using cluster = await TestCluster.start(ONE_NODE);
    const job =
      `sh -c 'trap "exit 7" HUP; kill -HUP $PPID; while sleep 0.1; do :; done'`;
    const terminal = new Terminal(
      `${shellPrelude(cluster)}
      dkv lock job -- ${job}; echo "code $?"`,
      endpoints(cluster),
    );
    assertMatch((await terminal.end()).screen, /code 7/);
  },
);
