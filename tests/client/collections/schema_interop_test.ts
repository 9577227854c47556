/** The rules for values hold with Valibot, ArkType and Effect. */

import { assertEquals } from "@std/assert";
import { CLUSTER_NEEDS, needs } from "../../harness/needs.ts";
import { cannotFetch, outcomeOf } from "../../harness/outcome.ts";

/** The libraries are large and only needed here, so they have their own lock file. */
const PROGRAM = [
  "-q",
  "--config=tests/projects/schemas/deno.json",
  "--frozen",
  "tests/projects/schemas/libraries.ts",
];

needs(CLUSTER_NEEDS, "schemas: Valibot, ArkType and Effect", async (t) => {
  if (await cannotFetch(t, await outcomeOf(["cache", ...PROGRAM]))) return;
  const { code, stdout, stderr } = await outcomeOf([
    "run",
    "--check",
    ...PROGRAM,
  ]);
  assertEquals([code, stdout], [0, "valibot\narktype\neffect\n"], stderr);
});
