/** Which clients a node serves, by the version that they state or the calls that they make. */

import { assertEquals, assertRejects } from "@std/assert";
import { Buffer } from "node:buffer";
import { once } from "node:events";
import { API_VERSION } from "../../proto/formats/api_version.ts";
import { clientSteps } from "../client/helpers.ts";
import { GrpcClient } from "../harness/grpc_client.ts";

const LEASE = 0x1234;
const MESSAGE_KEY = `app/queue:mail/ready/${"0a".repeat(15)}`;
const LOCK_KEY = "nightly/0000000000001234";

function put(key: string, lease = 0) {
  return { put: { key: Buffer.from(key), value: Buffer.from("x"), lease } };
}

function range(start: string, end: string) {
  return { range: { start: Buffer.from(start), end: Buffer.from(end) } };
}

/** The operations of the client library of 0.2.0, by the method that makes them. */
const OLD_OPERATIONS = {
  "queue.enqueue": put(MESSAGE_KEY),
  "queue.listen": put("queue:mail/listeners/1234", LEASE),
  "queue.status": {
    transact: {
      then: ["queue:mail/ready", "queue:mail/delayed"].map((folder) => ({
        list: range(`${folder}/`, `${folder}0`),
      })),
    },
  },
  "atomic.enqueue": { transact: { then: [put("a"), put(MESSAGE_KEY)] } },
  "lock": { transact: { then: [put(LOCK_KEY, LEASE)] } },
  "enqueue of Deno KV": {
    atomicWrite: {
      database: "default",
      mutations: [{
        key: Buffer.from(MESSAGE_KEY.replace("app/", "\xff"), "latin1"),
        kind: "set",
        encoding: "bytes",
      }],
    },
  },
};

/** Sends an operation in a pipeline that states no version. Returns its error, or "ok". */
async function submit(rpc: GrpcClient, operation: object): Promise<string> {
  const stream = rpc.duplex("KeyValue.Pipeline");
  stream.end({ operations: [{ id: 1, ...operation }] });
  const [{ results: [{ error }] }] = await once(stream, "data");
  return error ? `${error.code}: ${error.message}` : "ok";
}

clientSteps("versions of clients", {
  async "only the queues and locks of 0.2.0 are refused"(kv, cluster) {
    using rpc = await GrpcClient.open(cluster.addresses[0]!);
    await rpc.unary("KeyValue.Grant", { lease: LEASE, ttlMs: 600_000 });
    for (const [method, operation] of Object.entries(OLD_OPERATIONS)) {
      const outcome = await submit(rpc, operation);
      const isRefused = /^CONFIG_INVALID: .*0\.2\.0.*Upgrade/.test(outcome);
      assertEquals(isRefused, true, `${method}: ${outcome}`);
    }
    assertEquals(await kv.count({ prefix: "" }), 0);

    const similar = [
      put("queue:mail/ready/mine"),
      put(LOCK_KEY, LEASE),
      { transact: { then: [put("nightly/1234", LEASE)] } },
    ];
    for (const operation of similar) {
      assertEquals(await submit(rpc, operation), "ok");
    }
    // The library states its version, and so may use any key.
    await kv.put(MESSAGE_KEY, "x");
    const lease = BigInt(LEASE);
    await kv.transact({
      then: [{ type: "put", key: LOCK_KEY, value: "", lease }],
    });
  },

  async "an idle listener of 0.2.0 is refused by its watch"(_, cluster) {
    using rpc = await GrpcClient.open(cluster.addresses[0]!);
    const watchUpTo = async (end: string) => {
      const stream = rpc.duplex("KeyValue.Watch");
      const target = range("queue:mail/delayed/", `queue:mail/${end}`);
      stream.write({ create: { watchId: 1, ...target } });
      const [{ cancelled }] = await once(stream, "data");
      stream.end();
      return cancelled?.error.code ?? "created";
    };
    assertEquals(await watchUpTo("ready0"), "CONFIG_INVALID");
    assertEquals(await watchUpTo("delayed0"), "created");
  },

  async "a stated version must be in the node's range"(_, cluster) {
    using rpc = await GrpcClient.open(cluster.addresses[0]!);
    const status = (version: number | string) =>
      rpc.unary("Cluster.Status", {}, {
        metadata: { "dkv-api-version": `${version}` },
      });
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
