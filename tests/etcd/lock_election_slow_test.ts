/** Unusual uses of etcd's elections. */

import { assertEquals } from "@std/assert";
import type { Wire } from "../../service/server/call.ts";
import { connect } from "../../client/client.ts";
import { clusterTest, eventually } from "../harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../harness/grpc_client.ts";
import { bytes } from "../harness/load.ts";
import { EtcdClient } from "./client.ts";

clusterTest(
  "etcd: an observer continues after 150,000 keys of its election are deleted at once",
  { nodes: 1 },
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
    await Promise.all(
      Array.from({ length: 150_000 }, (_, at) => kv.put(`e/${at}`, "")),
    );
    using client = await EtcdClient.open(cluster.address("node1"));
    const observed: string[] = [];
    const observer = client.stream("Election.Observe", { name: bytes("e") });
    observer.on("error", () => {});
    observer.on("data", ({ kv }) => observed.push(kv.value));
    const { lease } = await kv.grant({ ttlMs: 600_000 });
    await kv.put("e/a", "first", { lease });
    await eventually("a leader", () => observed.join() === "first");
    await kv.delete({ prefix: "e/" });
    await kv.put("e/b", "second", { lease });
    await eventually("the next", () => observed.join() === "first,second");
    observer.cancel();
  },
);

clusterTest(
  "etcd: a leader that proclaims without naming its lease stays the leader",
  { nodes: 1 },
  async (cluster) => {
    using etcd = await GrpcClient.open(cluster.address("node1"), ETCD_API);
    const call = (method: string, request: object) =>
      etcd.unary<Wire>(method, request);
    const name = bytes("e");
    await call("Lease.LeaseGrant", { ID: 7, TTL: 600 });
    const { leader } = await call("Election.Campaign", { name, lease: 7 });
    await call("Election.Proclaim", {
      leader: { ...leader, lease: 0 },
      value: bytes("new"),
    });
    const { kv } = await call("Election.Leader", { name });
    assertEquals([String(kv.value), kv.lease], ["new", "7"]);
  },
);
