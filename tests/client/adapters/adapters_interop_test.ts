/**
 * The adapters of the npm package, with the real libraries. `tests/projects/adapters/` has the
 * project that uses them.
 */

import { assertEquals } from "@std/assert";
import { pathToFileURL } from "node:url";
import { Subprocess } from "../../../cli/launch/launcher.ts";
import { connect } from "../../../client/client.ts";
import { run } from "../../service/denokv/process.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { CLUSTER_NEEDS, needs, ROOT, tempDir } from "../../harness/needs.ts";
import { PackedProject } from "../../harness/packed.ts";
import { freeAddresses } from "../../harness/ports.ts";
import { missingProgram } from "../../harness/programs.ts";

const SOURCE = `${ROOT}tests/projects/adapters`;
const TEST_MS = 120_000;

/** Deno's own client, and ours on Node and on Deno, each read what all of them write. */
async function checkValues(
  cluster: TestCluster,
  { path }: PackedProject,
): Promise<void> {
  const packed = pathToFileURL(`${path}/node_modules/@dkv/client/kv.js`).href;
  const address = cluster.address("node1");
  const programs = [
    { args: [cluster.httpUrl("node1"), "builtin"] },
    { args: [address, "deno"], client: "dkv" },
    { args: [address, "node"], client: "dkv", packed },
  ] as const;
  for (const options of programs) await run("values.js", options);
  for (const options of programs) {
    assertEquals(await run("values.js", options), "builtin,deno,node\n");
  }
}

needs(
  [...CLUSTER_NEEDS, "node", "npm"],
  "adapters: each works with its library",
  async (t) => {
    await using dir = await tempDir();
    const project = await PackedProject.create(t, dir);
    if (project === null) return;
    project.copy(SOURCE);
    project.copy(`${SOURCE}/keyv6_redis`, "keyv6_redis");
    // npm can't give each version of keyv its own peers, and the suite's sqlite3 is not needed.
    const flags = ["--legacy-peer-deps", "--ignore-scripts", "--install-links"];
    await project.installClient(...flags);
    await using cluster = await TestCluster.start({
      nodes: 1,
      kvConnect: {},
    });
    await using kv = await connect(cluster.addresses, { timeoutMs: TEST_MS });
    await kv.databases.create("sharded", { shards: 4 });
    const [valkey = ""] = freeAddresses(1);
    project.env = { DKV_ENDPOINTS: cluster.addresses.join(), VALKEY: valkey };
    await t.step("types", () => project.checkTypes());
    await t.step("the suite of keyv", () => project.vitest("keyv_suite"));
    await t.step("Deno KV's values", () => checkValues(cluster, project));
    await t.step(
      "docs/redis.md",
      () => project.runExamples("docs/redis.md", 5),
    );
    const reason = missingProgram("valkey-server");
    await t.step({
      name: `against Redis${reason ? ` (ignored: ${reason})` : ""}`,
      ignore: reason !== null,
      fn: async () => {
        const port = valkey.split(":")[1]!;
        const args = ["--bind", "127.0.0.1", "--port", port, "--save", ""];
        await using server = new Subprocess("valkey-server", {
          args,
          cwd: dir.path,
        });
        await server.waitForLine("Ready to accept connections");
        await project.vitest("against_redis");
      },
    });
  },
);
