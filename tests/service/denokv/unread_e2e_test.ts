/** Clients of Deno KV that don't read what they have requested. */

import { assertEquals, assertLess } from "@std/assert";
import { Buffer } from "node:buffer";
import { clusterTest } from "../../harness/cluster.ts";
import { bytes } from "../../harness/load.ts";
import { memoryOf } from "../../harness/memory.ts";
import { openSocket } from "../../harness/raw_http2.ts";
import { setting, Wire } from "./wire.ts";

const MIB = 1024 * 1024;
const VALUES = 400;
const VALUE_BYTES = 60_000;
const CLIENTS = 60;
const GROWTH_MIB_MAX = 300;

/** A SnapshotRead of everything from 0x02 on. */
const READ_ALL = Uint8Array.of(
  ...[0x0a, 9, 0x0a, 1, 2, 0x12, 1, 3, 0x18, 0xe8, 7],
);

clusterTest("kv connect: unread responses don't fill the memory of a node", {
  nodes: 1,
  kvConnect: {},
}, async (cluster) => {
  const url = cluster.httpUrl("node1");
  const wire = await Wire.open(url, "development");
  for (let at = 0; at < VALUES; at += 10) {
    const value = Buffer.alloc(VALUE_BYTES, 1);
    const mutations = Array.from(
      { length: 10 },
      (_, i) => setting(`${at + i}`, value),
    );
    const { status } = await wire.call("atomic_write", { mutations });
    assertEquals(status, 200);
  }
  const { pid } = cluster.node("node1");
  const before = await memoryOf(pid) ?? 0;
  const headers = Object.entries(wire.headers)
    .map(([name, value]) => `${name}: ${value}\r\n`).join("");
  const head =
    `POST /v2/snapshot_read HTTP/1.1\r\nHost: localhost\r\n${headers}` +
    `Content-Length: ${READ_ALL.length}\r\n\r\n`;
  const sockets = await Promise.all(
    Array.from({ length: CLIENTS }, async () => {
      const socket = await openSocket(url.slice("http://".length));
      await socket.write(Uint8Array.of(...bytes(head), ...READ_ALL));
      return socket;
    }),
  );
  await Promise.any(sockets.map((socket) => socket.read(new Uint8Array(10))));
  // The node has gone on with the others, and still serves everyone else.
  const ranges = [{ start: Buffer.of(2), end: Buffer.of(3), limit: 1 }];
  for (let i = 0; i < 20; i++) {
    const { status } = await wire.call("snapshot_read", { ranges });
    assertEquals(status, 200);
  }
  const after = await memoryOf(pid) ?? 0;
  for (const socket of sockets) socket.close();
  assertLess((after - before) / MIB, GROWTH_MIB_MAX);
});
