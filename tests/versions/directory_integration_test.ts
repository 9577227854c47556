/**
 * A data directory in an older format is refused, and stays as it is. Its node was killed,
 * so a start would repair its directory.
 */

import {
  assertEquals,
  assertNotEquals,
  assertStringIncludes,
} from "@std/assert";
import { OLD_CLUSTER_ADVICE } from "../../base/version.ts";
import { run } from "../harness/dkv.ts";
import { CLUSTER_NEEDS, needs, tempDir } from "../harness/needs.ts";
import { freeAddresses } from "../harness/ports.ts";
import { filesIn, unpackDirectory } from "./frozen.ts";

needs(
  CLUSTER_NEEDS,
  "versions: a node and an offline backup refuse an older directory, and change nothing",
  async () => {
    await using dir = await tempDir();
    const data = `${dir.path}/node1`;
    const files = unpackDirectory("refused", data);
    const refuses = async (args: string[]) => {
      const { code, err } = await run(args);
      assertNotEquals(code, 0);
      assertStringIncludes(err, OLD_CLUSTER_ADVICE);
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
