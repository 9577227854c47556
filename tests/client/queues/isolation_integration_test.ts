/** A process with several listeners runs one suspect at a time. */

import { assertEquals } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { isolation, runIsolated } from "../../../client/queues/isolation.ts";
import { encode } from "../../../base/encoding/protobuf.ts";
import { QUEUES_LISTEN } from "../../../proto/generated/kvstore_client.ts";
import { clusterTest, eventually, ONE_NODE } from "../../harness/cluster.ts";
import { rawCalls } from "../../harness/raw_calls.ts";

clusterTest(
  "isolation: while a suspect runs, a suspect of another queue waits in the store, where no crash counts against it",
  ONE_NODE,
  async ({ addresses }) => {
    await using kv = await connect(addresses);
    const poison = kv.queue("poison"), long = kv.queue("long");
    for (const queue of [poison, long]) {
      await queue.enqueue("");
      // Four listeners take the message, and are lost.
      for (const lease of [1n, 2n, 3n, 4n]) {
        const listen = {
          queue: `queue:${queue.name}/`,
          lease,
          ttlMs: 600_000,
          concurrency: 1,
          holder: "",
        };
        const request = encode(QUEUES_LISTEN.writeRequest, listen);
        const call = await rawCalls(kv).retry((endpoint) =>
          Promise.resolve(
            endpoint.open(QUEUES_LISTEN, { onMessage() {}, onEnd() {} }),
          ), {});
        call.send(request);
        call.end();
        await eventually(
          "the delivery",
          async () => (await queue.status()).running === 1,
        );
        await new LowLevel(kv).revoke(lease);
        call.cancel();
      }
    }
    const events: string[] = [];
    const end = Promise.withResolvers<void>();
    await using _first = await poison.listen(async () => {
      events.push("poison starts");
      await end.promise;
      events.push("poison ends");
    });
    await eventually("the first start", () => events.length === 1);
    await using _second = await long.listen(({ attempt }) =>
      events.push(`long runs, attempt ${attempt}`)
    );
    await eventually(
      "the second listener holds nothing",
      async () => (await long.status()).running === 0,
    )
      .finally(end.resolve);
    await eventually("both jobs", () => events.length === 3);
    assertEquals(events, [
      "poison starts",
      "poison ends",
      "long runs, attempt 5",
    ]);
  },
);

Deno.test("isolation: a suspect that waits for another suspect doesn't keep it out for ever", async () => {
  await runIsolated(0, async () => {
    await isolation.reserved;
    assertEquals(isolation.reserved, null);
  });
});
