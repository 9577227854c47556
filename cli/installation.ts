/**
 * How dkv is installed, which decides where its programs are and what users type: as a checkout of
 * the repository, as the npm package `dkv` that `deno task pack` builds, or as the binary of
 * `deno task compile`.
 *
 * ```text
 *   checkout   cli/main.ts   deno.json, deno.lock   config/
 *   package    lib/main.js   deno.json              config/   beside it: other packages
 * ```
 *
 * @module
 */

import { dirname } from "node:path";
import { existsSync } from "node:fs";
import { assert, DkvError } from "../base/errors.ts";
import { decodeLeniently } from "../base/encoding/utf8.ts";
import { readVariable } from "./terminal.ts";

/** Deno refuses TypeScript in packages, so `deno task pack` bundles it to JavaScript. */
const IS_PACKAGE = import.meta.url.endsWith(".js");
const IS_CHECKOUT = !IS_PACKAGE && !Deno.build.standalone;

/** The configuration file of three local nodes. */
const CONFIG = "config/nodes.json";

/** How `deno` runs dkv. */
export interface Program {
  /** The module that runs a node and all other commands. */
  readonly main: string;
  /** The module that runs a node with the least time and memory. */
  readonly nodeMain: string;
  readonly flags: readonly string[];
  /** The modules whose packages must be downloaded before a node starts. */
  readonly modules: readonly string[];
}

/** How to run this installation. */
export function installedProgram(): Program {
  const root = pathOf("").slice(0, -1);
  const flags = [`--config=${root}/deno.json`];
  if (IS_PACKAGE) {
    const nodeMain = `${root}/lib/node_main.js`;
    return { main: `${root}/lib/main.js`, nodeMain, flags, modules: [] };
  }
  const main = `${root}/cli/main.ts`;
  const nodeMain = `${root}/cli/node_main.ts`;
  flags.push(`--lock=${root}/deno.lock`, "--frozen");
  // `cli/main.ts` imports the node dynamically. `deno cache` ignores failures in such imports, so
  // `node.ts` is listed as well.
  return { main, nodeMain, flags, modules: [main, `${root}/node.ts`] };
}

/** True if this process can start dkv again with other permissions. */
export function mayRunDeno(): boolean {
  const { state } = Deno.permissions.querySync({
    name: "run",
    command: Deno.execPath(),
  });
  return state === "granted" && !Deno.build.standalone;
}

/** Downloads the packages that nodes need, before several of them start at the same time. */
export async function fetchPackages(): Promise<void> {
  const { flags, modules } = installedProgram();
  if (modules.length === 0) return;
  const { success, stderr } = await new Deno.Command(Deno.execPath(), {
    args: ["cache", "--quiet", ...flags, ...modules],
    stdin: "null",
    stdout: "null",
    stderr: "piped",
  }).output();
  if (success) return;
  const reason = reasonOf(decodeLeniently(stderr));
  const advice = reason.includes("error sending request")
    ? ". Behind a company proxy, set DENO_TLS_CA_STORE=system"
    : "";
  throw new DkvError(
    "UNREACHABLE",
    `Cannot fetch packages: ${reason}${advice}`,
  );
}

/**
 * Deno's error in one line. The first cause, which Deno prints below it as `0: …`, contains all
 * other causes.
 */
function reasonOf(output: string): string {
  const [, error = output] = output.match(/^error: (.*)$/m) ?? [];
  const [, cause] = output.match(/^ +0: (error .*)$/m) ?? [];
  return (cause === undefined ? error : `${error}: ${cause}`).trim();
}

/**
 * The source folders that a node must be allowed to read. Deno loads the main program without any
 * permission, but loads the modules of workers with the node's permissions.
 */
const SOURCES: readonly string[] = IS_PACKAGE
  ? ["lib"]
  : ["base", "cluster", "deno.json", "proto", "replicate", "service", "store"];

let packages: string | undefined;

/** What a node must read: its source, and the npm packages, because workers load some. */
export function readableFolders(): string[] {
  packages ??= IS_PACKAGE ? installedPackages() : packageCache();
  return [...SOURCES.map(pathOf), packages];
}

/**
 * The folder with the installed packages: the outermost `node_modules` in this package's path. An
 * inner folder isn't enough, because package managers link packages from elsewhere below it.
 */
function installedPackages(): string {
  const root = pathOf("");
  const [parent = root, ...rest] = root.split("/node_modules/");
  return rest.length === 0 ? root : `${parent}/node_modules`;
}

/** Deno's cache of npm packages. */
function packageCache(): string {
  const { stdout } = new Deno.Command(Deno.execPath(), {
    args: ["info", "--json"],
    stderr: "null",
  }).outputSync();
  const { npmCache } = JSON.parse(decodeLeniently(stdout));
  assert(typeof npmCache === "string", "`deno info` names no package cache");
  return npmCache;
}

/**
 * The configuration file that programs use by default: `config/nodes.json` in the current
 * directory. The package and the binary have their own copy for projects without that file.
 */
export function defaultConfig(): string {
  return IS_CHECKOUT || existsSync(CONFIG) ? CONFIG : pathOf(CONFIG);
}

/** The definition of dkv's API. The package and the binary have their own copy. */
export function protoFile(): string {
  return pathOf("proto/kvstore.proto");
}

/** A directory for temporary files. The folder of the package may be read-only. */
export function tempDirectory(): string {
  if (IS_CHECKOUT) return pathOf(".tmp");
  return Deno.realPathSync(systemTempDirectory());
}

/** Where Deno makes temporary files by default. */
export function systemTempDirectory(): string {
  return readVariable("TMPDIR") || "/tmp";
}

/** True for the commands that start nodes. In a checkout, each is also a task. */
export function isLauncher(command: string): boolean {
  return ["cluster", "demo", "node"].includes(command);
}

/** What a user types to run a command of dkv: `deno task dkv -- get greeting`. */
export function typed(command: string, args = ""): string {
  if (Deno.build.standalone) return `dkv ${command} ${args}`.trimEnd();
  // Without `--no-install`, npx would offer to download whatever package has the name dkv.
  if (IS_PACKAGE) return `npx --no-install dkv ${command} ${args}`.trimEnd();
  if (isLauncher(command)) {
    return `deno task ${command}${args === "" ? "" : ` -- ${args}`}`;
  }
  return `deno task dkv -- ${command} ${args}`.trimEnd();
}

function pathOf(name: string): string {
  return decodeURIComponent(new URL(`../${name}`, import.meta.url).pathname);
}

/** Where a node looks for its certificate: `data/certs/node1` for the data in `data/node1`. */
export function certificateFolderOf(dataDir: string, id: string): string {
  return `${dirname(dataDir)}/certs/${id}`;
}

/** The folder with the certificate of a node. Null if the node has none, and so no TLS. */
export function certificatesBeside(dataDir: string, id: string): string | null {
  const folder = certificateFolderOf(dataDir, id);
  try {
    return Deno.statSync(folder).isDirectory ? folder : null;
  } catch (error) {
    // The launcher always permits the folder. So a missing permission means that the user has
    // chosen the flags of this process, and has left the folder out.
    const isMissing = error instanceof Deno.errors.NotFound ||
      error instanceof Deno.errors.NotCapable;
    if (isMissing) return null;
    throw error;
  }
}
