/** Nodes that run out of file descriptors. `prlimit` takes them away while the node is running. */

import { assert, assertEquals, assertGreater, assertMatch } from "@std/assert";
import type { Client } from "../../mod.ts";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../harness/cluster.ts";
import { bytes } from "../harness/load.ts";
import { openSocket } from "../harness/raw_http2.ts";

const PUT = { key: bytes("a"), value: bytes("1") };
const WAIT_MS = 20_000;
const FILES_MAX = 256;

async function limitFiles(pid: number, count: number): Promise<void> {
  const args = ["--pid", `${pid}`, `--nofile=${count}:${count}`];
  const { success } = await new Deno.Command("prlimit", { args }).output();
  assert(success, `prlimit ${args.join(" ")}`);
}

/**
 * Opens more connections to node1 than it may have files. The node then replaces its server, and
 * the system refuses the connections that arrive in that moment.
 */
async function takeAllFiles(cluster: TestCluster): Promise<Deno.Conn[]> {
  await limitFiles(cluster.node("node1").pid, FILES_MAX);
  const connect = () =>
    openSocket(cluster.address("node1")).catch((error) => {
      if (error instanceof Deno.errors.ConnectionRefused) return null;
      if (error instanceof Deno.errors.ConnectionReset) return null;
      throw error;
    });
  const attempts = await Promise.all(Array.from({ length: 600 }, connect));
  const sockets = attempts.filter((socket) => socket !== null);
  assertGreater(sockets.length, FILES_MAX / 2);
  return sockets;
}

/** Writes 16 MiB, so that the journal syncs in the background and begins new segments. */
async function writeMuch(kv: Client): Promise<void> {
  const value = new Uint8Array(64 * 1024);
  await Promise.all(Array.from({ length: 8 }, async (_, writer) => {
    for (let left = 32; left > 0; left--) await kv.put(`${writer}`, value);
  }));
}

clusterTest(
  "descriptors: more connections than files don't cut a node off from the others",
  {},
  async (cluster) => {
    const sockets = await takeAllFiles(cluster);
    // The other nodes can connect again, and node1 still votes and acknowledges.
    await cluster.kill("node3");
    await cluster.kill("node2");
    await cluster.restart("node2");
    await cluster.call("node2", "KeyValue.Put", PUT, { timeoutMs: WAIT_MS });
    for (const socket of sockets) socket.close();
    await eventually("node1 serves clients again", async () => {
      await cluster.call("node1", "KeyValue.Put", PUT);
      return true;
    });
    assertEquals(cluster.running(), ["node1", "node2"]);
  },
);

clusterTest(
  "descriptors: clients that never finish a TLS handshake don't keep others out forever",
  { nodes: 1, secure: true },
  async (cluster) => {
    const sockets = await takeAllFiles(cluster);
    const putOnNewConnection = async () => {
      const options = { tls: cluster.tls, timeoutMs: 1000 };
      await using kv = await cluster.connectTo("node1", options);
      await kv.put("a", "1");
      return true;
    };
    // It may fail. Afterwards, the node has accepted the others, as far as it could.
    await putOnNewConnection().catch(() => {});
    for (const socket of sockets) socket.close();
    await eventually("node1 serves clients again", putOnNewConnection);
  },
);

clusterTest(
  "descriptors: a node that stops for lack of files says so, and starts again with its keys",
  { nodes: 1 },
  async (cluster) => {
    await using kv = await cluster.connectTo("node1", { timeoutMs: WAIT_MS });
    await kv.put("a", "1");
    const node = cluster.node("node1");
    await limitFiles(node.pid, 3);
    await Promise.all([
      kv.databases.create("needs-files"),
      node.exited.then(() => cluster.restart("node1")),
    ]);
    assertMatch(node.output, /node stops: .*open files/);
    assert(!node.output.includes("disk space"), node.output);
    assertEquals((await kv.get("a"))?.text(), "1");
  },
);

clusterTest(
  "descriptors: the reserve changes its size later if no file can be opened",
  {
    nodes: 1,
  },
  async (cluster) => {
    await cluster.stop("node1");
    Deno.truncateSync(`${cluster.dataDir("node1")}/groups.reserve`, 2 ** 34);
    await cluster.restart("node1");
    await using kv = await cluster.connectTo("node1");
    await kv.put("a", "1", { ttlMs: 1200 });
    // The oversized reserve shrinks twice a second, which the TTL outlasts.
    await limitFiles(cluster.node("node1").pid, 3);
    await eventually("the key expires", async () => await kv.get("a") === null);
    assertEquals(cluster.running(), ["node1"]);
  },
);

for (const secure of [false, true]) {
  const sockets = secure ? "TLS handshakes" : "connections";
  clusterTest(
    `descriptors: more ${sockets} than files don't stop a node that writes`,
    { nodes: 1, secure },
    async (cluster) => {
      const options = { timeoutMs: WAIT_MS, ...secure && { tls: cluster.tls } };
      await using kv = await cluster.connectTo("node1", options);
      await writeMuch(kv);
      const [open] = await Promise.all([takeAllFiles(cluster), writeMuch(kv)]);
      await writeMuch(kv);
      for (const socket of open) socket.close();
      assertEquals(cluster.running(), ["node1"]);
    },
  );
}
