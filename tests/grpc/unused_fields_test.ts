import { clusterTest, ONE_NODE } from "../harness/cluster.ts";
import { bytes } from "../harness/load.ts";
import { assertRefused, Rpc } from "../harness/rpc.ts";

const key = bytes("k");
const REQUESTS = [
  ["KeyValue.TimeToLive", { key, lease: 1 }],
  ["KeyValue.TimeToLive", { key, withKeys: true }],
  ["KeyValue.Transact", {
    then: [{ modify: { key, function: "KEEP", operand: key } }],
  }],
  ["Users.ChangeUsers", {
    setPassword: { user: "ann", password: "x", database: "d" },
  }],
] as const;

clusterTest(
  "grpc: a field that would have no effect is refused",
  ONE_NODE,
  async (cluster) => {
    using rpc = await Rpc.open(cluster.address("node1"));
    for (const [method, request] of REQUESTS) {
      await assertRefused(rpc.call(method, request), { code: "MALFORMED" });
    }
  },
);
