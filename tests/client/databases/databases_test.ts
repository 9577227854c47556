import { assertEquals, assertMatch } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { needs, NODE_NEEDS } from "../../harness/needs.ts";
import { serveFake } from "../fake_node.ts";
import { rejectsWith } from "../helpers.ts";

needs(
  NODE_NEEDS,
  "databases: setReplicas advises an upgrade if the node doesn't know the change",
  async () => {
    const { Metadata, status } = await import("@grpc/grpc-js");
    const metadata = new Metadata();
    metadata.set("dkv-code", "MALFORMED");
    using node = await serveFake((_, call) => {
      if (call.getPath().endsWith("/Status")) {
        call.write(
          { role: "leader", leader: "x", clusterId: "c" },
          () => call.end(),
        );
      } else call.emit("error", { code: status.INVALID_ARGUMENT, metadata });
    });
    await using kv = await connect(node.address);
    const error = await rejectsWith(
      "UPGRADE_REQUIRED",
      kv.databases.setReplicas("shop", 5),
    );
    assertMatch(error.message, /dkv upgrade finalize/);
    assertEquals(error.noEffect, true);
  },
  { sanitizeOps: false, sanitizeResources: false },
);
