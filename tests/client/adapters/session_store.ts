/**
 * Loads the store for express-session in a test.
 *
 * @module
 */

import process from "node:process";

/** express-session lists the whole environment while it loads, which tests may not do. */
export async function importSessionStore() {
  const { env } = process;
  process.env = {};
  try {
    return await import("../../../client/adapters/express_session.ts");
  } finally {
    process.env = env;
  }
}
