/**
 * The package for JSR, used as its users get it: Deno loads the modules from a web server, not from
 * files.
 */

import { assertEquals } from "@std/assert";
import { CLUSTER_NEEDS, needs, ROOT, tempDir } from "../harness/needs.ts";
import { cannotFetch, outcomeOf, outputOf } from "../harness/outcome.ts";

const CLIENT = `
import { connect } from "PACKAGE";

await using kv = await connect(Deno.args[0]);
await kv.put("client", "1");
`;

const NODE = `
import { connect, startNode } from "PACKAGE";

await using node = await startNode();
await using kv = await connect(node.address);
await kv.put("greeting", "hello");
const client = new Deno.Command(Deno.execPath(), {
  args: ["run", "-q", "--no-prompt", "--allow-net", "--allow-import", "client.ts", node.address],
});
const { success, stderr } = await client.output();
if (!success) throw new Error(new TextDecoder().decode(stderr));
const entries = await Array.fromAsync(kv.list());
console.log(entries.map((entry) => \`\${entry.key}=\${entry.text()}\`).join());
`;

/**
 * deno.json, and the files that it names for publishing. `deno publish --dry-run` can't tell: in
 * Deno 2.9.11, it first downloads a version of the program `jsr` that a registry may lack.
 */
async function publishedFiles(): Promise<string[]> {
  const { publish } = JSON.parse(Deno.readTextFileSync(`${ROOT}deno.json`));
  const patterns = publish.include.map((path: string) => `:(glob)${path}`);
  const names = await outputOf(["ls-files", ...patterns], { command: "git" });
  return ["deno.json", ...names.trim().split("\n")];
}

/** Names the packages that a module imports as JSR does, which has no import map. */
function published(module: string): string {
  const { imports } = JSON.parse(Deno.readTextFileSync(`${ROOT}imports.json`));
  return module.replaceAll(
    /(\bfrom |\bimport\()"(@?\w[^"]*)"/g,
    (found, before, name) => {
      const target = imports[name];
      return target === undefined ? found : `${before}"${target}"`;
    },
  );
}

needs(CLUSTER_NEEDS, "publish: the exports have no slow types", async (t) => {
  const rule = [
    "--rules-tags=",
    "--rules-include=no-slow-types",
    "--rules-exclude=",
  ];
  const outcome = await outcomeOf(["lint", ...rule, "mod.ts"]);
  if (await cannotFetch(t, outcome)) return;
  assertEquals(outcome.code, 0);
});

needs(
  CLUSTER_NEEDS,
  "publish: the client and startNode work when they are loaded from JSR",
  async (t) => {
    const files = await publishedFiles();
    await using server = Deno.serve(
      { hostname: "127.0.0.1", port: 0, onListen: () => {} },
      ({ url }) => {
        const path = new URL(url).pathname.slice(1);
        if (!files.includes(path)) return new Response(null, { status: 404 });
        const text = Deno.readTextFileSync(`${ROOT}${path}`);
        const type = path.endsWith(".ts")
          ? "application/typescript"
          : "text/plain";
        return new Response(published(text), {
          headers: { "content-type": type },
        });
      },
    );
    const url = `http://127.0.0.1:${server.addr.port}/mod.ts`;
    await using dir = await tempDir();
    for (const [name, text] of [["client.ts", CLIENT], ["node.ts", NODE]]) {
      Deno.writeTextFileSync(
        `${dir.path}/${name}`,
        text!.replace("PACKAGE", url),
      );
    }
    // Its own cache, because the modules of this server are of no use to others.
    const env = { DENO_DIR: `${dir.path}/cache`, NO_COLOR: "1" };
    const args = ["run", "-q", "--no-prompt", "--allow-all", "node.ts"];
    const outcome = await outcomeOf(args, { cwd: dir.path, env });
    if (await cannotFetch(t, outcome)) return;
    assertEquals(outcome.stdout, "client=1,greeting=hello\n");
  },
);
