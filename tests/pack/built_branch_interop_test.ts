/** The branch `built`, which the release's workflow pushes, with each package manager. */

import { assertEquals } from "@std/assert";
import { pathToFileURL } from "node:url";
import { RELEASE } from "../../base/version.ts";
import { installCommandOf } from "../docs/readme_steps.ts";
import { CHECKOUT, createCheckout, runIn } from "../docs/shared_project.ts";
import { CLUSTER_NEEDS, needs, tempDir } from "../harness/needs.ts";
import { PackedProject } from "../harness/packed.ts";
import { assertOnlyClient, npmCi } from "./partial_installs.ts";

const page = "docs/runtimes.md";
const MANAGERS = "pnpm@12.32.0 bun@1.3.0";
/** Uses the node, the command and a subpath, through the only name that every manager offers. */
const PROGRAM = `
import { execFileSync } from "node:child_process";
import { connect, startNode } from "dkv";
import { Users } from "dkv/users";
const node = await startNode();
const kv = await connect(node.address, { timeoutMs: 60_000 });
await kv.put("a", "1");
const read = execFileSync("node_modules/.bin/dkv", ["get", "a", "--endpoints", node.address]);
await kv.delete("a");
console.log(String(read).trim(), await kv.get("a"), Users === (await import("dkv")).Users);
await kv.close();
await node.stop();`;

/** Serves a folder's files, which is all that Git needs. Bun 1.3.0 takes no `file:` address. */
function serve(folder: string): Deno.HttpServer<Deno.NetAddr> {
  return Deno.serve(
    { hostname: "127.0.0.1", port: 0, onListen() {} },
    ({ url }) =>
      Deno.readFile(folder + new URL(url).pathname).then(
        (bytes) => new Response(bytes),
        () => new Response(null, { status: 404 }),
      ),
  );
}

/** The page's command that builds the branch, and a function that pushes it after a script. */
function publisherOf(project: PackedProject, url: string) {
  const pattern = /.*pack --unpacked\n.*push_built.*/;
  const [build = "", push] = installCommandOf(project, { page, pattern, url })
    .split("\n");
  const publish = (script: string) =>
    runIn(
      `${project.path}/${CHECKOUT}`,
      `${script}\n${push}\ngit -C ../repository.git update-server-info`,
    );
  return { build, publish };
}

needs(
  [...CLUSTER_NEEDS, "node", "npm"],
  "built branch: npm, pnpm and Bun install it without a build, and npm updates it",
  async (t) => {
    await using dir = await tempDir();
    const project = PackedProject.empty(dir);
    await createCheckout(project.path);
    const file = pathToFileURL(`${dir.path}/repository.git`).href;
    const { build, publish } = publisherOf(project, file);
    await runIn(
      dir.path,
      `git init -q --bare -b built repository.git; npm install --prefix tools ${MANAGERS}`,
    );
    await publish(build);
    await using server = serve(dir.path);
    const http = `http://127.0.0.1:${server.addr.port}/repository.git`;
    const run = (line: string) =>
      runIn(
        project.path,
        `PATH=$PATH:${dir.path}/tools/node_modules/.bin; ${line}`,
      );
    project.write("app.mjs", PROGRAM);
    project.write("page.mjs", 'export { connect, Users } from "dkv";');
    project.write(".npmrc", "allow-git=root");

    for (
      const [manager, url] of [
        ["bun", http],
        ["pnpm", file],
        ["npm", file],
      ] as const
    ) {
      await t.step(manager, async () => {
        await run("rm -rf node_modules *lock* pnpm-*; echo {} >package.json");
        const pattern = new RegExp(
          `\\b${manager} (install|add) .*git\\S+#built`,
        );
        await run(
          installCommandOf(project, { page, pattern, url }),
        );
        assertEquals(await run("node app.mjs"), "1 null true\n");
        await run(`bun build --target=browser page.mjs --outfile=bundled.js`);
      });
    }

    await t.step("npm ci works with the flags of build servers", async () => {
      await run(npmCi("--ignore-scripts --omit=dev"));
      assertEquals(await run("node app.mjs"), "1 null true\n");
      await run(npmCi("--omit=optional"));
      await assertOnlyClient(project);
    });

    await t.step(
      "the next release follows, and npm updates to it",
      async () => {
        await publish(
          `mv dist/git/client-${RELEASE} dist/git/client-99.0.0
          sed -i 's/${RELEASE}\\(["/]\\)/99.0.0\\1/' dist/git/{,client-99.0.0/}package.json`,
        );
        assertEquals(
          await runIn(dir.path, "git -C repository.git rev-list --count built"),
          "2\n",
        );
        await run("npm update dkv");
        assertEquals(
          await run(`node -p 'require("@dkv/client/package.json").version'`),
          "99.0.0\n",
        );
      },
    );
  },
);
