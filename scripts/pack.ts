/**
 * `deno task pack`: builds the npm packages `@dkv/client` and `dkv`, as files that npm can install.
 * `deno task release` adds the binary for this machine, runs the demo of the package and of the
 * binary, and adds SHA256SUMS.
 *
 * ```text
 *   dist/dkv-client-VERSION.tgz   dist/dkv-VERSION.tgz
 *     each entry point as .js,    bin/         the command
 *     .cjs, .d.ts and .d.cts      lib/         the programs, and the module for Deno
 *     web/  the same over fetch   index.js     the module for Node and Bun
 *                                 config/, docs/, proto/, deno.json
 * ```
 *
 * @module
 */

import { parseArgs } from "@std/cli/parse-args";
import { createHash } from "node:crypto";
import { rmSync } from "node:fs";
import { resolve } from "node:path";
import { RELEASE } from "../base/version.ts";
import { quoteForShell } from "../cli/launch/exec.ts";
import { CLIENT_ENTRIES, webName } from "./client_entries.ts";
import { BROWSER_PACKAGES } from "./generate/console_files.ts";

const USAGE = `Usage: deno task pack [-- --out DIR]

Builds the npm packages @dkv/client and dkv.

  --out DIR  directory for the packages; default dist
  --release  also build the binary, run both demos, and write SHA256SUMS`;

const ROOT = decodeURIComponent(new URL("..", import.meta.url).pathname);
const OUT = "dist";
const BINARY = `dkv-${RELEASE}-${Deno.build.target}`;
const CHECKSUMS = "SHA256SUMS";
/** The demo's last line. An exit code alone would also accept a program that does nothing. */
const DEMO_PASSED_REGEXP = /✓ \d+ steps, all results verified/;
/** Ends a step that hangs. */
const STEP_MS_MAX = 600_000;
/** The first version with `Symbol.asyncDispose`. */
const NODE_VERSION_MIN = "20.5.0";
/** The version that runs `dkv`. Change it together with README.md, `.ci/run` and the workflows. */
const DENO_VERSION = "2.9.3";
/** What the server imports; `imports.json` pins the versions. */
const SERVER_PACKAGES: readonly string[] = [
  ...BROWSER_PACKAGES,
  "@flatten-js/interval-tree",
  "@grpc/grpc-js",
  "@grpc/proto-loader",
  "@peculiar/x509",
  "bcryptjs",
  "croner",
  "damerau-levenshtein",
  "diff",
  "ipaddr.js",
  "lru-cache",
  "moment-timezone",
  "protobufjs",
  "reflect-metadata",
  "sorted-btree",
  "uplot",
  "zod",
];
/** The API for tracing, and the libraries that adapters import. */
const PEERS = {
  "@better-auth/core": "^1.7.30",
  "@langchain/langgraph-checkpoint": "^1.2.3",
  "@opentelemetry/api": "^1.4.0",
  "express-session": "^1.18.0",
  "rate-limiter-flexible": "^11.0.0",
};
/** The permission sets of `deno.json` that the programs of `dkv` use. */
const PERMISSION_SETS: readonly string[] = [
  "cluster",
  "demo",
  "dkv",
  "launch",
];

/** Ends the task with its message alone, without a stack trace. */
class StepFailed extends Error {}

/** The parts of `deno.json` that the packages share. */
interface Project {
  readonly license: string;
  readonly permissions: Readonly<Record<string, object>>;
}

async function main(): Promise<number> {
  let unknown = "";
  const { out, help, release: isRelease } = parseArgs(
    Deno.args.filter((arg) => arg !== "--"),
    {
      boolean: ["help", "release"],
      string: ["out"],
      default: { out: OUT },
      unknown: (arg) => {
        unknown = arg;
        return false;
      },
    },
  );
  if (help || unknown !== "" || out === "") {
    console.log(USAGE);
    return help ? 0 : 2;
  }
  try {
    Deno.mkdirSync(out, { recursive: true });
    const names = await (isRelease ? release(out) : build(out));
    for (const name of names) console.log(`${out}/${name}`);
    return 0;
  } catch (error) {
    if (!(error instanceof StepFailed)) throw error;
    console.error(error.message);
    return 1;
  }
}

/**
 * Builds and runs everything that a release ships, and returns the names of the files. The files
 * reach `out` only after both demos have passed, and the checksums come last.
 */
async function release(out: string): Promise<string[]> {
  for (const name of [CHECKSUMS, BINARY]) {
    rmSync(`${out}/${name}`, { force: true });
  }
  const temp = resolve(Deno.makeTempDirSync({ dir: out, prefix: "release-" }));
  try {
    const packages = await build(temp);
    const cwd = `${temp}/project`;
    await install(packages.map((name) => `${temp}/${name}`), cwd);
    await runDemo("the npm package", { cwd, program: "node_modules/.bin/dkv" });
    await compile(`${temp}/${BINARY}`);
    await runDemo("the binary", { cwd: temp, program: `./${BINARY}` });
    const names = [...packages, BINARY];
    writeChecksums(temp, names);
    names.push(CHECKSUMS);
    for (const name of names) {
      Deno.renameSync(`${temp}/${name}`, `${out}/${name}`);
    }
    return names;
  } finally {
    Deno.removeSync(temp, { recursive: true });
  }
}

/** Installs packed files into a new project, as a user does. */
async function install(files: readonly string[], project: string) {
  Deno.mkdirSync(project);
  writeJson(`${project}/package.json`, { private: true });
  const options = ["--loglevel=error", "--ignore-scripts", "--no-audit"];
  await run("npm", ["install", "--prefix", project, ...options, ...files]);
}

/** Fails unless a program runs the whole demo, on three nodes of its own. */
async function runDemo(
  what: string,
  { cwd, program }: { cwd: string; program: string },
): Promise<void> {
  // This process may only start `deno` and `npm`, so a task starts the program.
  const output = await run(Deno.execPath(), [
    ...["task", "--quiet", "--cwd", cwd, "--eval"],
    `NO_COLOR=1 ${quoteForShell(program)} demo --private`,
  ]);
  if (!DEMO_PASSED_REGEXP.test(output)) {
    throw new StepFailed(
      `The demo of ${what} hasn't verified its results. It printed: ${
        output || "nothing"
      }`,
    );
  }
  console.log(`The demo of ${what} has passed`);
}

/** Builds both packages and returns the names of their files. */
async function build(out: string): Promise<string[]> {
  const temp = Deno.makeTempDirSync({ dir: out, prefix: "pack-" });
  const [client, dkv] = [`${temp}/client`, `${temp}/dkv`] as const;
  try {
    Deno.mkdirSync(client);
    Deno.mkdirSync(`${dkv}/lib`, { recursive: true });
    await bundle(client, dkv);
    const project = readJson<Project>("deno.json");
    writeJson(`${client}/package.json`, clientManifest(project));
    writeJson(`${dkv}/package.json`, dkvManifest(project));
    writeJson(`${dkv}/deno.json`, denoConfig(project));
    copy("scripts/pack/client_readme.md", `${client}/README.md`);
    copy("scripts/pack/dkv_readme.md", `${dkv}/README.md`);
    copy("cli/launch/exec.sh", `${dkv}/bin/exec.sh`);
    copyFolder("config", `${dkv}/config`);
    Deno.mkdirSync(`${dkv}/proto`);
    copy("proto/kvstore.proto", `${dkv}/proto/kvstore.proto`);
    // Messages send operators to these pages.
    copyFolder("docs", `${dkv}/docs`);
    const names: string[] = [];
    for (const dir of [client, dkv]) {
      copy("LICENSE", `${dir}/LICENSE`);
      names.push(await pack(dir, out));
    }
    return names;
  } finally {
    Deno.removeSync(temp, { recursive: true });
  }
}

/** Builds the general binary. `deno task ok` checks its types. */
async function compile(path: string): Promise<void> {
  const task = ["task", "--quiet", "compile"];
  await run(Deno.execPath(), [...task, "--no-check", `--output=${path}`]);
}

/** Writes the file that `sha256sum --check` reads. */
function writeChecksums(out: string, names: readonly string[]): void {
  const lines = names.map((name) => {
    const hash = createHash("sha256").update(
      Deno.readFileSync(`${out}/${name}`),
    );
    return `${hash.digest("hex")}  ${name}\n`;
  });
  Deno.writeTextFileSync(`${out}/${CHECKSUMS}`, lines.join(""));
}

/** Writes the code and the types of both packages. */
async function bundle(client: string, dkv: string): Promise<void> {
  const writable = [client, dkv].map((dir) => dir.replaceAll(",", ",,"));
  await run(Deno.execPath(), [
    ...["run", "--quiet", "--frozen", "--no-prompt"],
    `--config=${ROOT}scripts/pack/deno.json`,
    "--allow-read",
    "--allow-env",
    // esbuild is an executable whose path depends on its package.
    "--allow-run",
    // Rollup chooses a native library for the system.
    "--allow-ffi",
    "--allow-sys",
    `--allow-write=${writable.join(",")}`,
    `${ROOT}scripts/pack/bundle.ts`,
    client,
    dkv,
  ]);
}

function clientManifest({ license }: Project): object {
  return {
    name: "@dkv/client",
    version: RELEASE,
    description: "The client of dkv, a distributed key-value store",
    keywords: ["dkv", "key-value", "database", "raft", "grpc"],
    license,
    type: "module",
    engines: { node: `>=${NODE_VERSION_MIN}` },
    main: "client.cjs",
    types: "client.d.ts",
    exports: {
      ...Object.fromEntries(
        Object.keys(CLIENT_ENTRIES).flatMap((name) => [
          [name === "client" ? "." : `./${name}`, {
            ...webConditions(name),
            ...conditionsOf(name),
          }],
          [`./${webName(name)}`, conditionsOf(webName(name))],
        ]),
      ),
      // Only for the package dkv.
      "./errors": conditionsOf("errors"),
      "./package.json": "./package.json",
    },
    sideEffects: false,
    peerDependencies: PEERS,
    peerDependenciesMeta: Object.fromEntries(
      Object.keys(PEERS).map((name) => [name, { optional: true }]),
    ),
  };
}

/** The files of an entry point for the runtimes that have only `fetch`. */
function webConditions(name: string): object {
  const web = { types: `./${name}.d.ts`, default: `./${webName(name)}.js` };
  return {
    workerd: web,
    "edge-light": web,
    // Jest with jsdom also has this condition, but neither `fetch` nor ECMAScript modules, so its
    // `require` gets the build for Node. Bundlers have the condition `module`, also for `require`.
    browser: {
      module: web,
      require: { types: `./${name}.d.cts`, default: `./${name}.cjs` },
      default: web.default,
    },
  };
}

/** The files of an entry point for `import` and for `require`. */
function conditionsOf(name: string): object {
  return {
    // Where `require` can load it, a program then has one copy of each class, whichever way it
    // imports it.
    "module-sync": `./${name}.js`,
    require: { types: `./${name}.d.cts`, default: `./${name}.cjs` },
    default: { types: `./${name}.d.ts`, default: `./${name}.js` },
  };
}

function dkvManifest({ license }: Project): object {
  const { imports } = readJson<{ imports: Record<string, string> }>(
    "imports.json",
  );
  const versions = SERVER_PACKAGES.map((name) => {
    const [, pinned] = imports[name]?.match(/^npm:.+@([\d.]+)$/) ?? [];
    if (pinned === undefined) {
      throw new StepFailed(`imports.json doesn't pin a version of ${name}`);
    }
    return [name, pinned];
  });
  return {
    name: "dkv",
    version: RELEASE,
    description: "A distributed key-value store: its nodes and command line",
    keywords: ["dkv", "key-value", "database", "raft", "etcd", "deno-kv"],
    license,
    type: "module",
    engines: { node: `>=${NODE_VERSION_MIN}` },
    bin: { dkv: "bin/dkv.js" },
    main: "index.cjs",
    types: "index.d.ts",
    exports: {
      ".": {
        deno: { types: "./index.d.ts", default: "./lib/mod.js" },
        ...conditionsOf("index"),
      },
      "./package.json": "./package.json",
    },
    files: ["bin", "lib", "config", "docs", "proto", "deno.json", "index.*"],
    dependencies: {
      deno: DENO_VERSION,
      ...Object.fromEntries(versions),
    },
    // `dkv` needs the client, which users install from its file. Package managers look up
    // dependencies and required peers in the registry, where anyone could register that name.
    peerDependencies: { "@dkv/client": RELEASE },
    peerDependenciesMeta: { "@dkv/client": { optional: true } },
  };
}

/** With it, the programs of the package get the same permissions as in the checkout. */
function denoConfig({ permissions }: Project): object {
  const sets = PERMISSION_SETS.map((name) => [name, permissions[name]]);
  return {
    nodeModulesDir: "manual",
    lock: false,
    permissions: Object.fromEntries(sets),
  };
}

/** Packs a directory as npm does when it publishes it, and returns the name of the file. */
async function pack(dir: string, out: string): Promise<string> {
  const options = ["--json", "--loglevel=error", "--ignore-scripts"];
  const output = await run("npm", [
    ...["pack", dir, "--pack-destination", out],
    ...options,
  ]);
  const [{ filename }] = JSON.parse(output) as [{ filename: string }];
  return filename;
}

/** Runs a command and returns its output. */
async function run(command: string, args: readonly string[]): Promise<string> {
  const called = `${command} ${args.join(" ")}`;
  let output;
  try {
    output = await new Deno.Command(command, {
      args: [...args],
      stdin: "null",
      stdout: "piped",
      stderr: "piped",
      signal: AbortSignal.timeout(STEP_MS_MAX),
    }).output();
  } catch (error) {
    if (!(error instanceof Deno.errors.NotFound)) throw error;
    throw new StepFailed(`Cannot run ${called}: ${command} isn't installed`);
  }
  const decoder = new TextDecoder();
  const stdout = decoder.decode(output.stdout);
  if (output.success) return stdout;
  const printed = `${stdout}\n${decoder.decode(output.stderr)}`.trim();
  throw new StepFailed(`${called} failed with ${output.code}:\n${printed}`);
}

function copy(from: string, to: string): void {
  Deno.copyFileSync(`${ROOT}${from}`, to);
}

function copyFolder(from: string, to: string): void {
  Deno.mkdirSync(to);
  for (const { name, isDirectory } of Deno.readDirSync(ROOT + from)) {
    if (isDirectory) copyFolder(`${from}/${name}`, `${to}/${name}`);
    else copy(`${from}/${name}`, `${to}/${name}`);
  }
}

function readJson<T>(path: string): T {
  return JSON.parse(Deno.readTextFileSync(`${ROOT}${path}`)) as T;
}

function writeJson(path: string, value: object): void {
  Deno.writeTextFileSync(path, `${JSON.stringify(value, null, 2)}\n`);
}

Deno.exitCode = await main();
