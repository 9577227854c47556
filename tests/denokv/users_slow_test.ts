/** Users with an access token, who can use one database of Deno KV. */

import { assertEquals, assertMatch, assertRejects } from "@std/assert";
import { clusterTest, type TestCluster } from "../harness/cluster.ts";
import { type Result, run as runDkv, runOn } from "../harness/dkv.ts";
import { run, start, TOKEN } from "./process.ts";

function dkv(
  cluster: TestCluster,
  ...args: readonly string[]
): Promise<Result> {
  const certs = cluster.path("data/certs/admin");
  const options = ["--certs", certs, "--endpoints", cluster.addresses.join()];
  return runDkv([...args, ...options, "--timeout", "30s"]);
}

clusterTest(
  "denokv: the access token of a user opens one database, until the user is deleted",
  { secure: true, kvConnect: {} },
  async (cluster) => {
    const ca = cluster.path("data/certs/ca/ca.crt");
    const on = (node: string, token: string, ...operations: unknown[][]) => {
      const args = [cluster.httpUrl(node), JSON.stringify(operations)];
      return run("writer.js", { args, token, ca });
    };
    const add = async (...args: string[]) => {
      const { code, out, err } = await dkv(cluster, "user", "add", ...args);
      assertEquals([code, err], [0, ""]);
      assertMatch(out, /^[\w-]+\.[\w-]{43}\n$/);
      return out.trimEnd();
    };
    const set = ["set", ["city"], "Oslo"];
    const get = ["get", ["city"]];

    await assertRejects(
      () => on("node1", TOKEN, get),
      Error,
      "dkv user add NAME --deno-kv DATABASE",
    );
    await dkv(cluster, "database", "create", "shop");
    const web = await add("web", "--deno-kv", "shop");
    for (const node of ["node1", "node2", "node3"]) {
      assertEquals(await on(node, web, set, get), '"Oslo"\n', node);
    }
    const reader = await add("reader", "--deno-kv", "shop", "--read-only");
    assertEquals(await on("node1", reader, get), '"Oslo"\n');
    await assertRejects(
      () => on("node1", reader, set),
      Error,
      "no permission to write",
    );
    const other = await add("other", "--deno-kv", "default");
    assertEquals(await on("node1", other, get), "null\n");
    await assertRejects(() => on("node1", `${web}x`, get), Error, "not valid");

    const { out } = await dkv(cluster, "user");
    assertMatch(out, /^web +access token +shop of Deno KV *$/m);
    assertMatch(out, /^reader +access token +shop of Deno KV, read-only *$/m);
    const unknown = await dkv(cluster, "user", "add", "x", "--deno-kv", "nope");
    assertMatch(unknown.err, /Database not found: "nope"/);

    const args = [cluster.httpUrl("node2")];
    const watcher = start("watcher.js", { args, token: web, ca });
    await watcher.printed("[null,null]\n");
    assertEquals((await dkv(cluster, "user", "del", "web")).code, 0);
    await assertRejects(() => watcher.output, Error, "not valid");
    await assertRejects(() => on("node3", web, get), Error, "not valid");
  },
);

clusterTest(
  "denokv: the built-in token ends with authentication, also for open watches",
  { nodes: 1, kvConnect: {} },
  async (cluster) => {
    const args = [cluster.httpUrl("node1")];
    const watcher = start("watcher.js", { args });
    await watcher.printed("[null,null]\n");
    // Without certificates, nobody could log in.
    const refused = await runOn(cluster, "auth", "enable");
    assertMatch(refused.err, /no password.* dkv user add root/);
    const env = { DKV_ENDPOINTS: cluster.addresses.join() };
    await runDkv(["user", "add", "root", "--no-password"], { env });
    const still = await runOn(cluster, "auth", "enable");
    assertMatch(still.err, /no password.* dkv user password root/);
    const input = "secret";
    await runDkv(["user", "password", "root"], { env, input });
    assertEquals((await runOn(cluster, "auth", "enable")).code, 0);
    await assertRejects(
      () => watcher.output,
      Error,
      "dkv user add NAME --deno-kv DATABASE",
    );
  },
);
