/** dkv's own `openKv`, next to Deno's local store, and files of that store. */

import {
  assert,
  assertEquals,
  assertMatch,
  assertStringIncludes,
} from "@std/assert";
import { openKv } from "../../../client/denokv/kv.ts";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../../harness/cluster.ts";
import { runOn } from "../../harness/dkv.ts";
import { outputOf } from "../../harness/outcome.ts";
import { open } from "../../client/helpers.ts";
import { run } from "./process.ts";

const HOUR_MS = 3_600_000;
const kvConnect = {};

async function clear(cluster: TestCluster): Promise<void> {
  await using kv = await open(cluster);
  await kv.deleteRange({ prefix: "" });
}

clusterTest("openKv: behaves like Deno's own store", {}, async (cluster) => {
  const address = cluster.addresses.join();
  for (const name of ["transcript.js", "queue_transcript.js"]) {
    const expected = (await run(name, { args: [":memory:"] }))
      .replace(/^(limits: (?:value|payload)): error$/gm, "$1: no error");
    assertEquals(await run(name, { args: [address], client: "dkv" }), expected);
    await clear(cluster);
  }
  const args = ["1", "24", address];
  assertMatch(await run("differ.ts", { args, client: "dkv" }), /^equal: 24 /);

  await using kv = await openKv(address, { timeoutMs: 60_000 });
  const watch = kv.watch<[Uint8Array]>([["large"]]).getReader();
  assertEquals((await watch.read()).value?.[0].value, null);
  await cluster.kill(await cluster.leader());
  await kv.set(["large"], new Uint8Array(1_000_000));
  assertEquals((await watch.read()).value?.[0].value?.length, 1_000_000);
  await watch.cancel();

  const ofEmptyKey = kv.watch([[]]).getReader();
  await ofEmptyKey.read();
  const next = ofEmptyKey.read();
  kv.close();
  assert((await next).done);
});

/** It exits without `close`, so that all data is in the write-ahead log. */
const WRITE_FILE = `
const kv = await Deno.openKv(Deno.args[0]);
const { versionstamp } = await kv.set(["kept"], { bytes: Uint8Array.of(1) });
await kv.set(["count"], new Deno.KvU64(5n));
await kv.set(["code"], "4711", { expireIn: ${HOUR_MS} });
await kv.set(["expired"], "", { expireIn: 1 });
await kv.set(["picture"], new Blob(["bytes"]));
await kv.enqueue("running", { backoffSchedule: [], keysIfUndelivered: [["dead"]] });
kv.listenQueue(async () => {
  await kv.enqueue("later", { delay: ${HOUR_MS} });
  console.log(versionstamp);
  Deno.exit();
});`;

clusterTest(
  "openKv: dkv restore takes a file of Deno KV",
  { nodes: 1, kvConnect, inProcess: true },
  async (cluster) => {
    const path = cluster.path("app.db");
    const written = await outputOf(["eval", "--unstable-kv", WRITE_FILE, path]);
    const files = () =>
      ["", "-wal"].map((end) => Deno.readFileSync(path + end));
    const before = files();
    const { code, out, err } = await runOn(cluster, "restore", path);
    assertEquals(code, 0, out + err);
    assertStringIncludes(out + err, '["picture"]');
    assertStringIncludes(err, "no checksums");
    assertEquals(files(), before);

    await using kv = await openKv(cluster.addresses, { timeoutMs: 60_000 });
    const versionstamp = written.trim();
    const entries = await Array.fromAsync(kv.list({ prefix: [] }));
    assertEquals(entries.map(({ key }) => key[0]), ["code", "count", "kept"]);
    const value = { bytes: Uint8Array.of(1) };
    assertEquals(entries[2], { key: ["kept"], value, versionstamp });
    const added = await kv.atomic().sum(["count"], 1n).commit();
    assert(added.ok && added.versionstamp > entries[0]!.versionstamp);
    await using client = await open(cluster);
    const { entries: [first] } = await client.page({ prefix: "denokv/" });
    assertEquals(Math.round((first!.expiresAtMs! - Date.now()) / HOUR_MS), 1);

    void kv.listenQueue(() => Promise.reject(new Error("As planned")));
    await eventually(
      "the running message is delivered again",
      async () => (await kv.get(["dead"])).value === "running",
    );
    const queues = await runOn(cluster, "queue", "list", "--json");
    const { name, ready, delayed } = JSON.parse(queues.out);
    assertEquals([name, ready, delayed], ["denokv", 0, 1]);

    await runOn(cluster, "restore", path, "--as", "app");
    const url = `dkv://${cluster.address("node1")}/app`;
    await using app = await openKv(url, { timeoutMs: 60_000 });
    assertEquals((await app.get(["code"])).value, "4711");
    const { out: listed } = await runOn(
      cluster,
      "queue",
      "list",
      "--database=app",
    );
    assertMatch(listed, /^denokv +1 +1 /m);
  },
);
