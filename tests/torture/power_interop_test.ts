/** Losses of power on real file systems. The test fails on a machine that can't cut the power. */

import { assertMatch } from "@std/assert";
import { CLUSTER_NEEDS, needs, tempDir } from "../harness/needs.ts";
import { outputOf } from "../harness/outcome.ts";
import { SEED } from "../harness/seed.ts";

needs(
  CLUSTER_NEEDS,
  "torture: no acknowledged write is lost with the power",
  async () => {
    await using dir = await tempDir();
    const output = await outputOf([
      ...["task", "-q", "torture", "--only", "power loss", "--seconds", "40"],
      ...["--seed", `${SEED}`, "--history", `${dir.path}/history.jsonl`],
    ]);
    assertMatch(output, /^ +power loss +[1-9]/m);
  },
);
