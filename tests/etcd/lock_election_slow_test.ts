/** Elections of etcd with far more keys than they are meant for. */

import { connect } from "../../client/client.ts";
import { clusterTest, eventually } from "../harness/cluster.ts";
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
    await kv.put("e/a", "first", { ttlMs: 600_000 });
    await eventually("a leader", () => observed.join() === "first");
    await kv.delete({ prefix: "e/" });
    await kv.put("e/b", "second", { ttlMs: 600_000 });
    await eventually("the next", () => observed.join() === "first,second");
    observer.cancel();
  },
);
