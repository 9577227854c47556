/** The package `@dkv/client` on the oldest version of each runtime that docs/runtimes.md names. */

import { assertEquals, assertStringIncludes } from "@std/assert";
import { connect } from "../../client/client.ts";
import { eventually, TestCluster } from "../harness/cluster.ts";
import { blocksOf } from "../harness/markdown.ts";
import { ROOT, tempDir } from "../harness/needs.ts";
import { PackedProject } from "../harness/packed.ts";
import { freeAddresses } from "../harness/ports.ts";
import { programTest } from "../harness/programs.ts";

const SOURCE = `${ROOT}tests/projects/runtimes`;
const CONCURRENT_REQUESTS = 20;

/** The names of the runtimes in docs/runtimes.md, and the shell commands that start them. */
const COMMANDS = {
  "Node": "node-oldest",
  "Bun": "node_modules/@oven/bun-*/bin/bun",
  "Deno": "node_modules/.bin/deno",
  "workerd": "node_modules/workerd/bin/workerd",
  "edge-runtime": `node -p 'require("edge-runtime/package.json").version' --`,
} as const;

function documentation(): string {
  return Deno.readTextFileSync(`${ROOT}docs/runtimes.md`);
}

async function install(project: PackedProject): Promise<void> {
  const { name: client } = Array.from(Deno.readDirSync(project.path))
    .find(({ name }) => name.startsWith("dkv-client"))!;
  for (const { name } of Deno.readDirSync(SOURCE)) {
    Deno.copyFileSync(`${SOURCE}/${name}`, `${project.path}/${name}`);
  }
  const entries = Deno.readTextFileSync(`${SOURCE}/entries.js`);
  project.write(
    "web_entries.js",
    entries.replaceAll("@dkv/client", "@dkv/client/web"),
  );
  await project.run("npm", "install", "--ignore-scripts", `./${client}`);
}

/** The table in the documentation has the versions that this test runs. */
async function checkVersions(project: PackedProject): Promise<void> {
  for (const [name, command] of Object.entries(COMMANDS)) {
    const row = new RegExp(`^\\| ${name} [^|]*\\| (\\S+)`, "m");
    const [, oldest = "no row"] = documentation().match(row) ?? [];
    const version = await project.run("bash", "-c", `${command} --version`);
    assertStringIncludes(version, oldest, name);
  }
}

function checkWebBuild({ path }: PackedProject): void {
  const folder = `${path}/node_modules/@dkv/client/web`;
  const read = (name: string) => Deno.readTextFileSync(`${folder}/${name}`);
  const names = Array.from(Deno.readDirSync(folder), ({ name }) => name);
  const code = names.filter((name) => name.endsWith(".js")).map(read).join("");
  assertStringIncludes(
    code,
    "import(/* webpackIgnore: true */ /* @vite-ignore */",
  );
  const maps = code.match(/(?<=# sourceMappingURL=).*/g) ?? [];
  assertStringIncludes(maps.map(read).join(""), "client/keyspace.ts");
}

/** Runs a shell command with the address of the node as its last argument. */
async function checkProgram(
  project: PackedProject,
  command: string,
): Promise<void> {
  const output = await project.run("bash", "-c", `${command} "$DKV_ENDPOINTS"`);
  assertEquals(output, "done\n");
}

async function checkJsdom(project: PackedProject): Promise<void> {
  // Jest can't load an ECMAScript module, and the program needs the `TextEncoder` that jsdom lacks.
  const banner = '--banner:js=const { TextEncoder } = require("node:util");';
  const npx = (...args: string[]) =>
    project.run("npx", "--no-install", ...args);
  await npx(
    "esbuild",
    "features.js",
    "entries.js",
    "--format=cjs",
    banner,
    "--outdir=.",
    "--out-extension:.js=.cjs",
  );
  await npx(
    "jest",
    // Otherwise, the open client of a failed test would keep Jest running.
    "--forceExit",
    "--testMatch=**/*.test.cjs",
    `--cacheDirectory=${project.path}/jest-cache`,
  );
}

interface Worker extends AsyncDisposable {
  /** Sends a request to a page of the Worker, and returns the text of the response. */
  post(page: string): Promise<string>;
}

/** Serves a module of the project. `workerd` is the name of the package with the runtime. */
async function startWorker(
  project: PackedProject,
  { workerd, main }: { workerd: string; main: string },
): Promise<Worker> {
  const [address = ""] = freeAddresses(1);
  // As Wrangler does.
  await project.run("npx", ...[
    "--no-install",
    "esbuild",
    main,
    "--bundle",
    "--format=esm",
  ], ...[
    "--conditions=workerd",
    "--external:./addresses",
    "--outfile=main.js",
  ]);
  project.write(
    "worker.capnp",
    `using Workerd = import "/workerd/workerd.capnp";
    const config :Workerd.Config = (
      services = [
        (name = "main", worker = (compatibilityDate = "2026-01-01", modules = [
          (name = "main.js", esModule = embed "main.js"),
          (name = "addresses", text = "${project.env.DKV_ENDPOINTS}")])),
        (name = "internet", network = (allow = ["local"]))],
      sockets = [(name = "http", address = "${address}", http = (), service = "main")]);`,
  );
  // The package's own command is a wrapper, which would leave workerd running when it is killed.
  const binary = `"$(node -p 'require("${workerd}").default')"`;
  const child = new Deno.Command("bash", {
    args: ["-c", `exec ${binary} serve worker.capnp`],
    cwd: project.path,
  }).spawn();
  const [hostname = "", port] = address.split(":");
  await eventually("workerd listens", async () => {
    (await Deno.connect({ hostname, port: Number(port) })).close();
    return true;
  });
  return {
    async post(page) {
      const request = { method: "POST", body: "1" };
      const response = await fetch(`http://${address}/${page}`, request);
      assertEquals(response.status, 200, page);
      return await response.text();
    },
    [Symbol.asyncDispose]: () => child[Symbol.asyncDispose](),
  };
}

/** The requests of a Worker share a client: they lose no update, and can use every feature. */
async function checkWorker(
  project: PackedProject,
  workerd: string,
): Promise<void> {
  await using kv = await connect(project.env.DKV_ENDPOINTS, {
    timeoutMs: 30_000,
  });
  await kv.deleteRange({ prefix: "worker/" });
  await using worker = await startWorker(project, {
    workerd,
    main: "worker.js",
  });
  for (const page of ["increment", "increment", "update", "lock"]) {
    await Promise.all(
      Array.from({ length: CONCURRENT_REQUESTS }, () => worker.post(page)),
    );
  }
  const counts = await kv.getMany([
    "worker/count",
    "worker/json",
    "worker/locked",
  ]);
  assertEquals(
    counts.map((entry) => Number(entry?.text())),
    [2 * CONCURRENT_REQUESTS, CONCURRENT_REQUESTS, CONCURRENT_REQUESTS],
  );
  await worker.post("features");
}

async function checkRecipe(
  project: PackedProject,
  workerd: string,
): Promise<void> {
  const recipe = blocksOf(documentation(), "js").find((code) =>
    code.includes("lazy: true")
  )!;
  const url = `http://${project.env.DKV_ENDPOINTS}`;
  project.write("recipe.js", recipe.replace("https://dkv.example.com", url));
  await using worker = await startWorker(project, {
    workerd,
    main: "recipe.js",
  });
  const visits = Number(await worker.post(""));
  assertEquals(await worker.post(""), `${visits + 1}`);
}

programTest(
  ["bash", "node-oldest"],
  "runtimes: every feature of the client works on the oldest version of each",
  async (t) => {
    await using dir = await tempDir();
    const project = await PackedProject.create(t, dir);
    if (project === null) return;
    await install(project);
    await using cluster = await TestCluster.start({ nodes: 1 });
    project.env = { DKV_ENDPOINTS: cluster.address("node1") };
    await t.step("the documented versions", () => checkVersions(project));
    await t.step("the web build", () => checkWebBuild(project));
    const programs = {
      "Node": `${COMMANDS.Node} on_process.js`,
      "Bun": `${COMMANDS.Bun} on_process.js`,
      "Deno":
        `${COMMANDS.Deno} run --no-config --node-modules-dir=manual --allow-net on_process.js`,
      "edge-runtime": `${COMMANDS.Node} on_edge_runtime.js`,
    };
    for (const [name, command] of Object.entries(programs)) {
      await t.step(name, () => checkProgram(project, command));
    }
    await t.step("Jest with jsdom", () => checkJsdom(project));
    for (const workerd of ["workerd", "workerd-newest"]) {
      await t.step(workerd, () => checkWorker(project, workerd));
      await t.step(
        `the recipe on ${workerd}`,
        () => checkRecipe(project, workerd),
      );
    }
  },
);
