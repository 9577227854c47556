/**
 * Runs the operations that a test specifies, and prints the result of the last one as JSON.
 *
 *     writer.js URL JSON       JSON is a list of [operation, key, value?, ms?]
 *
 * @module
 */

import { args, open } from "./open.js";

const [url, json = "[]"] = args;
const { kv, KvU64 } = await open(url);
let last = null;
for (const [what, key, value, ms] of JSON.parse(json)) {
  switch (what) {
    case "set":
      last = await kv.set(key, value);
      break;
    case "fill":
      // Writes `value` values of 60,000 bytes, and returns the bytes that one listing finds.
      for (let at = 0; at < value; at++) {
        await kv.set([...key, at], new Uint8Array(60_000));
      }
      last = 0;
      for await (const entry of kv.list({ prefix: key })) {
        last += entry.value.length;
      }
      break;
    case "expire":
      last = await kv.set(key, value, { expireIn: ms });
      break;
    case "get": {
      const found = (await kv.get(key)).value;
      last = found instanceof KvU64
        ? Number(found.value)
        : typeof found === "bigint"
        ? `${found}n`
        : found;
      break;
    }
    case "gone": {
      // Measures how long an entry that expires can be read. Slow calls widen the bounds.
      const started = performance.now();
      await kv.set(key, value, { expireIn: ms });
      const written = performance.now();
      let atLeastMs = 0;
      while (true) {
        const asked = performance.now();
        if ((await kv.get(key)).value === null) break;
        atLeastMs = asked - written;
      }
      last = { atLeastMs, atMostMs: performance.now() - started };
      break;
    }
    default:
      throw new Error(`Unknown operation ${what}`);
  }
}
console.log(JSON.stringify(last));
kv.close();
