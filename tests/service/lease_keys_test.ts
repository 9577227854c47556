import { assert, assertEquals, assertGreater, assertLess } from "@std/assert";
import type { Buffer } from "node:buffer";
import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import { MIB } from "../../base/limits.ts";
import { CLUSTER_VERSION_MIN } from "../../base/version.ts";
import { leaseLayout } from "../../service/lease_keys.ts";
import { TRUSTED } from "../../store/users/caller.ts";
import { ETCD_API, GrpcClient } from "../harness/grpc_client.ts";
import { needs, NODE_NEEDS } from "../harness/needs.ts";
import { grant, put } from "../store/requests.ts";
import { serve } from "./served.ts";
import { startSingle } from "./single.ts";

const CALL = { caller: TRUSTED, timeoutMs: null };
/** Their lengths take one, two and three bytes in a response. */
const KEYS = Array.from(
  { length: 300 },
  (_, at) => `k${100 + at}`.padEnd(64 * at, "\xe4"),
);

async function startWithLease() {
  // Only an old cluster accepts the longest of the keys.
  const services = startSingle({ clusterVersion: () => CLUSTER_VERSION_MIN });
  await services.service.write(grant(1n, 60_000), CALL);
  for (const key of KEYS) await services.service.write(put(key, "", 1n), CALL);
  return services;
}

Deno.test("lease keys: a large response comes in pieces, and outlasts its lease", async () => {
  const { service } = await startWithLease();
  const stream = await service.reads.respondFrom(
    { type: "inspectData" },
    CALL,
    ({ leases }) =>
      leaseLayout(leases, { lease: 1n, encodeInfo: () => NO_BYTES }),
  );
  assert("next" in stream);
  const { revision } = await service.write({ type: "revoke", lease: 1n }, CALL);
  await service.maintenance.compact({ revision }, CALL);
  let bytes = 0;
  for (let piece = await stream.next(); piece; piece = await stream.next()) {
    assertLess(piece.length, MIB);
    bytes += piece.length;
  }
  assertEquals(bytes, stream.bytes);
  assertGreater(bytes, KEYS.join("").length);
});

needs(
  NODE_NEEDS,
  "lease keys: both APIs send all keys of a large lease",
  async () => {
    await using server = await serve(await startWithLease());
    using own = await GrpcClient.open(server.address);
    using etcd = await GrpcClient.open(server.address, ETCD_API);
    const responses = [
      await own.unary<{ keys: Buffer[] }>("KeyValue.TimeToLive", {
        lease: 1,
        withKeys: true,
      }),
      await etcd.unary<{ keys: Buffer[] }>("Lease.LeaseTimeToLive", {
        ID: 1,
        keys: true,
      }),
    ];
    for (const { keys } of responses) {
      assertEquals(keys.map((key) => key.toString("latin1")), KEYS);
    }
  },
);
