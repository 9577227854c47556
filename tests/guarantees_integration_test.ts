/** Each of README's five guarantees, on three processes, with the fault that would break it. */

import { assertEquals, assertRejects } from "@std/assert";
import { connect, DkvError, OutcomeUnknownError } from "../mod.ts";
import { clusterTest, eventually } from "./harness/cluster.ts";
import { Writers } from "./harness/load.ts";
import { Proxy } from "./harness/proxy.ts";

const PATIENTLY = { timeoutMs: 60_000 };
/** For calls that can't succeed, however long they wait. */
const BRIEFLY = { timeoutMs: 1000 };

clusterTest(
  "guarantees: a node that has missed a write never returns the old value",
  { proxied: true },
  async (cluster) => {
    const [behind = ""] = await cluster.followers();
    await using writer = await cluster.connectTo(
      await cluster.leader(),
      PATIENTLY,
    );
    await using reader = await cluster.connectTo(behind, PATIENTLY);
    await reader.put("key", "old");
    cluster.isolate(behind);
    await writer.put("key", "new");
    const stale = await reader.get("key", { allowStale: true });
    assertEquals(stale?.text(), "old");
    await assertRejects(() => reader.get("key", BRIEFLY), DkvError);
    cluster.reconnect(behind);
    assertEquals((await reader.get("key"))?.text(), "new");
  },
);

clusterTest(
  "guarantees: acknowledged writes survive a kill of all nodes, without the leader's disk",
  {},
  async (cluster) => {
    const followers = await cluster.followers();
    await using writers = new Writers(cluster);
    await writers.more(200);
    await cluster.killAll();
    await writers.stop();
    await Promise.all(followers.map((id) => cluster.restart(id)));
    await writers.verify();
  },
);

clusterTest(
  "guarantees: a write whose response is lost is applied once, or reported as unknown",
  {},
  async (cluster) => {
    await using proxy = new Proxy(cluster.address("node1"));
    await using direct = await connect(cluster.addresses, PATIENTLY);
    await using kv = await connect(proxy.address, {
      ...PATIENTLY,
      followMembers: false,
    });
    const read = async () => (await direct.get("log"))?.text();
    const applied = (text: string) =>
      eventually(text, async () => await read() === text);
    await kv.append("log", "a");

    proxy.pause("back");
    const retried = kv.append("log", "b");
    await applied("ab");
    proxy.drop();
    proxy.resume();
    await retried;
    assertEquals(await read(), "ab");

    proxy.pause("back");
    const patience = new AbortController();
    const abandoned = kv.append("log", "c", { signal: patience.signal });
    await applied("abc");
    patience.abort();
    await assertRejects(() => abandoned, OutcomeUnknownError);
    proxy.resume();
  },
);

clusterTest(
  "guarantees: a watch delivers each change once and in order, while each node is killed",
  {},
  async (cluster) => {
    await using kv = await connect(cluster.addresses, PATIENTLY);
    await using watch = kv.watch({ prefix: "" });
    await watch.started();
    const written: { key: string; revision: number }[] = [];
    for (const id of cluster.ids) {
      const keys = Array.from({ length: 100 }, (_, at) => `${id}/${at}`);
      const puts = keys.map(async (key) => {
        written.push({ key, revision: (await kv.put(key, "")).revision });
      });
      await Promise.all([...puts, cluster.kill(id)]);
      await cluster.restart(id);
    }
    await kv.put("end", "");
    const seen: string[] = [];
    for await (const { key } of watch) {
      if (key === "end") break;
      seen.push(key);
    }
    written.sort((a, b) => a.revision - b.revision);
    assertEquals(seen, written.map(({ key }) => key));
  },
);
