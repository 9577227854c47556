/**
 * A node of 0.5.0 takes an index of words for a mistake in a field that the program never wrote.
 */

import { assert, assertStringIncludes } from "@std/assert";
import { z } from "zod";
import { connect } from "../../../client/client.ts";
import { needs, NODE_NEEDS } from "../../harness/needs.ts";
import { serveFake } from "../fake_node.ts";
import { rejectsWith } from "../helpers.ts";

interface Request {
  readonly indexes?: readonly { readonly fields: readonly string[] }[];
}

const Ticket = z.object({ subject: z.string(), body: z.string() });

needs(NODE_NEEDS, "indexes: words at an old node need an upgrade", async () => {
  const { Metadata, status } = await import("@grpc/grpc-js");
  using node = await serveFake<Request>(({ indexes = [] }, call) => {
    const field = indexes.flatMap(({ fields }) => fields)
      .find((field) => field.split(".").includes(""));
    if (field === undefined) {
      const leader = { role: "leader", leader: "x", clusterId: "c" };
      return void call.write(leader, () => call.end());
    }
    const metadata = new Metadata();
    metadata.set("dkv-code", "INDEX_INVALID");
    const details =
      `The field "${field}" of the index "text" of "t/" has an empty part`;
    call.emit("error", { code: status.INVALID_ARGUMENT, details, metadata });
  });
  await using kv = await connect(node.address);
  const index = { prefix: "t/", name: "text" };
  const words = ["subject", "body"] as const;
  const tickets = kv.collection("t/", Ticket, { indexes: { text: { words } } });
  await rejectsWith("UPGRADE_REQUIRED", tickets.ready());
  const creation = kv.indexes.create({ ...index, words });
  const error = await rejectsWith("UPGRADE_REQUIRED", creation);
  assertStringIncludes(error.message, "dkv upgrade finalize");
  assert(error.noEffect);
  const mistake = kv.indexes.create({ ...index, fields: ["a..b"] });
  await rejectsWith("INDEX_INVALID", mistake);
}, { sanitizeOps: false, sanitizeResources: false });
