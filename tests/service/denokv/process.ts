/**
 * Starts the programs of this folder with a given client for Deno KV.
 *
 * @module
 */

import { has, ROOT } from "../../harness/needs.ts";
import { outputOf, spawn } from "../../harness/outcome.ts";

/** The token of databases without one. */
export const TOKEN = "development";

/** How long to wait for a program to print a text. */
const PRINT_MS_MAX = 30_000;

const decoder = new TextDecoder();

/** Deno's own client, or the package `@deno/kv` in Deno or in Node. */
export type Client = "builtin" | "npm" | "node";

/** dkv's own client in this checkout. */
const OURS = new URL("../../../client/denokv/kv.ts", import.meta.url).href;

export interface ProgramOptions {
  readonly args: readonly string[];
  readonly token?: string;
  /** Default: Deno with its own client. */
  readonly client?: Client | "dkv";
  /** With `dkv`: the URL of its entry point in an installed package, which Node then runs. */
  readonly packed?: string;
  /** The path of the `ca.crt` of a cluster with certificates. */
  readonly ca?: string;
}

export interface Program extends AsyncDisposable {
  /** Closes its input, at which some programs exit. */
  end(): Promise<void>;
  /** Everything that it printed, when it has exited. Rejects if it failed. */
  readonly output: Promise<string>;
  /** Resolves when it has printed a text. */
  printed(text: string): Promise<void>;
}

/** What `load.js` prints after it has incremented a key. */
export interface Increments {
  readonly acknowledged: number;
  readonly attempted: number;
  readonly errors: number;
  readonly longestMs: number;
  /**
   * Numbers written with a check. If a number occurs twice, two writes have passed the same check.
   */
  readonly written: readonly number[];
}

/** Starts a program. */
export function start(name: string, options: ProgramOptions): Program {
  const { args, token = TOKEN, client = "builtin", ca, packed } = options;
  const isNode = client === "node" || packed !== undefined;
  const theirs = isNode ? packageLocation : "@deno/kv";
  const child = spawn([...isNode ? [] : flags(client), pathOf(name), ...args], {
    command: isNode ? "node" : Deno.execPath(),
    env: {
      DENO_KV_ACCESS_TOKEN: token,
      KV_CLIENT: client,
      KV_PACKAGE: client === "dkv" ? packed ?? OURS : theirs,
      NO_COLOR: "1",
      ...(ca !== undefined &&
        { [client === "node" ? "NODE_EXTRA_CA_CERTS" : "DENO_CERT"]: ca }),
    },
    input: "",
  });
  let text = "";
  let tell = () => {};
  const read = async () => {
    const stderr = new Response(child.stderr).text();
    for await (const chunk of child.stdout) {
      text += decoder.decode(chunk);
      tell();
    }
    if ((await child.status).success) return text;
    throw new Error(`${name} failed: ${text}${await stderr}`);
  };
  const output = read();
  // It may fail before `output` is awaited.
  output.catch(() => {});
  const printed = (wanted: string) => {
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    tell = () => text.includes(wanted) && resolve();
    tell();
    const end = () => reject(new Error(`${name} ended without ${wanted}`));
    output.then(end, reject);
    const late = new Error(`${name} did not print ${wanted}: ${text}`);
    const timer = setTimeout(() => reject(late), PRINT_MS_MAX);
    return promise.finally(() => clearTimeout(timer));
  };
  return {
    end: () => child.stdin.close(),
    output,
    printed,
    [Symbol.asyncDispose]: () => child[Symbol.asyncDispose](),
  };
}

/** Runs a program and returns what it printed. */
export async function run(
  name: string,
  options: ProgramOptions,
): Promise<string> {
  const program = start(name, options);
  const output = await program.output;
  await program.end().catch(() => {});
  return output;
}

/** The last line of a program's output. */
export function lastLine(output: string): string {
  return output.trimEnd().split("\n").at(-1) ?? "";
}

/** The URL of the package on this machine. It has no dependencies, so Node can import it. */
let packageLocation = "";

/** Returns the URL of the package `@deno/kv`, and downloads it if necessary. */
export async function packageUrl(): Promise<string> {
  if (packageLocation !== "") return packageLocation;
  const script =
    'await import("@deno/kv"); console.log(import.meta.resolve("@deno/kv"))';
  const args = ["eval", "--quiet", ...packageFlags(), script];
  packageLocation = (await outputOf(args)).trim();
  return packageLocation;
}

/**
 * The clients that can be tested on this machine. All of them can read the values that the last one
 * writes.
 */
export async function clients(): Promise<readonly Client[]> {
  if (!has(["node"])) return ["builtin", "npm"];
  await packageUrl();
  return ["builtin", "npm", "node"];
}

function flags(client: Client | "dkv"): string[] {
  const run = ["run", "--quiet", "--no-prompt", "--allow-net=127.0.0.1"];
  const env = "--allow-env";
  if (client === "npm") return [...run, env, ...packageFlags()];
  // Deno needs permission for a dynamic import.
  const read = client === "dkv" ? [`--allow-read=${ROOT}`] : [];
  return [...run, env, ...read, "--no-config", "--no-lock", "--unstable-kv"];
}

function packageFlags(): string[] {
  return [
    `--config=${pathOf("deno.json")}`,
    `--lock=${pathOf("deno.lock")}`,
    "--frozen",
  ];
}

function pathOf(name: string): string {
  return `${ROOT}tests/service/denokv/${name}`;
}
