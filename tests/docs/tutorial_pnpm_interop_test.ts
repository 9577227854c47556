/**
 * Installs dkv's packed files with pnpm. The names of dkv's packages are unclaimed, so a
 * package manager that looked them up in the registry would install whatever a stranger has
 * published there.
 */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { CLUSTER_NEEDS, needs, tempDir } from "../harness/needs.ts";
import { outcomeOf, outputOf } from "../harness/outcome.ts";
import { PackedProject } from "../harness/packed.ts";
import { followInstallation, installCommandOf } from "./readme_steps.ts";
import { cloneWithShop, runIn } from "./shared_project.ts";

const PNPM = "pnpm@12.32.0";

/** A registry that notes the paths of requests, and redirects them to npm's registry. */
async function startRegistry() {
  const real = await outputOf(["config", "get", "registry"], {
    command: "npm",
  });
  const paths: string[] = [];
  const address = { hostname: "127.0.0.1", port: 0, onListen() {} };
  const server = Deno.serve(address, ({ url }) => {
    const path = new URL(url).pathname.slice(1);
    paths.push(path);
    if (path.includes("dkv")) return new Response(null, { status: 404 });
    return Response.redirect(real.trim().replace(/\/?$/, "/") + path, 307);
  });
  return {
    url: `http://127.0.0.1:${server.addr.port}/`,
    paths,
    [Symbol.asyncDispose]: () => server.shutdown(),
  };
}

needs(
  [...CLUSTER_NEEDS, "node", "npm"],
  "tutorial: works with pnpm, which never looks up dkv's names",
  async (t) => {
    await using dir = await tempDir();
    const project = await PackedProject.create(t, dir);
    if (project === null) return;
    const tools = `${dir.path}/tools`;
    await project.run("npm", "install", "--no-audit", "--prefix", tools, PNPM);
    await using registry = await startRegistry();
    const pnpm = (line: string, cwd = project.path) =>
      runIn(
        cwd,
        `${tools}/node_modules/.bin/${line} --registry=${registry.url}`,
      );

    await runIn(project.path, "mkdir vendor; mv *.tgz vendor");
    const install = installCommandOf(project, {
      page: "docs/runtimes.md",
      pattern: /pnpm add .*git\S+/,
    })
      .replace(/git\S+/, "./vendor/*.tgz");
    await pnpm(install.replace("*.tgz", "dkv-[0-9]*.tgz"));
    const alone = await outcomeOf(["--no-install", "dkv", "version"], {
      command: "npx",
      cwd: project.path,
    });
    assertMatch(alone.stderr, /The package @dkv\/client is missing/);

    await project.run(
      "bash",
      "-c",
      "rm -r node_modules pnpm-*; echo {} >package.json",
    );
    await pnpm(install);
    await followInstallation(project);

    await pnpm("pnpm add zod");
    await runIn(project.path, "npm pkg set type=module");
    const clone = await cloneWithShop(project.path);
    await pnpm("pnpm install", clone);
    await runIn(clone, "node shop.test.js");

    const { paths } = registry;
    assert(paths.includes("deno"), "pnpm has used another registry");
    assertEquals(paths.filter((path) => path.includes("dkv")), []);
  },
);
