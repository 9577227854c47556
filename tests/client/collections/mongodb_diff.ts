/**
 * `deno task diff mongodb`: starts a node and a real MongoDB, and runs the comparison in
 * `tests/projects/mongodb/` on them.
 *
 * @module
 */

import { runInForeground, Subprocess } from "../../../cli/launch/launcher.ts";
import { ONE_NODE, TestCluster } from "../../harness/cluster.ts";
import { createDatabase } from "../../harness/kinds.ts";
import { tempDir } from "../../harness/needs.ts";
import { NEW_SEED, optionsOf } from "../../harness/options.ts";
import { freeAddresses } from "../../harness/ports.ts";
import { missingProgram } from "../../harness/programs.ts";

const { seed, seconds, steps, shards } = optionsOf({
  seed: NEW_SEED,
  seconds: 30,
  steps: Number.MAX_SAFE_INTEGER,
  shards: 0,
});
const missing = missingProgram("mongod");
if (missing !== null) {
  console.error(`diff mongodb: ${missing}`);
  Deno.exit(2);
}

const [mongodbAddress = ""] = freeAddresses(1);
const [host, port] = mongodbAddress.split(":");
await using directory = await tempDir();
await using mongod = new Subprocess("mongod", {
  args: [
    `--bind_ip=${host}`,
    `--port=${port}`,
    `--dbpath=${directory.path}`,
    "--nounixsocket",
    "--replSet=diff",
  ],
});
await mongod.waitForLine("Waiting for connections");
await using cluster = await TestCluster.start(ONE_NODE);
const database = await createDatabase(
  cluster,
  shards > 0 ? { name: "sharded", shards } : { name: "default" },
);
Deno.exitCode = await runInForeground([
  ...[
    "run",
    "-q",
    "--config=tests/projects/mongodb/deno.json",
    "--frozen",
    "--no-prompt",
  ],
  ...[`--allow-net=${host}`, "--allow-env", "--allow-read", "--allow-sys"],
  "tests/projects/mongodb/compare.ts",
  ...[cluster.address("node1"), database.name, mongodbAddress],
  ...[seed, seconds, steps].map(String),
]);
// After SIGTERM, a member of a replica set would wait 15 s for its clients.
mongod.kill("SIGKILL");
