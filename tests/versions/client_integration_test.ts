/** Which clients a node serves: only the version that a client states matters. */

import { assertEquals, assertRejects } from "@std/assert";
import { Buffer } from "node:buffer";
import { once } from "node:events";
import { API_VERSION } from "../../proto/formats/api_version.ts";
import { clientSteps } from "../client/helpers.ts";
import { GrpcClient } from "../harness/grpc_client.ts";

clientSteps("versions of clients", {
  async "a client that states no version may use any key"(kv, cluster) {
    using rpc = await GrpcClient.open(cluster.addresses[0]!);
    const lease = 0x1234;
    await rpc.unary("KeyValue.Grant", { lease, ttlMs: 600_000 });
    const put = (key: string) => ({ put: { key: Buffer.from(key), lease } });
    const operations = [
      put("playqueue:jazz/listeners/42"),
      { transact: { then: [put("services/api/0000000000001234")] } },
    ];
    for (const operation of operations) {
      const stream = rpc.duplex("KeyValue.Pipeline");
      stream.end({ operations: [{ id: 1, ...operation }] });
      await once(stream, "data");
    }
    assertEquals(await kv.count({ prefix: "" }), operations.length);
  },

  async "a stated version must be in the node's range"(_, cluster) {
    using rpc = await GrpcClient.open(cluster.addresses[0]!);
    const status = (version: number | string) =>
      rpc.unary(
        "Cluster.Status",
        {},
        { metadata: { "dkv-api-version": `${version}` } },
      );
    await status(API_VERSION);
    await assertRejects(() => status(0), Error, "Upgrade the program's client");
    await assertRejects(
      () => status(API_VERSION + 1),
      Error,
      "Upgrade the nodes",
    );
    await assertRejects(() => status("one"), Error, "must be a number");
  },
});
