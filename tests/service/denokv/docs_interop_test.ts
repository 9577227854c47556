/** Does what `docs/denokv.md` tells its reader, in the same order, and compares the output. */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { DENO_KV_LIMITS } from "../../../base/config.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { ROOT, runInShell, terminalTest } from "../../harness/dkv.ts";
import { has, needs } from "../../harness/needs.ts";
import { packageUrl } from "./process.ts";
import { commandsOf } from "../../harness/markdown.ts";

/** The address of a node in `config/nodes.json`, which the page uses. */
const ADDRESS = "127.0.0.1:8051";

/** Creates the file that the page copies to the cluster. */
const EXISTING_DATA = `deno eval --unstable-kv '
  const kv = await Deno.openKv("app.db");
  for (let i = 1; i <= 2; i++) await kv.set(["orders", i], "tea");
'`;

function readPage(): string {
  return Deno.readTextFileSync(`${ROOT}docs/denokv.md`);
}

/** The programs that the page tells its reader to save, by file name. */
function programsOf(page: string): Map<string, string> {
  const found = page.matchAll(
    /save\s+this\s+as\s+`([\w.]+)`[^]*?^```[jt]s\n([^]*?)^```/gim,
  );
  return new Map(
    Array.from(found, ([, name = "", program = ""]) => [name, program]),
  );
}

terminalTest("denokv: the steps in docs/denokv.md work", async () => {
  const page = readPage();
  await using cluster = await TestCluster.start({ kvConnect: {} });
  const url = cluster.httpUrl("node1");
  const hasNode = has(["node"]);
  const programs = programsOf(page);
  assertEquals([...programs.keys()], ["app.ts", "queue.mjs", "app.mjs"]);
  for (const [name, program] of programs) {
    assertStringIncludes(program, "127.0.0.1:");
    const placed = program.replace(`http://${ADDRESS}`, url)
      .replace("127.0.0.1:50051", cluster.address("node1"))
      .replace(
        "@dkv/client/kv",
        import.meta.resolve("../../../client/denokv/kv.ts"),
      )
      .replace('"@deno/kv"', JSON.stringify(hasNode ? await packageUrl() : ""));
    Deno.writeTextFileSync(cluster.path(name), placed);
  }
  const commands = commandsOf(page)
    .filter(({ line }) => hasNode || !line.startsWith("node "));
  assert(commands.length >= 5, `${commands.length} commands`);
  const [existing, ...results] = await runInShell(cluster, [
    EXISTING_DATA,
    ...commands.map(({ line }) => line),
  ]);
  assertEquals(existing?.code, 0, existing?.screen);
  assertEquals(
    results.map((
      { line, screen },
    ) => [line, screen.replace(/^.*?^Restored .*/ms, "Restored …\n")]),
    commands.map(({ line, output }) => [line, output]),
  );
});

needs(
  ["read"],
  "denokv: the limits in docs/denokv.md match the code",
  () => {
    const rows = Array.from(
      readPage().matchAll(/^\| `(\w+)` +\| (\d+) +\| (\d+) +\|/gm),
      ([, name, ...numbers]) => [name, ...numbers.map(Number)],
    );
    assertEquals(
      rows,
      Object.entries(DENO_KV_LIMITS).map((
        [name, one],
      ) => [name, one.default, one.max]),
    );
  },
);
