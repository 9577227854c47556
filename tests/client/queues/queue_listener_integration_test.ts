import { assertRejects } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { clusterTest, ONE_NODE } from "../../harness/cluster.ts";

clusterTest(
  "queue_listener: a signal ends the wait for the start",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const abort = new AbortController();
    const started = kv.queue("jobs").listen(() => {}, { signal: abort.signal });
    abort.abort(new RangeError("no longer needed"));
    await assertRejects(() => started, RangeError, "no longer needed");
  },
);
