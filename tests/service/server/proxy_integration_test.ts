/** Calls that name a node in the metadata `dkv-node`. */

import { assertEquals, assertRejects } from "@std/assert";
import { Users } from "../../../client/users.ts";
import { clusterTest, type Status } from "../../harness/cluster.ts";
import { GrpcClient } from "../../harness/grpc_client.ts";

const timeoutMs = 60_000;

clusterTest(
  "proxy: a call for a node is never answered by another node",
  { inProcess: true, proxied: true },
  async (cluster) => {
    using node1 = await GrpcClient.open(cluster.address("node1"));
    const ask = (method: string, nodeId: string) =>
      node1.unary<Status>(
        `Cluster.${method}`,
        {},
        { metadata: { "dkv-node": nodeId }, timeoutMs },
      );
    assertEquals((await ask("Status", "node3")).header.nodeId, "node3");

    cluster.proxy("node1", "node2").target = cluster.address("node3");
    for (const method of ["Status", "Activity", "Verify"]) {
      await assertRejects(
        () => ask(method, "node2"),
        Error,
        'node3 responds at the address of "node2"',
      );
    }

    await using kv = await cluster.connectTo("node1", { timeoutMs });
    const users = new Users(kv);
    await users.add("root", "secret");
    await users.grantRole("root", "root");
    await users.enableAuth();
    assertEquals((await ask("Status", "node1")).header.nodeId, "node1");
    for (const nodeId of ["node3", "unknown"]) {
      await assertRejects(
        () => ask("Status", nodeId),
        Error,
        "UNAUTHENTICATED",
      );
    }
  },
);
