import { assertRejects, assertStrictEquals } from "@std/assert";
import { Rerouting } from "../../../client/databases/rerouting.ts";
import { Connections } from "../../../client/transport/connections.ts";
import { Endpoints } from "../../../client/transport/endpoints.ts";
import { Pipeline } from "../../../client/transport/pipeline.ts";

Deno.test("rerouting: held calls fail with an unexpected error from the search for the split", async () => {
  const connections = new Connections([]);
  using _close = { [Symbol.dispose]: () => connections.close() };
  const bug = new TypeError("a bug");
  const pipeline: Pipeline = new Pipeline(
    new Endpoints(connections),
    (pending) => rerouting.hold(shard, pending),
  );
  const shard = { pipeline };
  const rerouting = new Rerouting({
    learnSplit: () => Promise.reject(bug),
    outdated: () => [],
    advance: () => {},
    heirsOf: () => [shard],
  }, connections);
  // A suspended pipeline hands the call over without sending it, so the test needs no node.
  pipeline.isSuspended = true;
  const key = new Uint8Array(1);
  const call = pipeline.submit(
    { type: "get", key, revision: 0, allowStale: false },
    { write: false, targets: [key], shardHash: 0, convert: () => {} },
  );
  assertStrictEquals(await assertRejects(() => call), bug);
});
