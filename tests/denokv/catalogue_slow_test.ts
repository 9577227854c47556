/** Databases of the catalogue through `Deno.openKv`. */

import { assertEquals, assertMatch, assertRejects } from "@std/assert";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../harness/cluster.ts";
import { run as runDkv } from "../harness/dkv.ts";
import { run, start } from "./process.ts";

/** Runs a command as the administrator, and returns its output. */
async function dkv(cluster: TestCluster, ...args: string[]): Promise<string> {
  const certs = cluster.path("data/certs/admin");
  const nodes = cluster.addresses.join();
  const options = ["--certs", certs, "--endpoints", nodes, "--timeout", "30s"];
  const { out, err } = await runDkv([...args, ...options]);
  if (err !== "") throw new Error(err);
  return out.trimEnd();
}

clusterTest(
  "denokv: a new database is usable on all nodes, also on one without a replica, until it is deleted",
  {
    nodes: 4,
    secure: true,
    kvConnect: {},
  },
  async (cluster) => {
    const ca = cluster.path("data/certs/ca/ca.crt");
    const on = (node: string, token: string, ...operations: unknown[][]) => {
      const args = [cluster.httpUrl(node), JSON.stringify(operations)];
      return run("writer.js", { args, token, ca });
    };
    const admin = (...args: string[]) => dkv(cluster, ...args);
    const addUser = (...args: string[]) => admin("user", "add", ...args);

    await assertRejects(
      () => addUser("web", "--deno-kv", "shop"),
      Error,
      "dkv database create",
    );
    await admin("database", "create", "shop");
    const token = await addUser("web", "--deno-kv", "shop");
    const { shards: [{ nodes }] } = JSON.parse(
      await admin("database", "list", "shop", "--json"),
    );
    const outsider = cluster.ids.find((id) => !nodes.includes(id))!;
    assertEquals(nodes.length, 3);
    for (const node of [outsider, ...nodes]) {
      const output = await on(node, token, ["set", ["k"], node], ["get", [
        "k",
      ]]);
      assertEquals(output, `"${node}"\n`);
    }
    // Its first revisions, so it isn't in `default`, which has more.
    const stamp = await on(outsider, token, ["versionstamp", ["k"]]);
    assertMatch(stamp, /^"0{15}[1-9a-f]0{4}"\n$/);
    const entries = (database: string) =>
      admin("list", "denokv/shop/", "--json", "--database", database);
    assertEquals((await entries("default")).includes("denoKey"), false);
    assertMatch(await entries("shop"), /^.*"denoKey":"denokv\/shop\/\[.*$/);

    await on(outsider, token, ["expire", ["brief"], 1, 50]);
    await eventually(
      "the entry expires",
      async () => !(await entries("shop")).includes("brief"),
    );

    // The node passes this response on in several pieces.
    assertEquals(await on(outsider, token, ["fill", ["big"], 20]), "1200000\n");

    const reader = await addUser("reader", "--deno-kv", "shop", "--read-only");
    await assertRejects(
      () => on(outsider, reader, ["set", ["k"], 1]),
      Error,
      "no permission to write",
    );

    const args = [cluster.httpUrl(outsider)];
    const watchers = [token, reader].map((token) =>
      start("watcher.js", { args, token, ca })
    );
    for (const watcher of watchers) await watcher.printed("[null,null]\n");
    await on(nodes[0], token, ["set", ["w", 1], 7]);
    for (const watcher of watchers) await watcher.printed("[7,null]\n");
    await admin("user", "del", "reader");
    await assertRejects(() => watchers[1]!.output, Error, "been deleted");
    await admin("database", "del", "shop", "--yes");
    await assertRejects(() => watchers[0]!.output, Error, "been deleted");
    // A new database with the same name is another one.
    await admin("database", "create", "shop");
    for (const node of cluster.ids) {
      await assertRejects(
        () => on(node, token, ["get", ["k"]]),
        Error,
        "been deleted",
      );
    }

    await admin("database", "create", "events", "--shards", "2");
    await assertRejects(
      () => addUser("web", "--deno-kv", "events"),
      Error,
      "has shards",
    );
    const own = await addUser("web", "--deno-kv", "default");
    assertEquals(
      await on("node1", own, ["set", ["k"], 1], ["get", ["k"]]),
      "1\n",
    );
  },
);
