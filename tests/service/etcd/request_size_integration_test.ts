/** The settings that raise the limits of etcd's API above the defaults of etcd. */

import { assertRejects } from "@std/assert";
import { Buffer } from "node:buffer";
import { MIB } from "../../../base/limits.ts";
import { clusterTest, ONE_NODE } from "../../harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../../harness/grpc_client.ts";

const settings = { etcdOperationsMax: 200, etcdRequestBytesMax: 3 * MIB };

clusterTest(
  "etcd limits: etcdOperationsMax and etcdRequestBytesMax move the limits",
  { ...ONE_NODE, settings },
  async (cluster) => {
    using client = await GrpcClient.open(cluster.address("node1"), ETCD_API);
    const options = { timeoutMs: 60_000 };
    const transact = (length: number) => {
      const success = Array.from(
        { length },
        (_, at) => ({ request_put: { key: Buffer.from(`${at}`) } }),
      );
      return client.unary("KV.Txn", { success }, options);
    };
    await transact(settings.etcdOperationsMax);
    await assertRejects(
      () => transact(settings.etcdOperationsMax + 1),
      Error,
      "etcdserver: too many operations",
    );

    const put = (bytes: number) =>
      client.unary("KV.Put", {
        key: Buffer.from("a"),
        value: Buffer.alloc(bytes),
      }, options);
    await put(settings.etcdRequestBytesMax - 100);
    await assertRejects(
      () => put(settings.etcdRequestBytesMax),
      Error,
      "etcdserver: request is too large",
    );
  },
);
