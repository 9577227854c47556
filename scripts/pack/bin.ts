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
import { constants } from "node:os";
import { delimiter, dirname } from "node:path";
import process from "node:process";
import { fileURLToPath } from "node:url";
import {
  NODE_VARIABLES,
  PARENT_POLL_MS,
  PARENT_VARIABLE,
} from "../../cli/launch/node_flags.ts";
import { findDeno, runArguments } from "./packaged_deno.ts";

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

function main(): void {
  const args = process.argv.slice(2);
  const launcher = LAUNCHERS.get(args[0] ?? "");
  const deno = findDeno(ROOT);
  const { PATH = "" } = process.env;
  const path = launcher ? `${dirname(deno)}${delimiter}${PATH}` : PATH;
  const child = spawn(deno, [
    ...runArguments(ROOT, launcher ?? "dkv"),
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
