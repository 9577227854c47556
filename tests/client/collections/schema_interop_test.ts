/** The rules for values hold with Zod, Valibot, ArkType, Effect, yup and Joi. */

import { assertEquals } from "@std/assert";
import { ONE_NODE, TestCluster } from "../../harness/cluster.ts";
import { CLUSTER_NEEDS, needs } from "../../harness/needs.ts";
import { cannotFetch, outcomeOf } from "../../harness/outcome.ts";

/** The libraries are large and only needed here, so they have their own lock file. */
const PROGRAM = [
  "-q",
  "--config=tests/projects/schemas/deno.json",
  "--frozen",
  "tests/projects/schemas/libraries.ts",
];

needs(CLUSTER_NEEDS, "schemas: six libraries", async (t) => {
  if (await cannotFetch(t, await outcomeOf(["cache", ...PROGRAM]))) return;
  await using cluster = await TestCluster.start(ONE_NODE);
  const { code, stdout, stderr } = await outcomeOf([
    "run",
    "--check",
    "--allow-env",
    "--allow-net=127.0.0.1",
    ...PROGRAM,
    ...cluster.addresses,
  ]);
  assertEquals(
    [code, stdout],
    [0, "zod\nvalibot\narktype\neffect\nyup\njoi\n"],
    stderr,
  );
});
