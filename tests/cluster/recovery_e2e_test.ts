/** A cluster of real processes with crashes, restarts and a frozen leader. */

import { assert, assertEquals, assertLess } from "@std/assert";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../harness/cluster.ts";
import { bytes, Writers } from "../harness/load.ts";
import { createKinds, kindsTest } from "../harness/kinds.ts";

/** Calls to chosen nodes, without the retries of the client library. */
function callsTo(
  cluster: TestCluster,
  database = "default",
) {
  const timeoutMs = 10_000;
  const call = <T>(id: string, method: string, request: object) =>
    cluster.call<T>(id, `KeyValue.${method}`, request, { database, timeoutMs });
  return {
    async put(id: string, key: string, value: string): Promise<number> {
      const request = { key: bytes(key), value: bytes(value) };
      return (await call<{ revision: number }>(id, "Put", request)).revision;
    },
    async get(id: string, key: string, options = {}): Promise<string | null> {
      const request = { key: bytes(key), ...options };
      const { entry } = await call<{ entry: { value: Uint8Array } | null }>(
        id,
        "Get",
        request,
      );
      return entry && new TextDecoder().decode(entry.value);
    },
  };
}

clusterTest(
  "cluster: no write is lost if a leader, a follower or all nodes are killed under load",
  {},
  async (cluster) => {
    await using stack = new AsyncDisposableStack();
    const loads = (await createKinds(cluster)).map((database) => ({
      database,
      writers: stack.use(new Writers(cluster, { database, writers: 3 })),
    }));
    const more = () =>
      Promise.all(loads.map(({ writers }) => writers.more(50)));
    const restart = (...ids: string[]) => {
      for (const { writers } of loads) writers.throttle();
      return Promise.all(ids.map((id) => cluster.restart(id)));
    };
    const crash = async (victim: string) => {
      await cluster.kill(victim);
      await more();
      await restart(victim);
      await more();
    };
    await more();
    await crash((await cluster.followers())[0]!);
    for (const { database } of loads) {
      await crash(await database.leaderOf("load"));
    }
    for (const { writers } of loads) {
      assertLess(writers.longestGapMs, 5000, "writes flow again soon");
    }
    await cluster.killAll();
    await restart(...cluster.ids);
    await more();
    await Promise.all(loads.map(({ writers }) => writers.stop()));
    for (const { database, writers } of loads) {
      await cluster.agreed(database.partOf("load"));
      await writers.verify();
    }
  },
);

clusterTest(
  "cluster: the data is there after a restart, and host names need no further permissions",
  { host: "localhost" },
  async (cluster) => {
    const revisions = new Map<string, number>();
    for (const database of await createKinds(cluster)) {
      const part = database.partOf("kept");
      const leader = await database.leaderOf("kept");
      revisions.set(
        part,
        await callsTo(cluster, part).put(leader, "kept", "yes"),
      );
    }
    for (const id of cluster.ids) {
      assertEquals((await cluster.stop(id)).code, 0);
    }
    await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
    for (const [part, revision] of revisions) {
      const { get } = callsTo(cluster, part);
      for (const id of cluster.ids) {
        assertEquals(
          await eventually("a response", () => get(id, "kept")),
          "yes",
        );
      }
      const [state] = await cluster.agreed(part);
      assertEquals(state?.header.revision, revision);
    }
  },
);

kindsTest(
  "cluster: a leader that was frozen for a while serves no stale read",
  {},
  async (cluster, database) => {
    const part = database.partOf("x");
    const { put, get } = callsTo(cluster, part);
    const leader = await database.leaderOf("x");
    await put(leader, "x", "before");
    cluster.freeze(leader);
    const others = cluster.ids.filter((id) => id !== leader);
    const [other = ""] = others;
    const successor = await eventually("another leader", async () => {
      const { leader: now } = await cluster.status(other, { database: part });
      return others.includes(now) && now;
    });
    assert(successor !== leader);
    await put(other, "x", "after");
    // These requests are the first that the old leader reads when it continues.
    const reads = Array.from({ length: 20 }, () => get(leader, "x"));
    cluster.thaw(leader);
    for (const read of await Promise.allSettled(reads)) {
      if (read.status === "fulfilled") assertEquals(read.value, "after");
    }
    assertEquals(
      await eventually("a response", () => get(leader, "x")),
      "after",
    );
    await cluster.agreed(part);
  },
);

clusterTest(
  "cluster: a stopping node finishes every request that it has received",
  { nodes: 1 },
  async (cluster) => {
    const { put, get } = callsTo(cluster);
    await put("node1", "a", "b");
    let isRunning = true;
    const codes = new Set<string>();
    let calls = 0;
    const ask = async (what: () => Promise<unknown>): Promise<void> => {
      while (isRunning) {
        calls++;
        try {
          await what();
        } catch (error) {
          const { code, metadata } = error as {
            code: number;
            metadata?: { get(name: string): unknown[] };
          };
          codes.add(String(metadata?.get("dkv-code")[0] ?? `grpc ${code}`));
          await new Promise((resolve) => setTimeout(resolve, 1));
        }
      }
    };
    const asking = [
      () => cluster.status("node1"),
      () => get("node1", "a", { allowStale: true }),
      () => get("node1", "a"),
      () => put("node1", "a", "c"),
    ].flatMap((what) => [ask(what), ask(what), ask(what), ask(what)]);
    await eventually("calls are pending", () => calls > 200);
    const { code } = await cluster.stop("node1");
    isRunning = false;
    await Promise.all(asking);
    assertEquals(code, 0);
    // When the connection closes, grpc-js reports CANCELLED, UNAVAILABLE or, on Deno, INTERNAL. An
    // internal error of dkv would have its own code.
    const ofConnection = ["grpc 1", "grpc 13", "grpc 14"];
    assertEquals([...codes].filter((code) => !ofConnection.includes(code)), []);
    assertEquals(
      cluster.node("node1").lines.filter((line) => line.includes(" error ")),
      [],
    );
  },
);
