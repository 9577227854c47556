/**
 * The command `dkv` of the npm package `dkv`. Node runs this file. The commands for one key, `list`
 * and `status` run right here, because starting Deno would take longer than the command. All others
 * run on the Deno that npm has installed:
 *
 * ```text
 *   npx dkv watch a ──▶ bin/dkv.js on Node ──▶ lib/main.js on Deno
 *                             └── signals ─────────▲
 * ```
 *
 * So the code of {@linkcode QUICK_COMMANDS} must run on Node, with the few parts of `Deno` in
 * `deno_on_node.ts`.
 *
 * @module
 */

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { constants } from "node:os";
import process from "node:process";
import { isatty } from "node:tty";
import { NEEDS_WSL } from "../../base/platform.ts";
import { KEY_COMMANDS, list } from "../../cli/commands/keys.ts";
import { status } from "../../cli/commands/status.ts";
import { EXEC_CODE, EXEC_VARIABLE, execScript } from "../../cli/launch/exec.ts";
import {
  NODE_VARIABLES,
  PARENT_POLL_MS,
  PARENT_VARIABLE,
} from "../../cli/launch/node_flags.ts";
import { runCommandLine } from "../../cli/run.ts";
import { findDeno, runArguments } from "./packaged_deno.ts";

/** The folder of the package, with a final slash. `bundle.ts` defines it. */
declare const PACKAGE_ROOT: string;

/** The commands that usually run on Node. */
const QUICK_COMMANDS = { ...KEY_COMMANDS, list, status };

/**
 * The permission sets of the commands that start `deno` themselves, as in the tasks of a checkout.
 */
const LAUNCHERS: ReadonlyMap<string, string> = new Map([
  ["cluster", "cluster"],
  ["demo", "demo"],
  ["node", "launch"],
]);

/**
 * The parent of a process if that process is a shell; null if it isn't, or without Linux's `/proc`.
 */
function parentOfShell(pid: number): string | null {
  try {
    const status = readFileSync(`/proc/${pid}/status`, "utf8");
    return status.match(/^Name:\s*\w*sh\n.*?\nPPid:\s*(\d+)/s)?.[1] ?? null;
  } catch {
    return null;
  }
}

/**
 * Calls `stop` when the npx that has started this process has exited. npm 11 runs commands in a
 * shell. That shell may end without forwarding a signal, or outlive npx.
 *
 * A logout ends npx even under `nohup`. So after SIGHUP, the command alone decides whether it stops
 * (`cli/signals.ts`).
 */
function stopWithNpx(stop: () => void): void {
  const { npm_lifecycle_event: event, npm_lifecycle_script: script = "" } =
    process.env;
  if (event !== "npx" || !/^["']?dkv["']?$/.test(script)) return;
  const { ppid } = process;
  const npx = parentOfShell(ppid);
  let isHungUp = false;
  process.on("SIGHUP", () => isHungUp = true);
  const timer = setInterval(() => {
    if (process.ppid === ppid && parentOfShell(ppid) === npx) return;
    clearInterval(timer);
    // The listener of a signal that has already arrived runs first.
    setImmediate(() => isHungUp || stop());
  }, PARENT_POLL_MS).unref();
}

/**
 * False if the command may need more than `deno_on_node.ts` has, or the CAs that Deno trusts by
 * default.
 */
function runsOnNode(args: readonly string[]): boolean {
  const { DKV_ENDPOINTS = "", DKV_USER, DKV_PASSWORD, DKV_CERT, DKV_CA } =
    process.env;
  const has = (regexp: RegExp) =>
    [...args, DKV_ENDPOINTS].some((word) => regexp.test(word));
  const mayAsk = DKV_PASSWORD === undefined &&
    (DKV_USER !== undefined || has(/^-+user|dkv:.*@/i));
  const mayUseDefaultCas = has(/^-+certs|dkvs:/i) || (DKV_CERT && !DKV_CA);
  // The delete of a range can take long, and catches Ctrl-C.
  const deletesRange = args[0] === "del" && has(/^-+(prefix|from|to)\b/);
  // A command that runs for long must end with its npx.
  const waits = has(/^-+(watch|wait)\b/);
  return Object.hasOwn(QUICK_COMMANDS, args[0] ?? "") && !mayAsk &&
    !deletesRange && !waits && !mayListDenoKv(args) &&
    !mayUseDefaultCas && !has(/^-$|^-+file|denokv\//) && canReadCertificates();
}

/** True if `list` may show values of Deno KV in a terminal, for which it needs Deno's V8. */
function mayListDenoKv([name, prefix = ""]: readonly string[]): boolean {
  return name === "list" && isatty(1) &&
    (prefix.startsWith("-") || "denokv/".startsWith(prefix));
}

/** Node reports errors of the file system in other words than Deno. */
function canReadCertificates(): boolean {
  const { DKV_CA, DKV_CERT, DKV_KEY } = process.env;
  try {
    for (const path of [DKV_CA, DKV_CERT, DKV_KEY]) {
      if (path) readFileSync(path);
    }
    return true;
  } catch {
    return false;
  }
}

/** False if `dkv` was installed without `@dkv/client`, which its programs on Deno import. */
function hasClient(): boolean {
  try {
    createRequire(PACKAGE_ROOT).resolve("@dkv/client/package.json");
    return true;
  } catch {
    return false;
  }
}

async function runOnDeno(args: readonly string[]): Promise<void> {
  if (!hasClient()) {
    throw new Error(
      "The package @dkv/client is missing. Install its file, dkv-client-*.tgz, too",
    );
  }
  // Windows lacks the shell that starts a node, so the node couldn't say this itself.
  if (args[0] === "node" && process.platform === "win32") {
    throw new Error(NEEDS_WSL);
  }
  const launcher = LAUNCHERS.get(args[0] ?? "");
  const deno = findDeno(PACKAGE_ROOT);
  const command = [
    ...args[0] === "node" ? ["/bin/sh", `${PACKAGE_ROOT}bin/exec.sh`] : [],
    deno,
    ...runArguments(PACKAGE_ROOT, launcher ?? "dkv"),
    `${PACKAGE_ROOT}lib/${launcher ? "launcher_main" : "main"}.js`,
    ...args,
  ];
  if (process.env[EXEC_VARIABLE]) {
    process.stdout.write(execScript(command, NODE_VARIABLES));
    process.exitCode = EXEC_CODE;
    return;
  }
  const { spawn } = await import("node:child_process");
  const child = spawn(command[0]!, command.slice(1), {
    stdio: "inherit",
    env: {
      ...process.env,
      ...NODE_VARIABLES,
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

const args = process.argv.slice(2);
if (runsOnNode(args)) runCommandLine(args, QUICK_COMMANDS).then(process.exit);
else {
  runOnDeno(args).catch((error) => {
    console.error(`dkv: ${error.message}`);
    process.exit(1);
  });
}
