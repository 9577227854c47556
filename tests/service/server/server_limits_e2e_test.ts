/**
 * Attacks on a node through its gRPC port, and careless clients. Whatever they do, the node keeps
 * serving others and does not grow. `deno task torture pressure` measures the same for longer.
 *
 * @module
 */

import { assert, assertEquals, assertLess } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import {
  INTERNAL_ERROR,
  WINDOW_BYTES_DEFAULT,
} from "../../../base/http2/frame.ts";
import { bytes } from "../../harness/load.ts";
import { memoryOf } from "../../harness/memory.ts";
import { openSocket, prefixed, RawClient } from "../../harness/raw_http2.ts";
import type { Rpc } from "../../harness/rpc.ts";
import { clusterSteps, type Shared, type Steps } from "../../harness/steps.ts";

const MIB = 1024 * 1024;
const GET = "/kvstore.v1.KeyValue/Get";
const PUT = "/kvstore.v1.KeyValue/Put";
const RANGE = "/etcdserverpb.KV/Range";
/** A GetRequest for the key `a`. */
const GET_A = Uint8Array.of(0x0a, 1, 97);
/** A RangeRequest for all keys from `big/` to `big0`, and how many bytes they have. */
const RANGE_BIG = Uint8Array.of(
  ...[0x0a, 4, ...bytes("big/")],
  ...[0x12, 4, ...bytes("big0")],
);
const TXN = "/etcdserverpb.KV/Txn";
const PIPELINE = "/kvstore.v1.KeyValue/Pipeline";
/** A PipelineRequest with a stale get of the key `big/00`. */
const PIPELINE_GET = Uint8Array.of(
  ...[0x1a, 14, 0x08, 1, 0x2a, 10],
  ...[0x0a, 6, ...bytes("big/00"), 0x18, 1],
);
/** A TxnRequest that puts the key `z` and reads almost the same range: it may return 8 MiB. */
const TXN_BIG = Uint8Array.of(
  ...[0x12, 5, 0x12, 3, 0x0a, 1, 122],
  ...[0x12, 16, 0x0a, 14, 0x0a, 4, ...bytes("big/")],
  ...[0x12, 6, ...bytes("big/15")],
);
const BIG_VALUES = 16;
const BIG_VALUE_BYTES = MIB / 2;
const HUGE_WINDOW = 2 ** 31 - 1;
/** What a slow client reads of each response, ten times per second. */
const SLOW_WINDOW_BYTES = 16 * 1024;

/** Another client's write. Fails if the node takes too long. */
async function assertServes(rpc: Rpc): Promise<void> {
  const put = { key: bytes("a"), value: bytes("1") };
  await rpc.call("KeyValue.Put", put, { timeoutMs: 5000 });
}

/** Calls `during`, which may increase the memory of the node by at most `maxMib`. */
async function assertLevel(
  { cluster }: Shared,
  maxMib: number,
  during: () => Promise<void>,
): Promise<void> {
  const { pid } = cluster.node("node1");
  const before = await memoryOf(pid);
  await during();
  const after = await memoryOf(pid);
  if (before === null || after === null) return;
  const grownMib = Math.round((after - before) / MIB);
  assertLess(grownMib, maxMib, "MiB that the node grew");
}

function connect(
  { cluster }: Shared,
  options?: { windowBytes: number },
): Promise<RawClient> {
  return RawClient.connect(cluster.address("node1"), options);
}

const BROKEN: Steps = {
  "an unknown method and a protocol error in one packet": async (shared) => {
    for (let i = 0; i < 20; i++) {
      using client = await connect(shared);
      client.call("/no.such.Service/Method", GET_A);
      client.frames.windowUpdate(0, 0);
      await client.flush();
      await client.closed();
      assertEquals(client.goAwayCode, 1);
    }
    await assertServes(shared.rpcs[0]);
  },

  "a protocol error with calls in flight": async (shared) => {
    for (let i = 0; i < 20; i++) {
      using client = await connect(shared, { windowBytes: HUGE_WINDOW });
      for (let j = 0; j < 10; j++) client.call(j % 2 ? GET : RANGE, GET_A);
      client.call("/kvstore.v1.KeyValue/Watch", null, { isEnd: false });
      if (i % 2 === 0) await client.flush();
      client.frames.ping(new Uint8Array(8), false);
      client.frames.reset(0, 8);
      await client.flush();
      await client.closed();
      assertEquals(client.goAwayCode, 1);
    }
    await assertServes(shared.rpcs[0]);
  },

  "connections that end at any point of a call": async (shared) => {
    using whole = await connect(shared);
    whole.call(RANGE, RANGE_BIG);
    const packet = whole.frames.take();
    for (let length = 0; length <= packet.length; length += 7) {
      const socket = await openSocket(shared.cluster.address("node1"));
      await socket.write(packet.subarray(0, length));
      if (length % 2 === 0) await socket.closeWrite();
      socket.close();
    }
    await assertServes(shared.rpcs[0]);
  },

  "resets during responses": async (shared) => {
    using client = await connect(shared, { windowBytes: MIB });
    for (let i = 0; i < 40; i++) {
      const id = client.call(RANGE, RANGE_BIG);
      await client.flush();
      if (i % 2 === 0) {
        while (client.responses.get(id)!.bytes === 0) await client.read();
      }
      client.frames.reset(id, 8);
    }
    const id = client.call(GET, GET_A);
    await client.flush();
    assertEquals((await client.response(id)).status, "0");
  },

  "messages inside each other": async (shared) => {
    for (const depth of [10, 1000, 100_000]) {
      using client = await connect(shared);
      const id = client.call(TXN, nestedTransactions(depth));
      await client.flush();
      const { status } = await client.response(id);
      assertEquals(status === "0", depth === 10, `depth ${depth}`);
    }
    await assertServes(shared.rpcs[0]);
  },

  "HTTP/1.1, TLS and noise": async (shared) => {
    const address = shared.cluster.address("node1");
    const requests: [Uint8Array, string][] = [
      [bytes("GET /health HTTP/1.1\r\nHost: x\r\n\r\n"), "HTTP/1.1 200"],
      [Uint8Array.of(0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3), ""],
      [bytes("POST / HTTP/1.1\r\n\r\n"), ""],
      [crypto.getRandomValues(new Uint8Array(60_000)), ""],
    ];
    for (const [request, start] of requests) {
      using socket = await openSocket(address);
      await socket.write(request);
      const buffer = new Uint8Array(100);
      const length = await socket.read(buffer).catch(() => null) ?? 0;
      const text = new TextDecoder().decode(buffer.subarray(0, length));
      assert(text.startsWith(start), text);
    }
    await assertServes(shared.rpcs[0]);
  },
};

/** A TxnRequest with other TxnRequests nested `depth` levels deep. */
function nestedTransactions(depth: number): Uint8Array {
  // Written from the inside: each is `success: [{ request_txn: … }]`.
  const reversed: number[] = [];
  const wrap = (tag: number) => {
    const length: number[] = [];
    let left = reversed.length;
    for (; left >= 128; left >>= 7) length.push(left & 127 | 128);
    reversed.push(...[...length, left].reverse(), tag);
  };
  for (let at = 0; at < depth; at++) {
    wrap(0x22);
    wrap(0x12);
  }
  return Uint8Array.from(reversed.reverse());
}

const RESPONSES: Steps = {
  "large responses that nobody reads": async (shared) => {
    const clients: RawClient[] = [];
    await assertLevel(shared, 150, async () => {
      for (let i = 0; i < 100; i++) {
        // Half of the clients take everything that the kernel buffers, the others nothing.
        const windowBytes = i % 2 === 0 ? HUGE_WINDOW : 0;
        const client = await connect(shared, { windowBytes });
        for (let j = 0; j < 3; j++) client.call(RANGE, RANGE_BIG);
        await client.flush();
        clients.push(client);
      }
      for (let i = 0; i < 20; i++) {
        await assertServes(shared.rpcs[0]);
        await new Promise((resolve) => setTimeout(resolve, 50));
      }
    });
    for (const client of clients) client[Symbol.dispose]();
  },

  "large responses that are read except for their last bytes": async (
    shared,
  ) => {
    const clients: RawClient[] = [];
    const windowBytes = BIG_VALUES * BIG_VALUE_BYTES;
    await assertLevel(shared, 150, async () => {
      for (let i = 0; i < 40; i++) {
        const client = await connect(shared, { windowBytes });
        clients.push(client);
        const id = client.call(RANGE, RANGE_BIG);
        await client.flush();
        const response = client.responses.get(id)!;
        while (response.bytes < windowBytes) await client.read();
      }
    });
    for (const client of clients) client[Symbol.dispose]();
  },

  "writes that return as much": async (shared) => {
    const clients: RawClient[] = [];
    await assertLevel(shared, 150, async () => {
      for (let i = 0; i < 50; i++) {
        const client = await connect(shared, { windowBytes: HUGE_WINDOW });
        clients.push(client);
        for (let j = 0; j < 3; j++) client.call(TXN, TXN_BIG);
      }
      await Promise.all(clients.map((client) => client.flush()));
      for (let i = 0; i < 20; i++) await assertServes(shared.rpcs[0]);
    });
    for (const client of clients) client[Symbol.dispose]();
    using client = await connect(shared);
    const id = client.call(TXN, TXN_BIG);
    await client.flush();
    assertEquals((await client.response(id)).status, "0");
  },

  "pipelines whose results nobody reads are ended": async (shared) => {
    const clients: RawClient[] = [];
    // Each stream may leave about 1 MiB unread.
    for (let i = 0; i < LIMITS.unsentBytesMax / MIB; i++) {
      const client = await connect(shared);
      clients.push(client);
      const id = client.call(PIPELINE, null, { isEnd: false });
      const response = client.responses.get(id)!;
      // The node refuses gets while it still holds the responses of the last step.
      while (response.bytes < WINDOW_BYTES_DEFAULT && !response.resetCode) {
        for (let j = 0; j < 30; j++) {
          client.data(id, prefixed(PIPELINE_GET), false);
        }
        await client.flush();
        assert(await client.read());
      }
    }
    // The node ends only as many streams as it must, and any of them can be the first.
    const code = await Promise.any(clients.map(async (client) => {
      const response = client.responses.get(1)!;
      while (response.resetCode === null) assert(await client.read());
      return response.resetCode;
    }));
    assertEquals(code, INTERNAL_ERROR);
    for (const client of clients) client[Symbol.dispose]();
  },

  "many large reads of one slow client": async (shared) => {
    using slow = await connect(shared, { windowBytes: 0 });
    const ids = Array.from({ length: 64 }, () => slow.call(RANGE, RANGE_BIG));
    await slow.flush();
    let isDone = false;
    const reading = (async () => {
      while (!isDone) {
        for (const id of ids) slow.frames.windowUpdate(id, SLOW_WINDOW_BYTES);
        await slow.flush();
        await slow.read();
        await new Promise((resolve) => setTimeout(resolve, 100));
      }
    })().catch(() => {});
    for (let i = 0; i < 10; i++) {
      using client = await connect(shared, { windowBytes: MIB });
      const id = client.call(RANGE, RANGE_BIG);
      const startMs = performance.now();
      await client.flush();
      assertEquals((await client.response(id)).status, "0");
      assertLess(performance.now() - startMs, 3000, "ms for another client");
      await new Promise((resolve) => setTimeout(resolve, 200));
    }
    isDone = true;
    await reading;
  },

  "fifty clients read 8 MiB each at the same time": async (shared) => {
    let isDone = false;
    const read = async () => {
      using client = await connect(shared, { windowBytes: MIB });
      const id = client.call(RANGE, RANGE_BIG);
      await client.flush();
      const { status, bytes } = await client.response(id);
      assertEquals(status, "0");
      assertLess(BIG_VALUES * BIG_VALUE_BYTES, bytes);
    };
    // The reads go on until another client has made its writes, each within its timeout.
    const write = async () => {
      for (let i = 0; i < 20; i++) await assertServes(shared.rpcs[0]);
    };
    await Promise.all([
      write().finally(() => isDone = true),
      ...Array.from({ length: 50 }, async () => {
        while (!isDone) await read();
      }),
    ]);
  },

  "cancelled reads": async (shared) => {
    await assertLevel(shared, 100, async () => {
      for (let i = 0; i < 10; i++) {
        using client = await connect(shared, { windowBytes: HUGE_WINDOW });
        for (let j = 0; j < 50; j++) {
          client.frames.reset(client.call(RANGE, RANGE_BIG), 8);
        }
        await client.flush();
        await assertServes(shared.rpcs[0]);
      }
    });
  },
};

const REQUESTS: Steps = {
  "requests that never end, on many connections": async (shared) => {
    const clients: RawClient[] = [];
    const message = new Uint8Array(MIB);
    await assertLevel(shared, 250, async () => {
      for (let i = 0; i < 16; i++) {
        const client = await connect(shared);
        clients.push(client);
        for (let j = 0; j < 12; j++) {
          const id = client.call(PUT, null, { isEnd: false });
          client.data(id, prefixed(message), false);
          // The node may have closed the connection.
          await client.flush().catch(() => {});
        }
      }
      await assertServes(shared.rpcs[0]);
    });
    for (const client of clients) client[Symbol.dispose]();
  },

  "calls without a request": async (shared) => {
    const clients: RawClient[] = [];
    await assertLevel(shared, 250, async () => {
      for (let i = 0; i < 100; i++) {
        const client = await connect(shared);
        clients.push(client);
        for (let j = 0; j < 1000; j++) client.call(PUT, null, { isEnd: false });
        await client.flush().catch(() => {});
      }
      await assertServes(shared.rpcs[0]);
    });
    for (const client of clients) client[Symbol.dispose]();
  },
};

clusterSteps(
  "grpc/server: no client can harm a node",
  { nodes: 1, protos: ["kvstore.proto"] },
  {
    "values to read": async ({ rpcs: [rpc] }) => {
      const value = new Uint8Array(BIG_VALUE_BYTES).fill(120);
      for (let i = 0; i < BIG_VALUES; i++) {
        const key = bytes(`big/${String(i).padStart(2, "0")}`);
        await rpc.call("KeyValue.Put", { key, value });
      }
    },
    ...BROKEN,
    ...RESPONSES,
    ...REQUESTS,
    "afterwards, the same process still serves": async (shared) => {
      await assertServes(shared.rpcs[0]);
      assertEquals(shared.cluster.running(), ["node1"]);
      const { lines } = shared.cluster.node("node1");
      assertEquals(lines.filter((line) => /error|defect/.test(line)), []);
    },
  },
);
