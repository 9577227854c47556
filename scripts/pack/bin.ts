#!/usr/bin/env node
/**
 * The command `dkv` of the npm package `dkv`. Node runs this file, which runs dkv with the Deno that npm
 * has installed for it:
 *
 * ```text
 *   npx dkv put a b ──▶ bin/dkv.js on Node ──▶ lib/main.js on Deno
 *                             └── signals ─────────▲
 * ```
 *
 * @module
 */

import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { constants } from "node:os";
import { delimiter, dirname } from "node:path";
import process from "node:process";
import { fileURLToPath } from "node:url";
import {
  NODE_V8_FLAGS,
  NODE_VARIABLES,
  PARENT_POLL_MS,
  PARENT_VARIABLE,
} from "../../cli/node_flags.ts";

const ROOT = fileURLToPath(new URL("..", import.meta.url));

/** The permission sets of the commands that start `deno` themselves, as in the tasks of a checkout. */
const LAUNCHERS: ReadonlyMap<string, string> = new Map([
  ["cluster", "cluster"],
  ["demo", "demo-launcher"],
  ["node", "launch"],
]);

/** The parent of a process if that process is a shell; null if it isn't, or without Linux's `/proc`. */
function parentOfShell(pid: number): string | null {
  try {
    const status = readFileSync(`/proc/${pid}/status`, "utf8");
    return status.match(/^Name:\s*\w*sh\n.*?\nPPid:\s*(\d+)/s)?.[1] ?? null;
  } catch {
    return null;
  }
}

/**
 * Calls `stop` when the npx that has started this process has exited. npm 10 runs commands in a shell. That
 * shell may end without forwarding a signal, or outlive npx.
 */
function stopWithNpx(stop: () => void): void {
  const { npm_lifecycle_event: event, npm_lifecycle_script: script = "" } =
    process.env;
  if (event !== "npx" || !/^["']?dkv["']?$/.test(script)) return;
  const { ppid } = process;
  const npx = parentOfShell(ppid);
  const timer = setInterval(() => {
    if (process.ppid === ppid && parentOfShell(ppid) === npx) return;
    clearInterval(timer);
    stop();
  }, PARENT_POLL_MS).unref();
}

/** The path of Deno. The function works even if npm was not allowed to run install scripts. */
function findDeno(): string {
  const require = createRequire(import.meta.url);
  const { runInstall }: { runInstall(): string } = require(
    "deno/install_api.cjs",
  );
  return runInstall();
}

function main(): void {
  const args = process.argv.slice(2);
  const launcher = LAUNCHERS.get(args[0] ?? "");
  const deno = findDeno();
  const { PATH = "" } = process.env;
  const path = launcher ? `${dirname(deno)}${delimiter}${PATH}` : PATH;
  const child = spawn(deno, [
    ...["run", "--quiet", "--no-prompt", "--cached-only"],
    `--config=${ROOT}deno.json`,
    `--permission-set=${launcher ?? "dkv"}`,
    `--v8-flags=${NODE_V8_FLAGS}`,
    `${ROOT}lib/main.js`,
    ...args,
  ], {
    stdio: "inherit",
    env: {
      ...process.env,
      ...NODE_VARIABLES,
      PATH: path,
      [PARENT_VARIABLE]: `${process.pid}`,
    },
  });
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) {
    process.on(signal, () => child.kill(signal));
  }
  stopWithNpx(() => child.kill("SIGTERM"));
  child.on("exit", (code, signal) => {
    process.exitCode = code ?? 128 + constants.signals[signal ?? "SIGKILL"];
  });
}

main();
