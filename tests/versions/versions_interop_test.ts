/**
 * A cluster and its clients work on the newest version of Deno, too. `run.ts` takes any other
 * version.
 */

import { assert } from "@std/assert";
import { CLUSTER_NEEDS, needs } from "../harness/needs.ts";
import { outcomeOf } from "../harness/outcome.ts";

/** See `CANNOT_INSTALL` in `run.ts`, which needs more permissions than this test has. */
const CANNOT_INSTALL = 9;
const NEWEST = "2.9.11";

needs(
  CLUSTER_NEEDS,
  "versions: a cluster on the newest version of Deno",
  async (t) => {
    const { code, stdout, stderr } = await outcomeOf([
      ...["run", "-q", "-A", "--no-check", "--lock", "--frozen"],
      ...["tests/versions/run.ts", NEWEST],
    ]);
    const isMissing = code === CANNOT_INSTALL;
    await t.step({
      name: isMissing ? `${NEWEST} (ignored: not installable)` : NEWEST,
      ignore: isMissing,
      fn: () => assert(code === 0, `exit code ${code}\n${stdout}${stderr}`),
    });
  },
);
