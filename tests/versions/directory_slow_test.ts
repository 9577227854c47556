/**
 * A data directory in an older format is refused, and stays as it is. The node of 0.2.0 was killed,
 * so a start would repair its directory.
 */

import {
  assertEquals,
  assertNotEquals,
  assertStringIncludes,
} from "@std/assert";
import { COPY_KEYS_ADVICE } from "../../base/version.ts";
import { run } from "../harness/dkv.ts";
import { CLUSTER_NEEDS, needs, tempDir } from "../harness/needs.ts";
import { freeAddresses } from "../harness/ports.ts";
import { filesIn, unpackDirectory } from "./frozen.ts";

/** By the folder with a packed directory: the advice. A backup of 0.2.0 couldn't be restored. */
const ADVICE = {
  "0.2.0": COPY_KEYS_ADVICE,
  "0.3.0-preview": "dkv restore",
  b19c75b2: "dkv restore",
  "33f1a846": "dkv restore",
};

for (const [folder, advice] of Object.entries(ADVICE)) {
  needs(
    CLUSTER_NEEDS,
    `versions: a node and an offline backup refuse a directory of ${folder}, and change nothing`,
    async () => {
      await using dir = await tempDir();
      const data = `${dir.path}/node1`;
      const files = unpackDirectory(folder, data);
      const refuses = async (args: string[]) => {
        const { code, err } = await run(args);
        assertNotEquals(code, 0);
        assertStringIncludes(err, advice);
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
