/** A replica on a real node has other data than the others. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { savedKeys } from "../backup/contents.ts";
import { ETCD_API, GrpcClient } from "../../harness/grpc_client.ts";
import {
  eventually,
  eventuallyMatches,
  type TestCluster,
} from "../../harness/cluster.ts";
import { diverge } from "../../harness/diverge.ts";
import { runHere, runOn } from "../../harness/dkv.ts";
import { kindsTest, type TestDatabase } from "../../harness/kinds.ts";
import { bytes } from "../../harness/load.ts";

const key = bytes("lost");

/** What each way to read the key `lost` returns, through one node: true, false, or `fails`. */
async function findsLost(
  cluster: TestCluster,
  { id, database }: { id: string; database: string },
): Promise<(boolean | "fails")[]> {
  using etcd = await GrpcClient.open(cluster.address(id), ETCD_API);
  const options = { metadata: { "dkv-database": database }, timeoutMs: 1000 };
  const compare = [{ key, target: "VERSION", result: "GREATER", version: 0 }];
  const reads = [false, true].flatMap((allowStale) => [
    cluster.call<{ entry: unknown }>(
      id,
      "KeyValue.Get",
      { key, allowStale },
      { database },
    ).then(({ entry }) => entry !== null),
    etcd.unary<{ kvs: unknown[] }>("KV.Range", {
      key,
      serializable: allowStale,
    }, options)
      .then(({ kvs }) => kvs.length > 0),
  ]);
  // Without an operation it is a read, and with one it goes through the log.
  const transactions = [
    [],
    [{
      request_delete_range: { key: bytes("lost/other") },
    }],
  ].map((failure) =>
    etcd.unary<{ succeeded: boolean }>("KV.Txn", { compare, failure }, options)
      .then(({ succeeded }) => succeeded)
  );
  return await Promise.all(
    [...reads, ...transactions].map((read) =>
      read.catch(() => "fails" as const)
    ),
  );
}

async function groupOf(kind: TestDatabase, part: string): Promise<string> {
  await using admin = await kind.connect({ database: "default" });
  const { databases } = await admin.databases.list();
  const { shards } = databases.find(({ name }) => name === kind.name)!;
  return shards[kind.parts.indexOf(part)]?.group ?? "default";
}

/**
 * Alone after a restart, the node has nothing to compare its data with. A backup still saves that
 * data.
 */
async function rescue(cluster: TestCluster, id: string): Promise<void> {
  await cluster.restart(id);
  await cluster.logLine(id, "listening on");
  const endpoints = ["--endpoints", cluster.address(id)];
  const read = await runHere(["get", "lost", "--allow-stale", ...endpoints]);
  assertMatch(read.err, /NO_LEADER/);
  await cluster.stop(id);
  const path = cluster.path("rescued");
  await runOn(cluster, "backup", path, "--data", cluster.dataDir(id));
  assert("lost" in (await savedKeys(path))["default"]!);
}

kindsTest(
  "state check: a replica with other data is reported, serves no reads, and can be copied again",
  { inProcess: true },
  async (cluster, kind) => {
    const database = kind.partOf("lost");
    const group = await groupOf(kind, database);
    const id = await diverge(cluster, { database, group });
    const others = cluster.ids.filter((other) => other !== id);
    const differs = (id: string) => cluster.metric(id, "dkv_data_differs");
    // No request has woken the group.
    await cluster.logLine(id, "other data than the majority");
    assertEquals(await differs(id), 1);
    assert(!(await findsLost(cluster, { id, database })).includes(true));
    await eventually(
      "a good replica serves the clients of the node",
      async () =>
        (await findsLost(cluster, { id, database })).every((found) =>
          found === false
        ),
    );
    for (const other of others) {
      await cluster.ready(other);
      await eventually(
        `${other} doesn't count the replica`,
        async () =>
          await differs(other) === 0 &&
          await cluster.metric(other, "dkv_failures_tolerated") === 0,
      );
    }
    await eventually(
      "the status names it",
      async () => (await runOn(cluster, "status")).out.includes("other data"),
    );
    if (group === "default") {
      assertEquals((await cluster.page(id, "/readyz")).status, 503);
      await eventuallyMatches(
        async () => (await cluster.status(id)).notReady,
        /other data than the majority/,
      );
    } else {
      await eventually(
        `${id} is ready`,
        async () => (await cluster.page(id, "/readyz")).status === 200,
      );
    }

    // Also if there is no other node to pass the requests on to.
    for (const other of others) await cluster.stop(other);
    await eventually(
      "no leader",
      async () => (await cluster.status(id, { database })).leader === "",
    );
    assertEquals(
      new Set(await findsLost(cluster, { id, database })),
      new Set(["fails"] as const),
    );

    // As the node advises.
    await cluster.stop(id);
    if (group === "default") await rescue(cluster, id);
    await Deno.rename(
      cluster.dataDir(id) + (group === "default" ? "" : `/${group}.db`),
      cluster.path(`aside-${group}`),
    );
    await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
    assertEquals((await runOn(cluster, "status", "--wait", "60s")).code, 0);
    await cluster.agreed(database);
  },
);
