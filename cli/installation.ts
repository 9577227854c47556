/**
 * How dkv is installed, which decides where its programs are and what users type: as a checkout of the
 * repository, as the npm package `dkv` that `deno task pack` builds, or as the binary of
 * `deno task compile`.
 *
 * ```text
 *   checkout   cli/main.ts   deno.json, deno.lock   config/
 *   package    lib/main.js   deno.json              config/   beside it: other packages
 * ```
 *
 * @module
 */

import { assert } from "../base/errors.ts";
import { parentDirectory } from "../base/files.ts";

/** Deno refuses TypeScript in packages, so `deno task pack` bundles it to JavaScript. */
const IS_PACKAGE = import.meta.url.endsWith(".js");

/** The configuration file of three local nodes. */
const CONFIG = "config/nodes.json";

/** How `deno` runs dkv. */
export interface Program {
  /** The module that runs a node and all other commands. */
  readonly main: string;
  readonly flags: readonly string[];
  /** The modules whose packages must be downloaded before a node starts. */
  readonly modules: readonly string[];
}

/** @param root The absolute path of a checkout. Default: this installation. */
export function programOf(root = pathOf("").slice(0, -1)): Program {
  const flags = [`--config=${root}/deno.json`];
  if (IS_PACKAGE) return { main: `${root}/lib/main.js`, flags, modules: [] };
  const main = `${root}/cli/main.ts`;
  flags.push(`--lock=${root}/deno.lock`, "--frozen");
  // `cli/main.ts` imports the node dynamically. `deno cache` ignores failures in such imports, so
  // `node.ts` is listed as well.
  return { main, flags, modules: [main, `${root}/node.ts`] };
}

/** The modules of the workers: Deno loads them with the node's permissions, unlike the program itself. */
const SOURCE_FOLDERS: readonly string[] = IS_PACKAGE
  ? ["lib"]
  : ["base", "disk", "replicate", "store"];

let packages: string | undefined;

/**
 * What a node must be able to read: its source, and the npm packages, because workers load some and
 * `@grpc/reflection` reads its own `.proto` files.
 */
export function readableFolders(): string[] {
  packages ??= IS_PACKAGE ? installedPackages() : packageCache();
  return [...SOURCE_FOLDERS.map(pathOf), packages];
}

/** The outermost `node_modules`, because package managers link packages to folders below it. */
function installedPackages(): string {
  const root = pathOf("");
  const [parent = root, ...rest] = root.split("/node_modules/");
  return rest.length === 0 ? root : `${parent}/node_modules`;
}

/** Deno's cache of npm packages. */
function packageCache(): string {
  const { stdout } = new Deno.Command("deno", {
    args: ["info", "--json"],
    stderr: "null",
  }).outputSync();
  const { npmCache } = JSON.parse(new TextDecoder().decode(stdout));
  assert(typeof npmCache === "string", "`deno info` names no package cache");
  return npmCache;
}

/**
 * The configuration file that programs use by default: `config/nodes.json` in the current directory.
 * The package has one of its own for projects without that file.
 */
export function defaultConfig(): string {
  if (!IS_PACKAGE) return CONFIG;
  try {
    Deno.statSync(CONFIG);
    return CONFIG;
  } catch (error) {
    if (error instanceof Deno.errors.NotFound) return pathOf(CONFIG);
    throw error;
  }
}

/** Commands of the package that are programs of their own, and tasks in the checkout. */
export const PROGRAMS: Readonly<Record<string, string>> = IS_PACKAGE
  ? {
    cluster: "run three nodes on this machine",
    demo: "show what dkv does, on three nodes of its own",
  }
  : {};

/** What a user types to run a command of dkv: `deno task dkv -- get greeting`. */
export function typed(command: string, args = ""): string {
  if (Deno.build.standalone) return `dkv ${command} ${args}`.trimEnd();
  // Without this option, npx offers to download any package with this name.
  if (IS_PACKAGE) return `npx --no-install dkv ${command} ${args}`.trimEnd();
  const isTask = ["cluster", "demo", "node"].includes(command);
  if (isTask) return `deno task ${command}${args === "" ? "" : ` -- ${args}`}`;
  return `deno task dkv -- ${command} ${args}`.trimEnd();
}

function pathOf(name: string): string {
  return decodeURIComponent(new URL(`../${name}`, import.meta.url).pathname);
}

// ------------------------------------------------------------------ certificates
// Finds the certificate of a node: in `certs/ID` beside its data directory.
//
// ```text
//   data/node1/         the data of node1
//   data/certs/node1/   its certificate
// ```

/** Null if the node has none, and so no TLS. */
export function certificatesBeside(dataDir: string, id: string): string | null {
  const folder = `${parentDirectory(dataDir)}/certs/${id}`;
  try {
    return Deno.statSync(folder).isDirectory ? folder : null;
  } catch (error) {
    // The launcher only grants access to certificates that exist.
    const isMissing = error instanceof Deno.errors.NotFound ||
      error instanceof Deno.errors.NotCapable;
    if (isMissing) return null;
    throw error;
  }
}
