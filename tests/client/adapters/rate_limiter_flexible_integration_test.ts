import { assertEquals, assertRejects } from "@std/assert";
import { RateLimiterDkv } from "../../../client/adapters/rate_limiter_flexible.ts";
import { connect } from "../../../client/client.ts";
import { clusterTest, eventually, ONE_NODE } from "../../harness/cluster.ts";

const OPTIONS = { points: 100, duration: 600, rejectIfRedisNotReady: true };

clusterTest(
  "rate limiter: with rejectIfRedisNotReady, the insurance counts during an outage, and the store afterwards",
  ONE_NODE,
  async (cluster) => {
    const { RateLimiterMemory } = await import("rate-limiter-flexible");
    // A call that waited for this timeout would not end within the test.
    await using kv = await connect(cluster.addresses, { timeoutMs: 3_600_000 });
    const bare = new RateLimiterDkv({ ...OPTIONS, storeClient: kv });
    const insured = new RateLimiterDkv({
      ...OPTIONS,
      storeClient: kv,
      insuranceLimiter: new RateLimiterMemory({ points: 100, duration: 0 }),
    });
    assertEquals((await insured.consume("ann", 10)).consumedPoints, 10);
    await cluster.stop("node1");
    assertEquals((await insured.consume("ann")).consumedPoints, 1);
    assertEquals((await insured.get("ann"))?.consumedPoints, 1);
    await assertRejects(() => bare.delete("ann"), Error, "not ready");
    await cluster.restart("node1");
    await eventually(
      "the limiter uses the store again",
      () => bare.get("ann").then(() => true, () => false),
    );
    assertEquals((await insured.get("ann"))?.consumedPoints, 10);
  },
);

Deno.test("rate limiter: with rejectIfRedisNotReady, it doesn't wait for a client that is connecting", async () => {
  const storeClient = new Promise<never>(() => {});
  const limiter = new RateLimiterDkv({ ...OPTIONS, storeClient });
  await assertRejects(() => limiter.consume("ann"), Error, "not ready");
});
