/** The tutorial's first program in a project that has only the `deno.json` of docs/runtimes.md. */

import { assertEquals } from "@std/assert";
import { clusterTest, ONE_NODE } from "../harness/cluster.ts";
import { blocksOf } from "../harness/markdown.ts";
import { ROOT, tempDir } from "../harness/needs.ts";
import { outputOf } from "../harness/outcome.ts";

clusterTest(
  "docs: a plain Deno project imports the client",
  ONE_NODE,
  async (cluster) => {
    await using dir = await tempDir();
    const read = (page: string) => Deno.readTextFileSync(ROOT + page);
    const [config = ""] = blocksOf(read("docs/runtimes.md"), "json");
    const [app = ""] = blocksOf(read("docs/tutorial.md"), "js");
    Deno.writeTextFileSync(
      `${dir.path}/deno.json`,
      config.replaceAll("../dkv/", ROOT),
    );
    Deno.writeTextFileSync(
      `${dir.path}/app.ts`,
      'import "@dkv/client/admin";\n' +
        app.replace("connect()", `connect("${cluster.addresses}")`),
    );
    const args = ["run", "--check", "--allow-net", "app.ts"];
    assertEquals(await outputOf(args, { cwd: dir.path }), "reserved\n");
  },
);
