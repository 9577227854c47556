/** Spare renewals over real connections. */

import { assertEquals } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { LowLevel } from "../../../client/low_level.ts";
import { clusterTest, eventually, ONE_NODE } from "../../harness/cluster.ts";
import { Proxy } from "../../harness/proxy.ts";

/** So short that a regular renewal asks for no heartbeats, which would reveal the silence. */
const TTL_MS = 9000;

clusterTest(
  "spare renewals: the lease of a lock outlasts the silence of the client's only connection",
  ONE_NODE,
  async (cluster) => {
    await using observer = await connect(cluster.addresses);
    await using proxy = new Proxy(cluster.addresses[0]!);
    // A query for the members would notice the silence, too.
    await using kv = await connect(proxy.address, { followMembers: false });
    const lease = await kv.lease({ ttlMs: TTL_MS });
    lease.useLocalDeadline();
    proxy.forget();
    const lowLevel = new LowLevel(observer);
    let leastMs = TTL_MS;
    await eventually("the lease is renewed or lost", async () => {
      if (lease.signal.aborted) return true;
      const { remainingMs } = await lowLevel.timeToLive(lease.id);
      leastMs = Math.min(leastMs, remainingMs);
      return remainingMs > leastMs + TTL_MS / 3;
    });
    assertEquals(lease.signal.reason, undefined);
  },
);
