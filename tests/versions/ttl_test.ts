/**
 * The field in which a client gets a key's TTL: `lease` for old libraries, else `expires_at_ms`.
 */

import { assert, assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import protobuf from "protobufjs";
import { leaseOfDeadline } from "../../proto/formats/deadline.ts";
import { clusterTest } from "../harness/cluster.ts";
import { createDatabase } from "../harness/kinds.ts";
import { ROOT } from "../harness/needs.ts";
import { RawClient } from "../harness/raw_http2.ts";

const GRPC = { "content-type": "application/grpc" };
const WEB = {
  "content-type": "application/grpc-web+proto",
  "user-agent": "Mozilla/5.0",
};

/** The headers of each kind of client, and the field in which that client looks for a TTL. */
const CLIENTS = [
  [GRPC, "lease"],
  [WEB, "lease"],
  [{ ...GRPC, "dkv-api-version": "1" }, "expiresAtMs"],
  [{ ...WEB, "dkv-api-version": "1" }, "expiresAtMs"],
  [{ ...GRPC, "user-agent": "grpc-node-js/1.14.0" }, "expiresAtMs"],
  [{ ...WEB, "x-user-agent": "grpc-web-javascript/0.1" }, "expiresAtMs"],
  [{ ...WEB, "x-grpc-web": "1" }, "expiresAtMs"],
] as const;

const key = Buffer.from("a");
/** One request for each way in which a node encodes responses: unary, in pages, and in a stream. */
const REQUESTS = {
  Get: { key },
  List: { range: { start: key, end: Buffer.from("b") } },
  Pipeline: { operations: [{ id: 1, get: { key } }] },
};

clusterTest(
  "versions: only old libraries get a TTL in `lease`, also through a node without a replica",
  { nodes: 2, inProcess: true },
  async (cluster) => {
    const schema = await Deno.readTextFile(`${ROOT}proto/kvstore.proto`);
    const { root } = protobuf.parse(schema);
    const name = "single";
    const database = await createDatabase(cluster, { name, replicas: 1 });
    await using kv = await database.connect();
    await kv.put("a", "1", { ttlMs: 600_000 });
    const expiresAtMs = (await kv.get("a"))!.expiresAtMs!;
    const values = { expiresAtMs, lease: leaseOfDeadline(expiresAtMs) };

    for (const address of cluster.addresses) {
      // Waits until this node knows the database.
      await using near = await database.connect({ addresses: [address] });
      await near.get("a");
      for (const [headers, field] of CLIENTS) {
        for (const [method, request] of Object.entries(REQUESTS)) {
          const response = await firstResponse(address, {
            ...headers,
            ":path": `/kvstore.v1.KeyValue/${method}`,
            "dkv-database": name,
          }, root.lookupType(`${method}Request`).encode(request).finish());
          const type = root.lookupType(`${method}Response`);
          const json = JSON.stringify(type.decode(response));
          assertEquals(
            json.match(/"(lease|expiresAtMs)":"[^"]*"/g),
            [`"${field}":"${values[field]}"`],
            `${method} with ${JSON.stringify(headers)}`,
          );
        }
      }
    }
  },
);

/** Makes a call with exactly these headers. A gRPC library would add its own user agent. */
async function firstResponse(
  address: string,
  { ":path": path, "content-type": type, ...more }:
    & Record<":path" | "content-type", string>
    & Record<string, string>,
  request: Uint8Array,
): Promise<Uint8Array> {
  using client = await RawClient.connect(address);
  let body = Buffer.alloc(0);
  client.onData = (payload) => body = Buffer.concat([body, payload]);
  client.call(path, request, { type, more: Object.entries(more).flat() });
  await client.flush();
  const messageEnd = () => body.length < 5 ? 5 : 5 + body.readUInt32BE(1);
  while (body.length < messageEnd()) {
    assert(await client.read(), "The node has closed the connection");
    const { status } = client.responses.get(1)!;
    assert(status === "" || body.length > 0, `The status is ${status}`);
  }
  return body.subarray(5, messageEnd());
}
