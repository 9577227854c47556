/**
 * A data directory of dkv 0.2.0 is refused, and stays as it is. Its node was killed, so a start
 * would repair it.
 */

import { assertEquals, assertMatch, assertNotEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { brotliDecompressSync } from "node:zlib";
import { ROOT, run } from "../harness/dkv.ts";
import { CLUSTER_NEEDS, needs, tempDir } from "../harness/needs.ts";
import { freeAddresses } from "../harness/ports.ts";

/** In Base64, by name. */
type Files = Record<string, string>;

function filesIn(directory: string): Files {
  return Object.fromEntries(
    Array.from(Deno.readDirSync(directory), ({ name }) => [
      name,
      Buffer.from(Deno.readFileSync(`${directory}/${name}`)).toString("base64"),
    ]),
  );
}

needs(
  CLUSTER_NEEDS,
  "versions: a node and an offline backup refuse a directory of 0.2.0, and change nothing",
  async () => {
    await using dir = await tempDir();
    const data = `${dir.path}/node1`;
    const packed = Deno.readFileSync(
      `${ROOT}tests/versions/0.2.0/directory.json.br`,
    );
    const { files }: { files: Files } = JSON.parse(
      brotliDecompressSync(packed).toString(),
    );
    Deno.mkdirSync(data);
    for (const [name, base64] of Object.entries(files)) {
      Deno.writeFileSync(`${data}/${name}`, Buffer.from(base64, "base64"));
    }
    const refuses = async (args: string[], options = {}) => {
      const { code, err } = await run(args, options);
      assertNotEquals(code, 0);
      assertMatch(err, /dkv backup with dkv 0\.2\.0, and then dkv restore/);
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
