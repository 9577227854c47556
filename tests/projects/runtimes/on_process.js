/** For Node, Bun and Deno: uses both builds of the client. The argument is a node's address. */

import process from "node:process";
import * as overSockets from "./entries.js";
// The test writes this copy of `entries.js`, which names `@dkv/client/web`.
import * as overFetch from "./web_entries.js";
import { useEveryFeature } from "./features.js";

for (const dkv of [overSockets, overFetch]) {
  const kv = await dkv.connect(process.argv[2], { timeoutMs: 30_000 });
  await useEveryFeature(kv, dkv);
  await kv.close();
}
console.log("done");
