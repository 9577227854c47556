/** A short run of `deno task diff mongodb`. */

import { assertMatch } from "@std/assert";
import { cannotFetch, outcomeOf, outputOf } from "../../harness/outcome.ts";
import { programTest } from "../../harness/programs.ts";
import { SEED } from "../../harness/seed.ts";

programTest(
  ["mongod"],
  "collections: random writes and queries agree with MongoDB",
  async (t) => {
    // The project's type check leaves this program out.
    const checked = await outcomeOf([
      "check",
      "-q",
      "--config=tests/projects/mongodb/deno.json",
      "--frozen",
      "tests/projects/mongodb/compare.ts",
    ]);
    if (await cannotFetch(t, checked)) return;
    const output = await outputOf([
      ...["task", "diff", "mongodb", `--seed=${SEED}`],
      ...["--steps=1000", "--seconds=300", "--shards=2"],
    ]);
    assertMatch(output, /\b100\d steps, .* no difference/);
  },
);
