/**
 * The entry points of the npm package `@dkv/client`, and their sources.
 *
 * @module
 */

export const CLIENT_ENTRIES = {
  "client": "client/client.ts",
  "kv": "client/denokv.ts",
  "express-rate-limit": "adapters/express_rate_limit.ts",
  "express-session": "adapters/express_session.ts",
  "keyv5": "adapters/keyv5.ts",
  "keyv6": "adapters/keyv6.ts",
  "rate-limiter-flexible": "adapters/rate_limiter_flexible.ts",
  "unstorage": "adapters/unstorage.ts",
} as const;
