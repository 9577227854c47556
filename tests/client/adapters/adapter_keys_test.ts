import { assertThrows } from "@std/assert";
import { RateLimiterDkv } from "../../../client/adapters/rate_limiter_flexible.ts";
import { dkvDriver } from "../../../client/adapters/unstorage.ts";

Deno.test("adapters: an option that would have no effect is refused", () => {
  const client = new Promise<never>(() => {});
  const limits = { storeClient: client, points: 1, duration: 1 };
  new RateLimiterDkv(limits);
  const forRedis = { ...limits, useRedisPackage: true };
  assertThrows(() => new RateLimiterDkv(forRedis), TypeError, "useRedis");
  assertThrows(() => dkvDriver({ client, ttl: NaN }), TypeError, "ttl");
});
