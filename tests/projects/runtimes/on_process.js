/** For Node, Bun and Deno: uses both builds of the client. The argument is a node's address. */

import assert from "node:assert/strict";
import { AsyncLocalStorage, executionAsyncId } from "node:async_hooks";
import process from "node:process";
import * as overSockets from "./entries.js";
// The test writes this copy of `entries.js`, which names `@dkv/client/web`.
import * as overFetch from "./web_entries.js";
import { useEveryFeature } from "./features.js";

/** Runs two jobs that each change the async context, and returns the value that each job saw. */
async function contextsOfJobs(kv) {
  const user = new AsyncLocalStorage(), queue = kv.queue("contexts");
  const seen = [], done = Promise.withResolvers();
  const listener = await user.run("ann", () =>
    queue.listen(() => {
      if (seen.push(user.getStore()) === 2) done.resolve();
      user.enterWith("the previous job");
    }));
  await queue.enqueue("first");
  await queue.enqueue("second");
  await done.promise;
  await listener.stop();
  return seen;
}

/** While async hooks are on, each promise gets an id, which slows the program. */
async function tracksPromises() {
  await null;
  const id = executionAsyncId();
  await null;
  return executionAsyncId() !== id;
}

for (const dkv of [overSockets, overFetch]) {
  const kv = await dkv.connect(process.argv[2], { timeoutMs: 30_000 });
  await useEveryFeature(kv, dkv);
  await assert.rejects(kv.transaction(() => kv.get("outside")), {
    code: "MALFORMED",
  });
  assert.deepEqual(await contextsOfJobs(kv), ["ann", "ann"]);
  assert.equal(await tracksPromises(), false);
  await kv.close();
}
console.log("done");
