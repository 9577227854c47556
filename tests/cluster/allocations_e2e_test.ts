import { assert, assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { KIB, MIB } from "../../base/limits.ts";
import { connect } from "../../client/client.ts";
import { clusterTest, PATIENT } from "../harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../harness/grpc_client.ts";
import { ROOT } from "../harness/needs.ts";

type Put = (key: string, value: Uint8Array) => Promise<unknown>;

const WRITERS = 4;
/**
 * How much each measurement writes. The pool of buffers grows whenever more messages than before
 * are on their way at once. With little data, that growth would decide the result by chance.
 */
const MEASURED_BYTES = 96 * MIB;

clusterTest(
  "allocations: a leader allocates a large value at most four times, and stores it intact",
  { program: `${ROOT}tests/harness/counting_node.ts`, settings: PATIENT },
  async (cluster) => {
    const leader = await cluster.leader();
    const address = cluster.address(leader);
    await using client = await connect([address]);
    using own = await GrpcClient.open(address);
    using etcd = await GrpcClient.open(address, ETCD_API);
    const apis: Record<string, Put> = {
      pipeline: (key, value) => client.put(key, value),
      unary: (key, value) =>
        own.unary("KeyValue.Put", { key: Buffer.from(key), value }),
      etcd: (key, value) =>
        etcd.unary("KV.Put", { key: Buffer.from(key), value }),
    };
    let signals = 0;
    const allocatedBytes = async () => {
      cluster.node(leader).kill("SIGUSR2");
      const line = await cluster.logLine(leader, `allocated ${++signals}:`);
      return Number(line.split(" ").at(-1));
    };
    const sizes = new Map<string, number>();
    const write = (put: Put, bytes: number, count: number) =>
      Promise.all(Array.from({ length: WRITERS }, async () => {
        while (count-- > 0) {
          const key = `key${sizes.size}`;
          sizes.set(key, bytes);
          await put(key, Buffer.alloc(bytes, key));
        }
      }));

    // The first writes fill the buffers that the journal and the redo log keep.
    await write(apis.pipeline!, MIB, 12);
    for (const bytes of [64 * KIB, 1500 * KIB]) {
      const count = Math.ceil(MEASURED_BYTES / bytes);
      for (const [api, put] of Object.entries(apis)) {
        await write(put, bytes, WRITERS);
        await allocatedBytes();
        await write(put, bytes, count);
        const times = await allocatedBytes() / (count * bytes);
        const text = `${api}, ${bytes} bytes: ${times.toFixed(2)} times`;
        console.log(text);
        // grpc-js allocates the value for each follower, so less than once means a broken count.
        assert(times >= 1 && times <= 4, text);
      }
    }

    await cluster.agreed();
    for (const [key, bytes] of sizes) {
      const { value } = (await client.get(key))!;
      assertEquals(Buffer.alloc(bytes, key).compare(value), 0, key);
    }
  },
);
