/** Values, indexes and filters work with Zod, Valibot, ArkType, Effect, yup and Joi. */

import { assertEquals } from "@std/assert";
import { ONE_NODE, TestCluster } from "../../harness/cluster.ts";
import { CLUSTER_NEEDS, needs } from "../../harness/needs.ts";
import { cannotFetch, outcomeOf } from "../../harness/outcome.ts";
import { SEED } from "../../harness/seed.ts";

/** The libraries are large and only needed here, so they have their own lock file. */
const OPTIONS = ["-q", "--config=tests/projects/schemas/deno.json", "--frozen"];

function programTest(name: string, [file, ...args]: readonly string[]): void {
  const program = [...OPTIONS, `tests/projects/schemas/${file}`];
  needs(CLUSTER_NEEDS, `schemas: ${name}`, async (t) => {
    if (await cannotFetch(t, await outcomeOf(["cache", ...program]))) return;
    await using cluster = await TestCluster.start(ONE_NODE);
    const { code, stdout, stderr } = await outcomeOf([
      "run",
      "--check",
      "--allow-env",
      "--allow-net=127.0.0.1",
      ...program,
      ...args,
      ...cluster.addresses,
    ]);
    assertEquals(
      [code, stdout],
      [0, "zod\nvalibot\narktype\neffect\nyup\njoi\n"],
      stderr,
    );
  });
}

programTest("six libraries", ["libraries.ts"]);
programTest("random schemas agree with reads", ["agreement.ts", `${SEED}`]);
