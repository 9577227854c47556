/**
 * A data directory in an older format is refused, and stays as it is. The node of 0.2.0 was killed,
 * so a start would repair its directory.
 */

import {
  assertEquals,
  assertNotEquals,
  assertStringIncludes,
} from "@std/assert";
import { run } from "../harness/dkv.ts";
import { CLUSTER_NEEDS, needs, tempDir } from "../harness/needs.ts";
import { freeAddresses } from "../harness/ports.ts";
import { filesIn, unpackDirectory } from "./frozen.ts";

/** By the folder with a packed directory: whether its backup must pass through another commit. */
const NEEDS_CONVERSION = {
  "0.2.0": true,
  "0.3.0-preview": false,
  b19c75b2: false,
};

for (const [folder, needsConversion] of Object.entries(NEEDS_CONVERSION)) {
  needs(
    CLUSTER_NEEDS,
    `versions: a node and an offline backup refuse a directory of ${folder}, and change nothing`,
    async () => {
      await using dir = await tempDir();
      const data = `${dir.path}/node1`;
      const files = unpackDirectory(folder, data);
      const refuses = async (args: string[], options = {}) => {
        const { code, err } = await run(args, options);
        assertNotEquals(code, 0);
        assertStringIncludes(err, "dkv restore");
        assertEquals(err.includes("a55531dc"), needsConversion);
        assertEquals(filesIn(data), files);
      };
      const [address] = freeAddresses(1);
      await refuses(
        [
          "node",
          "--id=node1",
          "--cluster=test",
          `--nodes=node1=${address}`,
          `--data=${data}`,
        ],
        { permissions: "compile" },
      );
      const backup = ["backup", `${dir.path}/all.backup`, "--data", data];
      await refuses(backup);
      // An offline backup also reads damaged directories. Then the SQLite files show their format.
      Deno.removeSync(`${data}/identity.json`);
      delete files["identity.json"];
      await refuses(backup);
    },
  );
}
