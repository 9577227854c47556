/** `deno task release` runs the packages and the binary that it builds. */

import { assertEquals, assertMatch } from "@std/assert";
import { RELEASE } from "../../base/version.ts";
import { CLUSTER_NEEDS, needs, tempDir } from "../harness/needs.ts";
import { outcomeOf } from "../harness/outcome.ts";

needs(
  [...CLUSTER_NEEDS, "npm"],
  "release: runs the demo of the package, and refuses a binary that only exits with 0",
  async () => {
    await using dir = await tempDir();
    // The files of an earlier release must not pass as the result of this run.
    for (const name of ["SHA256SUMS", `dkv-${RELEASE}-${Deno.build.target}`]) {
      Deno.writeTextFileSync(`${dir.path}/${name}`, "");
    }
    const { code, stdout, stderr } = await outcomeOf(
      ["task", "-q", "release", "--out", dir.path],
      { env: { DENORT_BIN: "/bin/true" } },
    );
    assertEquals(stdout, "The demo of the npm package has passed\n", stderr);
    assertMatch(stderr, /^The demo of the binary hasn't verified its results/);
    assertEquals([code, [...Deno.readDirSync(dir.path)]], [1, []]);
  },
);
