/**
 * A scenario and the costs for Better Auth and LangGraph, on the sources of their adapters.
 * `applications_interop_test.ts` runs their whole suites on the npm package.
 */

import { assertEquals } from "@std/assert";
import { clusterTest, ONE_NODE } from "../../harness/cluster.ts";
import { outcomeOf } from "../../harness/outcome.ts";

const PROJECT = "tests/projects/frameworks";
const CONFIG = ["-q", `--config=${PROJECT}/deno.json`, "--frozen"];
const SCENARIOS = {
  "better_auth.js": "a user signs up, in and out with Better Auth",
  "langgraph.js": "LangGraph resumes an interrupted graph",
  "costs.js": "calls cost the same with a hundred times more data",
};

for (const [file, name] of Object.entries(SCENARIOS)) {
  clusterTest(`applications: ${name}`, ONE_NODE, async (cluster) => {
    const program = `${PROJECT}/${file}`;
    const { code, stdout, stderr } = await outcomeOf([
      ...["run", ...CONFIG, "--no-prompt", "-RES", "--allow-net=127.0.0.1"],
      ...[program, cluster.address("node1")],
    ]);
    assertEquals({ code, stdout }, { code: 0, stdout: "done\n" }, stderr);
  });
}
