/** What the library makes of a node's response to `FinalizeUpgrade`. */

import { assertEquals, assertRejects } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { Admin } from "../../../client/admin.ts";
import { connect } from "../../../client/client.ts";
import { needs, NODE_NEEDS } from "../../harness/needs.ts";
import { serveFake } from "../fake_node.ts";

const STATUS = { header: { nodeId: "node3" }, leader: "node3", clusterId: "c" };

needs(
  NODE_NEEDS,
  "cluster admin: finalizeUpgrade fails through a node of 0.3.0, which reports no error",
  async () => {
    let response = {};
    using node = await serveFake((_request, call) => {
      const isStatus = call.getPath().endsWith("/Status");
      call.write(isStatus ? STATUS : { header: STATUS.header, ...response });
      call.end();
    });
    await using kv = await connect(node.address, { timeoutMs: 60_000 });
    const finalize = () => new Admin(kv).finalizeUpgrade();
    const error = await assertRejects(finalize, DkvError, "node3 runs dkv 0.3");
    assertEquals(error.code, "UPGRADE_REQUIRED");
    response = { isFinalized: true };
    await finalize();
  },
);
