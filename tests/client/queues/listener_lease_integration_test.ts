/** A listener whose store is down for longer than its lease lasts. */

import { assertEquals } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { clusterTest, eventually, ONE_NODE } from "../../harness/cluster.ts";
import { aborted } from "../helpers.ts";

clusterTest(
  "listener lease: jobs that end during an outage or after it don't run again",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
    // The calls of this client time out during the outage.
    await using worker = await connect(cluster.addresses, { timeoutMs: 3000 });
    const jobs = ["returns", "commits", "outlasts"];
    for (const job of jobs) await kv.queue("mail").enqueue(job);
    const [down, up] = [Promise.withResolvers(), Promise.withResolvers()];
    const signals: AbortSignal[] = [];
    await using _ = await worker.queue("mail").listen(
      async (job, { signal, atomic }) => {
        signals.push(signal);
        await (job.text() === "outlasts" ? up : down).promise;
        if (job.text() !== "commits") return;
        await atomic().increment("count").complete().commit();
      },
      { concurrency: 3, leaseTtlMs: 4000, onError() {} },
    );
    await eventually("all handlers run", () => signals.length === 3);
    // This lock gives up by the client's clock, later than the listener's lease would.
    const clock = await kv.lock("clock", { ttlMs: 5500 });
    await cluster.stop("node1");
    down.resolve(null);
    await aborted(clock.signal);
    await cluster.restart("node1");
    up.resolve(null);
    await eventually("all jobs are completed", async () => {
      const { ready, running } = await kv.queue("mail").status();
      return ready + running === 0;
    });
    assertEquals(signals.map(({ aborted }) => aborted), [false, false, false]);
    assertEquals((await kv.get("count"))?.text(), "1");
  },
);
