/**
 * Bursts of connections that no correct client or node makes. The nodes must refuse them, and serve
 * everyone else as if nothing had happened.
 *
 * @module
 */

import { type Hello, readFrameReply } from "../../proto/generated/peer.ts";
import { Reader } from "../../base/encoding/protobuf.ts";
import { Buffer } from "node:buffer";
import { encodeFrame, PROTOCOL_VERSION } from "../../cluster/peer/frame.ts";
import type { Message } from "../../replicate/message.ts";
import {
  openSocket,
  prefixed,
  RANGE_ALL,
  RawClient,
} from "../harness/raw_http2.ts";
import type { TestCluster } from "../harness/cluster.ts";
import type { Random } from "../sim/random.ts";
import { setTimeout as delay } from "node:timers/promises";
import { WINDOW_BYTES_MAX } from "../../base/http2/frame.ts";

/** How many connections a burst has, and how long they stay open. */
const CONNECTIONS = 30;
const OPEN_MS = 1000;
const TERM_MAX = 2 ** 53 - 1;

/** Attacks several nodes at the same time. Returns the kind of attack. */
export async function attack(
  cluster: TestCluster,
  random: Random,
): Promise<string> {
  const kind = random.pick(Object.keys(KINDS));
  using connections = new DisposableStack();
  for (let i = 0; i < CONNECTIONS; i++) {
    const id = random.pick(cluster.ids);
    const target = { id, address: cluster.address(id) };
    // The node may be down, or refuse the connection.
    connections.use(await KINDS[kind]!(target, random).catch(() => null));
  }
  await delay(OPEN_MS);
  return kind;
}

type Target = { readonly id: string; readonly address: string };
type Attack = (target: Target, random: Random) => Promise<Disposable>;

const KINDS: Readonly<Record<string, Attack>> = {
  "random bytes": async ({ address }, random) => {
    const socket = await openSocket(address);
    const bytes = Uint8Array.from({ length: 2000 }, () => random.below(256));
    await socket.write(bytes);
    return socket;
  },
  "connections that send nothing": ({ address }) => openSocket(address),
  "protocol errors during calls": async ({ address }) => {
    const client = await RawClient.connect(address);
    client.call("/etcdserverpb.KV/Range", RANGE_ALL);
    client.call("/no.such.Service/Method", RANGE_ALL);
    client.frames.windowUpdate(0, 0);
    await client.flush();
    return client;
  },
  "responses that nobody reads": async ({ address }) => {
    const options = { windowBytes: WINDOW_BYTES_MAX };
    const client = await RawClient.connect(address, options);
    for (let i = 0; i < 20; i++) {
      client.call("/etcdserverpb.KV/Range", RANGE_ALL);
    }
    await client.flush();
    return client;
  },
  "requests that never end": async ({ address }) => {
    const client = await RawClient.connect(address);
    for (let i = 0; i < 50; i++) {
      const id = client.call("/etcdserverpb.KV/Put", null, { isEnd: false });
      client.data(id, prefixed(new Uint8Array(1000)).subarray(0, 500), false);
    }
    await client.flush();
    return client;
  },
  "false nodes": impersonate,
};

/** Poses as another node, and sends messages that would stop this node if it believed them. */
async function impersonate(
  { id, address }: Target,
  random: Random,
): Promise<Disposable> {
  const grpc = await import("@grpc/grpc-js");
  const { dial } = await import("../../cluster/peer/rpc.ts");
  const nodeId = random.pick(
    ["node1", "node2", "node3"].filter((one) => one !== id),
  );
  const memberId = random.pick([nodeId, `${nodeId}/0badc0de0000`]);
  const { call, close } = dial(address, {
    method: "Exchange",
    credentials: grpc.credentials.createInsecure(),
  });
  const hello: Hello = {
    protocolVersion: PROTOCOL_VERSION,
    clusterName: "test",
    fingerprint: "",
    clusterId: "",
    nodeId,
    memberId,
    incarnation: "0badc0de0000",
    softwareVersion: "",
    address: "127.0.0.1:1",
    position: 0,
  };
  const head = { from: memberId, to: id, term: TERM_MAX };
  const messages: readonly Message[] = [
    { ...head, type: "heartbeat", commit: TERM_MAX, readRound: TERM_MAX },
    { ...head, type: "timeoutNow" },
    {
      ...head,
      type: "forward",
      origin: 1,
      settledBelow: 0,
      commands: [{ id: 1, data: Uint8Array.of(255, 255) }],
    },
  ];
  const envelopes = messages.map((message) => ({ group: "default", message }));
  call.write(Buffer.from(encodeFrame({ ...hello, type: "hello" })));
  call.on("data", (bytes: Buffer) => {
    if (readFrameReply(new Reader(bytes)).type !== "welcome") return;
    const frame = { type: "messages", envelopes, position: 0 } as const;
    call.write(Buffer.from(encodeFrame(frame)));
  });
  return { [Symbol.dispose]: close };
}
