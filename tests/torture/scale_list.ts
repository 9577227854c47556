/**
 * Lists all keys that `deno task torture scale` has imported, and prints their number and the
 * highest memory of this process.
 *
 *     deno run -P=test tests/torture/scale_list.ts ENDPOINTS
 *
 * @module
 */

import { connect } from "../../client/client.ts";

const SAMPLE_INTERVAL = 1000;

await using kv = await connect(Deno.args[0] ?? "");
let entries = 0;
let highestBytes = 0;
for await (const { value } of kv.list({ prefix: "record/" })) {
  if (value.length > 0) entries++;
  if (entries % SAMPLE_INTERVAL > 0) continue;
  highestBytes = Math.max(highestBytes, Deno.memoryUsage().rss);
}
console.log(JSON.stringify({ entries, highestBytes }));
