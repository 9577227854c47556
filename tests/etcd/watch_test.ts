/** What etcd's own tests and clients expect of watches. */

import { assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { clusterTest, eventually, ONE_NODE } from "../harness/cluster.ts";
import { EtcdClient, type Message } from "./client.ts";

const WATCHES = 10_000;

function keyOf(at: number): Buffer {
  return Buffer.from(`k${at}`);
}

clusterTest(
  "etcd: a stream can have 10,000 watches, which stay open when the client has sent everything",
  ONE_NODE,
  async (cluster) => {
    using client = await EtcdClient.open(cluster.address("node1"));
    const messages: Message[] = [];
    let hasEnded = false;
    const stream = client.duplex("Watch.Watch", {
      onMessage: (message) => messages.push(message),
      onEnd: () => hasEnded = true,
    });
    for (let at = 0; at < WATCHES; at++) {
      stream.send({ create_request: { key: keyOf(at) } });
    }
    await eventually("all are open", () => messages.length === WATCHES);
    assertEquals(messages.every(({ created }) => created), true);
    assertEquals(messages.some(({ canceled }) => canceled), false);
    stream.end();
    for (const at of [0, WATCHES - 1]) {
      await client.call("KV.Put", { key: keyOf(at) });
    }
    await eventually("two events", () => messages.length === WATCHES + 2);
    assertEquals(
      messages.slice(WATCHES).map(({ watch_id }) => watch_id),
      ["0", `${WATCHES - 1}`],
    );
    assertEquals(hasEnded, false);
    stream.cancel();
  },
);

clusterTest(
  "etcd: a watch gets no progress before its start revision, which must not be negative",
  ONE_NODE,
  async (cluster) => {
    using client = await EtcdClient.open(cluster.address("node1"));
    const { version } = await client.call("Maintenance.Status");
    const { text } = await cluster.page("node1", "/version");
    // Kubernetes requests progress only from servers with a recent patch number.
    assertEquals([version, JSON.parse(text).etcdserver], ["3.5.30", "3.5.30"]);
    const kinds: string[] = [];
    const stream = client.duplex("Watch.Watch", {
      onMessage: ({ created, canceled }) =>
        kinds.push(canceled ? "refused" : created ? "created" : "progress"),
      onEnd: () => {},
    });
    stream.send({ create_request: { key: keyOf(0), start_revision: 2 } });
    stream.send({ progress_request: {} });
    stream.send({ create_request: { key: keyOf(0), start_revision: -1 } });
    await eventually("two responses", () => kinds.length >= 2);
    await client.call("KV.Put", { key: keyOf(1) });
    stream.send({ progress_request: {} });
    await eventually("three responses", () => kinds.length >= 3);
    assertEquals(kinds, ["created", "refused", "progress"]);
    stream.cancel();
  },
);

clusterTest(
  "etcd: unknown filters and comparisons are refused",
  ONE_NODE,
  async (cluster) => {
    using client = await EtcdClient.open(cluster.address("node1"));
    const key = keyOf(0);
    const refusals: unknown[] = [];
    const stream = client.duplex("Watch.Watch", {
      onMessage: ({ canceled }) => refusals.push(canceled),
      onEnd: () => {},
    });
    stream.send({ create_request: { key, filters: [0, 2] } });
    stream.send({ create_request: { key, filters: [0, 1] } });
    await eventually("two responses", () => refusals.length === 2);
    stream.cancel();
    for (const unknown of [{ result: 4 }, { target: 5 }]) {
      const compare = [{ key, ...unknown }];
      refusals.push("error" in await client.tryCall("KV.Txn", { compare }));
    }
    assertEquals(refusals, [true, false, true, true]);
  },
);
