/** Each library accepts its adapter. The test also compiles this as CommonJS. */

import { connect } from "@dkv/client";
import { DkvRateLimitStore } from "@dkv/client/express-rate-limit";
import { DkvSessionStore } from "@dkv/client/express-session";
import { KeyvDkv } from "@dkv/client/keyv";
import { openKv } from "@dkv/client/kv";
import { RateLimiterDkv } from "@dkv/client/rate-limiter-flexible";
import { dkvDriver } from "@dkv/client/unstorage";
import { Cacheable } from "cacheable";
import { rateLimit } from "express-rate-limit";
import session from "express-session";
import { rateLimiter } from "hono-rate-limiter";
import { Keyv as Keyv5 } from "keyv";
import { Keyv as Keyv6 } from "keyv6";
import { createStorage } from "unstorage";

export async function main(): Promise<number> {
  const client = connect();
  session({ secret: "", store: new DkvSessionStore({ client }) });
  const store = new DkvRateLimitStore({ client: await client });
  rateLimit({ store });
  rateLimiter({ store, keyGenerator: () => "" });
  new Keyv5({ store: new KeyvDkv({ client }) });
  new Keyv6({ store: new KeyvDkv({ client }) });
  new Cacheable({ secondary: new KeyvDkv({ client }) });
  createStorage({ driver: dkvDriver({ client }) });
  // @ts-expect-error: an address is no client.
  dkvDriver({ client: "127.0.0.1:50051" });
  const { value } = await (await openKv()).get<number>(["a"]);
  const limiter = new RateLimiterDkv({
    storeClient: client,
    points: 1,
    duration: 1,
  });
  return (await limiter.consume("ann")).remainingPoints + (value ?? 0);
}
