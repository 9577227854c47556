/** The npm packages, installed into an empty project and used there. */

import {
  assert,
  assertEquals,
  assertMatch,
  assertRejects,
  assertStringIncludes,
} from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { LISTENING } from "../../base/monitoring/log.ts";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { PARENT_POLL_MS } from "../../cli/launch/node_flags.ts";
import { CLIENT_ENTRIES } from "../../scripts/client_entries.ts";
import { freeAddresses } from "../harness/ports.ts";
import { CLUSTER_NEEDS, needs, ROOT, tempDir } from "../harness/needs.ts";
import { type Outcome, outcomeOf, outputOf } from "../harness/outcome.ts";
import { PackedProject } from "../harness/packed.ts";
import { blocksOf } from "../harness/markdown.ts";

const TYPESCRIPT = "typescript@7.1.2";
const NODE_TYPES = "@types/node@26.6.13";
const JEST = "jest@30.5.2";
const PUBLINT = "publint@0.3.25";
const ATTW = "@arethetypeswrong/cli@0.18.6";
const BUN = "bun@1.5.0";
/** Runs a program with the packages of the project and only the network permission. */
const DENO = ["deno", "run", "-q", "--no-prompt", "--allow-net"] as const;

/** The entry points that need no other library. */
const OWN_ENTRIES = Object.entries(CLIENT_ENTRIES)
  .filter(([name, path]) => name !== "client" && !path.includes("/adapters/"))
  .map(([name]) => name);

/** With `declaration`, TypeScript must be able to name the type of each export. */
const DATABASE = `
import { type Client, unchecked } from "@dkv/client";
import { LowLevel } from "@dkv/client/low-level";
import { Admin } from "@dkv/client/web/admin";
export declare const kv: Client;
export const schema = unchecked<{ email: string; age: number }>();
export const lowLevel = new LowLevel(kv);
export const admin = new Admin(kv);
`;
/** The same holds for a module that doesn't import the package itself. */
const MODELS = `
import { kv, schema } from "./database.EXTENSION";
export const users = kv.collection("users/", schema, { indexes: { email: { unique: true }, age: {} } });
export const byEmail = users.by("email");
export const byAge = users.by("age");
export const page = () => byAge.page();
export const mails = kv.queue("mails", schema);
export const jobs = kv.queue("jobs");
export const orders = kv.tenants.collection("orders/", schema, { indexes: { age: {} } });
export const lock = () => kv.lock("a");
export const cache = kv.cache("");
`;

/**
 * The first program of a newcomer who hasn't started a cluster. It prints the advice, and fails.
 */
const NO_CLUSTER = `
connect("127.0.0.1:1", { timeoutMs: 100 }).catch((error) => {
  console.log(error.advice);
  throw error;
});
`;

/** Succeeds if the TLS hello names the host, which proxies route by. Node omits it by default. */
const SERVER_NAME = `
import { once } from "node:events";
import { createServer } from "node:net";
import { connect } from "@dkv/client";
const server = createServer((socket) =>
  socket.once("data", (hello) => process.exit(hello.includes("localhost") ? 0 : 1))
).listen(0, "localhost");
await once(server, "listening");
await connect("localhost:" + server.address().port, { tls: true });
`;

/** Compiles and succeeds only if both packages have the same classes. */
const BOTH_PACKAGES = `
import { type Client, DkvError } from "@dkv/client";
import { connect, type Settings, startNode, Users } from "dkv";
export const use = async (): Promise<Client> => await connect();
export const users = (kv: Client) => new Users(kv);
const settings: Partial<Settings> = { tickMs: -1 };
const nodes = [{ id: "n", address: "127.0.0.1:1" }];
for (const start of [() => connect("@"), () => startNode({ id: "n", directory: "none", nodes, settings })]) {
  const error = await start().catch((error) => error);
  if (!(error instanceof DkvError)) throw error;
}
`;

const FIRST_PUT = `
import { connect } from "@dkv/client";
const kv = await connect(process.argv[2]);
await kv.put("first", "");
await kv.close();
`;

/** Prints why a connection with TLS to a node without TLS fails. */
const WRONG_TLS = `
import { connect } from "@dkv/client";
await connect(process.argv[2], { tls: {} }).catch((error) => console.log(error.message));
`;

function deno(...args: readonly string[]): Promise<Outcome> {
  return outcomeOf(args, { env: { NO_COLOR: "1" } });
}

/** The pinned version of a package that only builds the packages, such as `esbuild@0.28.2`. */
function toolVersion(name: string): string {
  const text = Deno.readTextFileSync(`${ROOT}scripts/pack/deno.json`);
  return JSON.parse(text).imports[name].replace(/^npm:/, "");
}

function withoutComments(text: string): string {
  return text.replace(/\/\*[\s\S]*?\*\//g, "").replace(/^\s*\/\/.*$/gm, "");
}

/** The paths, sizes and times of all files below a directory. */
function filesIn(dir: string): string[] {
  return Array.from(Deno.readDirSync(dir), ({ name, isDirectory }) => {
    const path = `${dir}/${name}`;
    if (isDirectory) return filesIn(path);
    const { size, mtime } = Deno.lstatSync(path);
    return [`${path} ${size} ${mtime?.getTime()}`];
  }).flat().sort();
}

/** Checks that the client needs neither Deno nor packages, and that its types are complete. */
function checkClient(project: PackedProject): void {
  const dir = `${project.path}/node_modules/@dkv/client`;
  const files = Array.from(Deno.readDirSync(dir), ({ name }) => name);
  const read = (name: string) => Deno.readTextFileSync(`${dir}/${name}`);
  assertEquals(JSON.parse(read("package.json")).dependencies, undefined);
  const program = files.filter((name) => /^(client|kv|chunk.*)\.js$/.test(name))
    .map((name) => withoutComments(read(name))).join("\n");
  const imported = Array.from(
    program.matchAll(/(?<![".])\b(?:from|import|require)\s*\(?\s*"([^"]+)"/g),
    ([, name = ""]) => name,
  );
  assertEquals(imported.filter((name) => !/^(node:|\.\/)/.test(name)), [
    "@opentelemetry/api",
  ]);
  assertEquals(program.match(/\bDeno\./g), null);
  const declarations = new Set(["client.d.ts"]);
  for (const name of declarations) {
    for (const [, shared] of read(name).matchAll(/'\.\/(.*)\.js';$/gm)) {
      declarations.add(`${shared}.d.ts`);
    }
  }
  const types = withoutComments([...declarations].map(read).join("\n"));
  assertEquals(
    types.match(/.*(\bany\b|\bimport\b(?!.*'\.\/)|\bEndpoints?\b).*/g),
    null,
  );
}

/** The package `dkv` has each page that its programs name. */
function checkPages({ path }: PackedProject): void {
  const dir = `${path}/node_modules/dkv`;
  const pages = Array.from(Deno.readDirSync(`${dir}/lib`)).flatMap(({ name }) =>
    Deno.readTextFileSync(`${dir}/lib/${name}`).match(/\bdocs\/[\w/]+\.md/g) ??
      []
  );
  assert(pages.includes("docs/operations.md"));
  for (const page of pages) Deno.statSync(`${dir}/${page}`);
}

/** Both packages have the reference of the API, and the declarations keep their docstrings. */
function checkReference({ path }: PackedProject): void {
  const sentence = "Empties the queue: removes its schedules";
  const client = `${path}/node_modules/@dkv/client`;
  for (const dir of [client, `${path}/node_modules/dkv`]) {
    const text = Deno.readTextFileSync(`${dir}/API.txt`);
    for (const part of [sentence, "class History", "class KeyValue"]) {
      assertStringIncludes(text, part);
    }
    assertEquals(text.match(/@internal|file:\/\//g), null);
  }
  const declarations = Array.from(Deno.readDirSync(client))
    .filter(({ name }) => name.endsWith(".d.ts"))
    .map(({ name }) => Deno.readTextFileSync(`${client}/${name}`));
  assert(declarations.some((text) => text.includes(sentence)));
}

/** A module that exports the main entry point, and other entry points as namespaces. */
function exportAll(entries: readonly string[]): string {
  const others = entries.map((name, at) =>
    `export * as entry${at} from "@dkv/client/${name}";`
  );
  return ['export * from "@dkv/client";', ...others].join("\n");
}

/** Compiles `client_program.ts` against the types of the package, as strictly as possible. */
async function compile(project: PackedProject): Promise<void> {
  const program = Deno.readTextFileSync(`${ROOT}tests/pack/client_program.ts`);
  const files: Record<string, string> = {
    "program.mts": program.replace("../../client/client.ts", "@dkv/client")
      .replace("../../client/low_level.ts", "@dkv/client/low-level"),
    "both.mts": BOTH_PACKAGES,
  };
  for (const kind of ["m", "c"]) {
    files[`entries.${kind}ts`] = exportAll(OWN_ENTRIES);
    files[`database.${kind}ts`] = DATABASE;
    files[`models.${kind}ts`] = MODELS.replace("EXTENSION", `${kind}js`);
  }
  for (const [name, text] of Object.entries(files)) project.write(name, text);
  const compilerOptions = {
    strict: true,
    noUncheckedIndexedAccess: true,
    exactOptionalPropertyTypes: true,
    skipLibCheck: false,
    declaration: true,
    noEmitOnError: true,
    module: "nodenext",
    target: "es2022",
    // Without the DOM types, which programs for Node don't have.
    lib: ["es2022"],
    types: ["node"],
  };
  const config = { compilerOptions, files: Object.keys(files) };
  project.write("tsconfig.json", JSON.stringify(config));
  await project.run("npx", "--no-install", "tsc", "-p", ".");
}

/** The example in the README of `@dkv/client`, on the nodes of the test. */
function readmeExample(endpoints: string): string {
  const text = Deno.readTextFileSync(`${ROOT}scripts/pack/client_readme.md`);
  const [example = ""] = blocksOf(text, "ts");
  const shown = "127.0.0.1:50051,127.0.0.1:50052,127.0.0.1:50053";
  assertStringIncludes(example, shown);
  return example.replace(shown, endpoints);
}

/** Bundles the program with esbuild, and returns the name of the file. */
async function bundled(
  project: PackedProject,
  format: "esm" | "cjs",
): Promise<string> {
  const file = `bundled.${format === "esm" ? "mjs" : "cjs"}`;
  const options = ["--bundle", "--platform=node", `--format=${format}`];
  const source = format === "esm"
    ? "program.mjs"
    // esbuild can't express the top-level await of the program as CommonJS.
    : "program_main.mjs";
  const program = Deno.readTextFileSync(`${project.path}/program.mjs`);
  project.write("program_main.mjs", program.replace(/^await main\(/m, "main("));
  const args = [source, ...options, `--outfile=${file}`];
  await project.run("npx", "--no-install", "esbuild", ...args);
  return file;
}

/** A bundle for browsers fails if a module imports from `node:`, as only Deno KV's client may. */
async function bundleForBrowsers(project: PackedProject): Promise<void> {
  project.write(
    "page.js",
    exportAll(OWN_ENTRIES.filter((name) => name !== "kv")) +
      'export { connect as fromDkv, Users } from "dkv";',
  );
  const args = ["page.js", "--bundle", "--platform=browser"];
  await project.run("npx", "--no-install", "esbuild", ...args);
}

/** The command names the version that it needs, on a Node that reports an older one. */
async function checkOldNode(project: PackedProject): Promise<void> {
  project.write(
    "old.cjs",
    'Object.defineProperty(process.versions, "node", { value: "22.1.0" });',
  );
  const { code, stderr } = await outcomeOf(
    ["--require=./old.cjs", "node_modules/dkv/bin/dkv.js", "version"],
    { command: "node", cwd: project.path },
  );
  assertEquals(
    [code, stderr],
    [1, "dkv: This is Node 22.1.0, but dkv needs Node 26 or later\n"],
  );
}

/** Node prints an uncaught error with the name of its class, and with its advice. */
async function checkUncaughtError(project: PackedProject): Promise<void> {
  const imports = {
    "uncaught.mjs": 'import { connect } from "@dkv/client";',
    "uncaught.cjs":
      'const { connect } = require("./node_modules/@dkv/client/client.cjs");',
  };
  for (const [name, line] of Object.entries(imports)) {
    project.write(name, line + NO_CLUSTER);
    const { stdout, stderr } = await outcomeOf([name], {
      command: "node",
      cwd: project.path,
    });
    assertMatch(stderr, /^DkvError: /m);
    assertMatch(stdout, /\w+ \w+/);
    assertStringIncludes(stderr, stdout.trim());
  }
}

/** The node of the package has scoped permissions, and stops when either wrapper is killed. */
async function checkNode({ path: cwd }: PackedProject): Promise<void> {
  const [address = ""] = freeAddresses(1);
  const node = ["node", "--id=n", `--nodes=n=${address}`, "--data=single"];
  for (
    const [command = "", ...words] of [
      ["npx", "--no-install", "dkv"],
      ["node", "node_modules/dkv/bin/dkv.js"],
    ]
  ) {
    const wrapper = new Subprocess(command, {
      args: [...words, ...node],
      cwd,
    });
    // Not the disposal of the process, which would wait forever for the output of an orphan.
    using _ = { [Symbol.dispose]: () => wrapper.kill("SIGKILL") };
    await wrapper.waitForLine(LISTENING);
    const add = ["member", "add", "m", "127.0.0.1:22", "--endpoints", address];
    const { stderr } = await outcomeOf([...words, ...add], { command, cwd });
    assertMatch(stderr, /no permission to connect/);
    wrapper.kill("SIGKILL");
    await wrapper.waitForLine("stopped");
    await wrapper.exited;
  }
  // Without a wrapper, the command becomes the node.
  await using direct = new Subprocess("bash", {
    args: ["-c", `exec node_modules/.bin/dkv ${node.join(" ")}`],
    env: { npm_lifecycle_event: "" },
    cwd,
  });
  await direct.waitForLine(LISTENING);
  const { stdout } = await outcomeOf(
    ["-c", `cat /proc/${direct.pid}/cmdline`],
    { command: "bash" },
  );
  assertStringIncludes(stdout, "--allow-net=127.");
  assertEquals((await direct.stop()).code, 0, direct.output);
}

/** Runs `tests/projects/pack/start_node.mjs` with a runtime. */
async function startOwnNode(
  project: PackedProject,
  [command = "", ...args]: readonly string[],
): Promise<void> {
  const [address = ""] = freeAddresses(1);
  const certs = `certs-${command}`;
  const dkv = ["--no-install", "dkv", "certs", "init", `--nodes=n=${address}`];
  await project.run("npx", ...dkv, `--certs=${certs}`);
  await project.run(command, ...args, "start_node.mjs", address, certs);
  Deno.removeSync(`${project.path}/own-data`, { recursive: true });
}

/** `startNode` in programs for Node, and in Jest. */
async function checkOwnNodes(project: PackedProject): Promise<void> {
  const read = (name: string) => Deno.readTextFileSync(`${ROOT}tests/${name}`);
  project.write("start_node.mjs", read("projects/pack/start_node.mjs"));
  await startOwnNode(project, ["node"]);
  project.write("program.test.js", read("projects/pack/jest_program.cjs"));
  const cache = `--cacheDirectory=${project.path}/jest-cache`;
  await project.run("npx", "--no-install", "jest", cache);
}

/** A logout sends SIGHUP to the whole process group. That ends npx, but not the node. */
async function checkLogout({ path: cwd }: PackedProject): Promise<void> {
  const [address = ""] = freeAddresses(1);
  const dkv = ["--no-install", "dkv"];
  const node = ["node", "--id=n", `--nodes=n=${address}`, "--data=logout"];
  const job = new Subprocess("setsid", { args: ["npx", ...dkv, ...node], cwd });
  const signalGroup = (signal: string) =>
    outcomeOf(["-c", `kill -${signal} -- -${job.pid}`], { command: "bash" });
  await using _ = {
    [Symbol.asyncDispose]: () =>
      signalGroup("TERM").then(async () => void await job.exited),
  };
  await job.waitForLine(LISTENING);
  await signalGroup("HUP");
  await delay(3 * PARENT_POLL_MS);
  const put = [...dkv, "put", "a", "b", "--endpoints", address];
  assertEquals((await outcomeOf(put, { command: "npx", cwd })).code, 0);
}

/** The commands for one key, `list` and `status` run on Node, which lacks much of what Deno has. */
async function checkKeyCommands({ path: cwd, env }: PackedProject) {
  const command = "npx";
  const expected: Readonly<Record<string, [number, RegExp]>> = {
    "incr n 2": [0, /^2\n$/],
    "expire n 1h": [0, /ms left/],
    "rename n m": [0, /revision/],
    "ttl m --json": [0, /^{.*}\n$/],
    "list m": [0, /^m\t2\n$/],
    "list m --json --keys-only": [0, /^{"key":"m".*}\n$/],
    "list m --filter n=1": [1, /^$/],
    "list none": [1, /^$/],
    "status": [0, /^NODE .*\n(node\d .*\n){3}/m],
    "database create events --shards 2": [0, /^$/],
    "status --timeout 2s": [0, /^events .*node1, node2, node3/m],
    "status --json": [0, /^({"endpoint".*}\n){3}$/],
    "status --endpoints 127.0.0.1:1": [3, /unreachable/],
    "del m": [0, /^1 key deleted/],
    "get m": [1, /^dkv: Key not found: m\n$/],
    "get m --wrong": [2, /^dkv: get has no option --wrong/],
    "get m --jsno": [2, /did you mean --json/],
    "get m --endpoints 127.0.0.1:1 --timeout 100ms": [3, /UNREACHABLE/],
  };
  for (const [line, [code, output]] of Object.entries(expected)) {
    const outcome = await outcomeOf(
      ["--no-install", "dkv", ...line.split(" ")],
      { command, cwd, env },
    );
    assertMatch(outcome.stdout + outcome.stderr, output);
    assertEquals(outcome.code, code, line);
  }
}

async function checkCommandLine(project: PackedProject): Promise<void> {
  const dkv = (...args: readonly string[]) =>
    project.run("npx", "--no-install", "dkv", ...args);
  assertEquals(await dkv("put", "a", "b"), "revision 2, version 1\n");
  assertEquals(await dkv("get", "a"), "b");
  await checkKeyCommands(project);
  await assertRejects(() => dkv("satus"), Error, "did you mean status");
  assertMatch(await dkv("help", "--all"), /^ +cluster +run three nodes/m);
  assertMatch(
    await dkv("help", "cluster"),
    /^Usage: dkv cluster /m,
  );
  assertMatch(
    await dkv("demo", "--private"),
    /✓ 6 steps, all results verified/,
  );
}

async function checkBun(project: PackedProject): Promise<void> {
  const bun = ["npx", "--no-install", "bun"] as const;
  await project.run(...bun, "program.mjs", project.endpoints);
  await startOwnNode(project, bun);
  project.write("wrong_tls.mjs", WRONG_TLS);
  assertStringIncludes(
    await project.run(...bun, "wrong_tls.mjs", project.endpoints),
    "the node doesn't use TLS",
  );
}

/** Installs both packages and the tools of the test, and checks the packages' manifests. */
async function installAndLint(project: PackedProject): Promise<void> {
  const packages = Array.from(
    Deno.readDirSync(project.path),
    ({ name }) => `./${name}`,
  ).filter((name) => name.endsWith(".tgz"));
  const tools = [TYPESCRIPT, toolVersion("esbuild")];
  const install = ["install", "--ignore-scripts", "--loglevel=error"];
  await project.run(
    "npm",
    ...install,
    ...packages,
    ...tools,
    NODE_TYPES,
    JEST,
    PUBLINT,
    ATTW,
  );
  for (const file of packages) {
    await project.run("npx", "--no-install", "publint", file, "--strict");
    await project.run("npx", "--no-install", "attw", file);
  }
}

needs(
  [...CLUSTER_NEEDS, "node", "npm"],
  "pack: both packages work without install scripts, on each runtime and bundled",
  async (t) => {
    await using dir = await tempDir();
    const project = await PackedProject.create(t, dir);
    if (project === null) return;
    const { nodes, endpoints } = project;
    await installAndLint(project);
    checkClient(project);
    checkPages(project);
    checkReference(project);
    await bundleForBrowsers(project);
    await checkUncaughtError(project);
    await checkOldNode(project);
    await compile(project);
    await project.run("npx", "--no-install", "dkv", "version");
    const installed = filesIn(`${project.path}/node_modules`);
    await using cluster = project.startCluster();
    await cluster.printed(" is the leader");
    await cluster.printed(
      `npx --no-install dkv put greeting hello --endpoints ${endpoints}\n`,
    );
    await checkCommandLine(project);
    await checkNode(project);
    await checkLogout(project);
    const [program, ...options] = DENO;
    await project.run(program, ...options, "program.mjs", endpoints);
    await project.run(program, ...options, "-RE", "both.mjs");
    for (const format of ["esm", "cjs"] as const) {
      const file = await bundled(project, format);
      await project.run("node", file, endpoints);
    }
    await project.run("node", "program.mjs", endpoints);
    project.write("example.mjs", readmeExample(endpoints));
    await project.run("node", "example.mjs");
    project.write("server_name.mjs", SERVER_NAME);
    await project.run("node", "server_name.mjs");
    project.write("first_put.mjs", FIRST_PUT);
    await project.run("node", "first_put.mjs", endpoints);
    // Without the argument, the addresses are in this variable, which Deno hides without
    // permission.
    const env = "--allow-env=DKV_*";
    await project.run(program, ...options, env, "first_put.mjs");
    await checkOwnNodes(project);
    // The package also works in a folder that is read-only.
    assertEquals(filesIn(`${project.path}/node_modules`), installed);
    assertEquals(
      Array.from(Deno.readDirSync(`${project.path}/data`), ({ name }) => name)
        .sort(),
      nodes.map(({ id }) => id),
    );
    const { success } = await outcomeOf(["install", "--no-save", BUN], {
      command: "npm",
      cwd: project.path,
    });
    await t.step({
      name: success ? "Bun" : "(ignored: Bun can't be installed)",
      ignore: !success,
      fn: () => checkBun(project),
    });
  },
);

needs(
  ["read", "run"],
  "pack: all exports of mod.ts are documented",
  async () => {
    const { success, stderr } = await deno(...[
      "doc",
      "--lint",
      "mod.ts",
      CLIENT_ENTRIES["low-level"],
    ], "scripts/referenced_types.ts");
    const errors = stderr.split("\n\n").filter((text) =>
      text.includes("error[")
    );
    assertEquals(errors, []);
    assert(success, stderr);
  },
);

needs(
  ["read", "write", "run"],
  "pack: the API reference has every entry point",
  async () => {
    await using dir = await tempDir();
    await outputOf(["task", "-q", "docs", dir.path]);
    const pages = filesIn(dir.path).join("\n");
    for (const name of Object.keys(CLIENT_ENTRIES)) {
      assertStringIncludes(
        pages,
        name === "client" ? "/~/connect.html" : `/${name}/~/`,
      );
    }
    assertStringIncludes(pages, "/KeyValue.prototype.put.html");
  },
);
