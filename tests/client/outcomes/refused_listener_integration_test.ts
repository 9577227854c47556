/**
 * A listener whose own writes are refused behaves alike on both transports, although over `fetch`
 * each such refusal arrives as the cause of an unknown outcome.
 */

import { assert, assertEquals } from "@std/assert";
import {
  type Client,
  connect,
  type ErrorCode,
} from "../../../client/client.ts";
import { ONE_NODE, TestCluster } from "../../harness/cluster.ts";
import { CLUSTER_NEEDS, needs } from "../../harness/needs.ts";
import { FaultyNetwork } from "./faulty_network.ts";

/** So long that no listener ends because its lease does. */
const leaseTtlMs = 600_000;

/** Stops a listener whose job has failed, while the store refuses to record that failure. */
async function stopWhileRefused(
  client: Client,
  { network, code }: { network: FaultyNetwork; code: ErrorCode },
) {
  const queue = client.queue(crypto.randomUUID());
  await queue.enqueue("");
  const started = Promise.withResolvers<void>();
  const job = Promise.withResolvers<void>();
  const repeated = Promise.withResolvers<string>();
  let refusals = 0;
  const listener = await queue.listen(() => (started.resolve(), job.promise), {
    leaseTtlMs,
    onError(_, message) {
      if (!message && ++refusals > 1) repeated.resolve("keeps trying");
    },
  });
  await started.promise;
  const { outcome } = await network.run(() => {
    job.reject(new Error("The job has failed"));
    const stopped = listener.stop().then(() => "stopped");
    return Promise.race([stopped, repeated.promise]);
  }, { at: 0, fault: { refuses: code } });
  await listener.stop();
  assertEquals(outcome, { status: "fulfilled", value: "stopped" });
}

/** A listener that doesn't leave keeps its messages until its lease ends, as after a crash. */
async function stopAtRateLimit(client: Client) {
  const queue = client.queue(crypto.randomUUID());
  const listener = await queue.listen(() => {}, { leaseTtlMs });
  await client.databases.setQuota("default", { requestsPerSecond: 4 });
  await Promise.allSettled(
    Array.from({ length: 20 }, (_, at) => client.get(`${at}`)),
  );
  await listener.stop();
  await client.databases.setQuota("default", { requestsPerSecond: 0 });
  assertEquals(await queue.listeners(), []);
}

/** The first copy of the request adds the listener, which then isn't allowed to leave. */
async function startWithLostResponse(client: Client, network: FaultyNetwork) {
  const queue = client.queue(crypto.randomUUID());
  const { outcome } = await network.run(() => queue.listen(() => {}), {
    at: 0,
    fault: { copies: true, breaks: true, refuses: "PERMISSION_DENIED" },
  });
  assert(outcome.status === "rejected");
  assertEquals(outcome.reason.code, "PERMISSION_DENIED");
  assertEquals(outcome.reason.noEffect, false);
}

needs(CLUSTER_NEEDS, "outcomes: a refused listener stops", async (test) => {
  await using cluster = await TestCluster.start(ONE_NODE);
  using network = new FaultyNetwork();
  for (const [transport, scheme] of [["socket", ""], ["fetch", "http://"]]) {
    await using client = await connect(`${scheme}${cluster.addresses[0]}`);
    for (const code of ["DISK_FULL", "PERMISSION_DENIED"] as const) {
      await test.step(`${transport}: without waiting for the end of ${code}`, () =>
        stopWhileRefused(client, { network, code }));
    }
    await test.step(`${transport}: and leaves its queue at the limit of requests`, () =>
      stopAtRateLimit(client));
    await test.step(`${transport}: at its start, and admits that it may have joined`, () =>
      startWithLostResponse(client, network));
  }
});
