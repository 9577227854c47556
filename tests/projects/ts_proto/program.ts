/**
 * Reads keys with TTLs and leases through a client that ts-proto has generated. By default, such a
 * client throws on any 64-bit integer beyond 2^53. Prints what it has read, as JSON.
 *
 * Arguments: the path of the generated module, and the address of a node. The node must have the
 * keys `ttl` and `leased`, with JSON values, and an index `by_name`.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { promisify } from "node:util";
import * as grpc from "@grpc/grpc-js";

const [path, address] = Deno.args;
const api = await import(path!);

function clientOf(service: string) {
  return new api[`${service}Client`](
    address,
    grpc.credentials.createInsecure(),
    { "grpc.enable_http_proxy": 0 },
  );
}

/** Makes a unary call, such as `KeyValue.get`. Fields that the request lacks get their defaults. */
async function call(name: string, request: object) {
  const [service, method] = name.split(".") as [string, string];
  const { fromPartial } =
    api[`${method[0]!.toUpperCase()}${method.slice(1)}Request`];
  const client = clientOf(service);
  try {
    return await promisify(client[method]).call(client, fromPartial(request));
  } finally {
    client.close();
  }
}

function expiryOf({ lease, expiresAtMs }: Record<string, number>) {
  return { lease, expiresAtMs };
}

const key = Buffer.from("ttl");
const { entry } = await call("KeyValue.get", { key });
const { value, lease, expiresAtMs } = entry;
const put = { key, value, lease, expiresAtMs, returnPrevious: true };
const { previous, revision } = await call("KeyValue.put", put);

const streams = clientOf("KeyValue");
const list = streams.list(
  api.ListRequest.fromPartial({ range: { start: key } }),
);
const [page] = await list.toArray();
const watch = streams.watch();
watch.write(api.WatchRequest.fromPartial({
  create: { watchId: 1, range: { start: key }, fromRevision: revision },
}));
let events;
for await (const response of watch) {
  if ((events = response.events?.events)) break;
}

const { nodes } = await call("KeyValue.browse", {});
const { versions } = await call("History.versions", { key });
const { entries } = await call("Indexes.query", {
  range: { index: { name: "by_name" } },
});
const granted = await call("KeyValue.grant", { ttlMs: 60_000 });
const leased = await call("KeyValue.get", { key: Buffer.from("leased") });

console.log(JSON.stringify({
  withTtl: {
    get: expiryOf(entry),
    put: expiryOf(previous),
    list: expiryOf(page.entries[0]),
    watch: expiryOf(events[0].entry),
    browse: expiryOf(nodes.at(-1)),
    versions: expiryOf(versions[0].entry),
    query: expiryOf(entries.at(-1)),
    timeToLive: expiryOf(await call("KeyValue.timeToLive", { key })),
  },
  withLease: expiryOf(leased.entry),
  grantedLease: granted.lease,
}));
Deno.exit();
