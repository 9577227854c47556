/** A listener whose store is down, or out of its reach, for longer than its lease lasts. */

import { assertEquals } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { clusterTest, eventually, ONE_NODE } from "../../harness/cluster.ts";
import { Proxy } from "../../harness/proxy.ts";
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

const CUTS: Record<string, (proxy: Proxy) => void> = {
  "is silent": (proxy) => proxy.pause(),
  "closes its connections": (proxy) => proxy.refuse(),
};

for (const [fault, cut] of Object.entries(CUTS)) {
  clusterTest(
    `listener lease: if its proxy ${fault}, a worker aborts its job before another gets it`,
    ONE_NODE,
    async (cluster) => {
      await using kv = await connect(cluster.addresses);
      await using proxy = new Proxy(cluster.addresses[0]!);
      await using worker = await connect(proxy.address);
      await kv.queue("mail").enqueue("long");
      const started = Promise.withResolvers<AbortSignal>();
      await using _first = await worker.queue("mail").listen(
        async (_, { signal }) => {
          started.resolve(signal);
          await aborted(signal);
        },
        { leaseTtlMs: 2000, onError() {} },
      );
      const signal = await started.promise;
      const wasAborted = Promise.withResolvers<boolean>();
      await using _second = await kv.queue("mail")
        .listen(() => wasAborted.resolve(signal.aborted));
      cut(proxy);
      assertEquals(await wasAborted.promise, true);
      proxy.accept();
      proxy.resume();
    },
  );
}

clusterTest(
  "listener lease: behind a proxy, an outage aborts a job, which then runs again",
  ONE_NODE,
  async (cluster) => {
    await using proxy = new Proxy(cluster.addresses[0]!);
    await using kv = await connect(proxy.address, { timeoutMs: 60_000 });
    await kv.queue("mail").enqueue("long");
    const signals: AbortSignal[] = [];
    await using _ = await kv.queue("mail").listen(async (_, { signal }) => {
      if (signals.push(signal) === 1) await aborted(signal);
    }, { leaseTtlMs: 2000, onError() {} });
    await eventually("the handler runs", () => signals.length === 1);
    await cluster.stop("node1");
    await eventually("the abort", () => signals[0]!.aborted);
    await cluster.restart("node1");
    await eventually("the second run", () => signals.length === 2);
  },
);
