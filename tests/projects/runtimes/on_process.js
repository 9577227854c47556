/** For Node, Bun and Deno: uses both builds of the client. The argument is a node's address. */

import process from "node:process";
import * as overSockets from "@dkv/client";
import * as overFetch from "@dkv/client/web";
import { useEveryFeature } from "./features.js";

for (const { connect } of [overSockets, overFetch]) {
  const kv = await connect(process.argv[2], { timeoutMs: 30_000 });
  await useEveryFeature(kv);
  await kv.close();
}
console.log("done");
