/**
 * Parses a command line, runs its command, and reports errors.
 *
 * All programs of `dkv` call this module, and so does the interactive shell for each line.
 *
 * @module
 */

import { withoutSecrets } from "../base/encoding/text.ts";
import { DkvError, hasCode, lastFailureOf } from "../base/errors.ts";
import { LineWriter } from "../base/monitoring/line_writer.ts";
import { commandNamed, parseArguments, UnknownNameError } from "./arguments.ts";
import type { Command, Commands } from "./command.ts";
import { CommandError, EXIT, exitCodeOf, UsageError } from "./exit.ts";
import { commandHelp } from "./help.ts";
import { isLauncher } from "./installation.ts";
import { Invocation, type Shell } from "./invocation.ts";
import { ignoreHangupWithoutTerminal } from "./signals.ts";
import {
  configureColors,
  forTerminal,
  note,
  oneLine,
  Output,
  StoppedError,
} from "./terminal.ts";

/** The exit code of the commands that run nodes, after any error. */
const LAUNCH_FAILED = 1;

/**
 * Runs a command line, prints an error if there is one, and returns the exit code.
 *
 * @param shell The shell in which the line was typed.
 */
export async function runCommandLine(
  args: readonly string[],
  commands: Commands,
  shell?: Shell,
): Promise<number> {
  using _hangup = ignoreHangupWithoutTerminal();
  configureColors();
  const out = new Output(Deno.stdout);
  let name = "";
  try {
    const parsed = parseArguments(withoutTaskDashes(args), commands);
    name = parsed.name;
    const command = commandNamed(name, commands);
    let code: number = EXIT.done;
    if (parsed.given.has("help")) await out.line(commandHelp(name, command));
    else {
      if (shell === undefined) dropPermissions(command);
      code = await run(
        command,
        new Invocation(parsed, { command, out, shell }),
      );
    }
    await out.flush();
    return code;
  } catch (error) {
    await out.flush().catch((flushError) => {
      if (!(flushError instanceof Deno.errors.BrokenPipe)) throw flushError;
    });
    // After Ctrl-C, the shell closes its connections, so CANCELLED just means that the user
    // interrupted.
    if (shell?.running?.signal.aborted && hasCode(error, "CANCELLED")) {
      return EXIT.interrupted;
    }
    // A client never changes its database, so the shell's next command needs a new client.
    if (shell && hasCode(lastFailureOf(error), "DATABASE_REPLACED")) {
      shell.isOutdated = true;
    }
    if (error instanceof UnknownNameError) await error.addSuggestion();
    return isLauncher(name)
      ? await reportLaunch(error, name)
      : report(error, name);
  }
}

/**
 * Reports the error of a command that runs nodes, without blocking on standard error. A node that
 * can't start must exit even if nobody reads its log, or it is never started again.
 */
async function reportLaunch(error: unknown, command: string): Promise<number> {
  await using log = new LineWriter(Deno.stderr);
  const print = (text: string) => void log.write(forTerminal(text));
  const code = report(error, command, { print });
  return code === EXIT.usage ? code : LAUNCH_FAILED;
}

/**
 * Removes the `--` that `deno task` passes on, as in `deno task dkv -- --version` and
 * `deno task node -- --id node1`. Also turns a lone `--version` or `--help` into its command.
 */
function withoutTaskDashes(args: readonly string[]): readonly string[] {
  const words = args.filter((arg) => arg !== "--");
  if (words.join() === "--version") return ["version"];
  if (/^(--help|-h)$/.test(words.join())) return ["help"];
  return isLauncher(words[0] ?? "") ? words : args;
}

async function run(command: Command, cli: Invocation): Promise<number> {
  if (command.usage === undefined) cli.expect();
  if (cli.shell && (isLauncher(cli.name) || cli.name === "shell")) {
    throw new UsageError(`${cli.name} doesn't run in the shell`);
  }
  const inputs = [...cli.afterDashes ? [] : cli.words, cli.given.get("file")];
  if (cli.shell && inputs.flat().includes("-")) {
    throw new UsageError(
      "The shell uses standard input itself. Name a file instead of -",
    );
  }
  // A flag whose help begins with actions, as in `create, quota: …`, is refused for the other
  // actions of the command.
  for (const [name, { about }] of Object.entries(command.flags)) {
    const actions = about.split(": ")[0]!.split(", ");
    if (!command.actions?.includes(actions[0]!)) continue;
    if (actions.includes(cli.words[0] ?? "")) continue;
    cli.refuse([name], `requires ${actions.join(" or ")}`);
  }
  try {
    return await command.run(cli) ?? EXIT.done;
  } catch (error) {
    if (isLauncher(cli.name)) throw error;
    // Imported dynamically, because nodes and launchers don't need the client library.
    const { withCause } = await import("./monitor.ts");
    throw await withCause(error, cli);
  }
}

/**
 * Drops the permissions that a command doesn't need. Most commands neither run programs nor write
 * files.
 */
function dropPermissions({ permissions = [] }: Command): void {
  for (const name of ["run", "write"] as const) {
    if (!permissions.includes(name)) Deno.permissions.revokeSync({ name });
  }
}

/** Prints an error in one line and returns the exit code. */
export function report(
  error: unknown,
  command: string,
  { print = note } = {},
): number {
  if (error instanceof UsageError) {
    const about = error.command || command;
    const help = ["", "help", "shell"].includes(about)
      ? "dkv help"
      : `dkv ${about} --help`;
    const text = oneLine(withoutSecrets(error.message));
    print(`dkv: ${text}. See: ${help}`.replace("?. ", "? "));
    return EXIT.usage;
  }
  if (error instanceof StoppedError) return exitCodeOf(error.signal);
  if (error instanceof DkvError) {
    print(`dkv: ${oneLine(error.message)} (${error.code})`);
    return error.code === "UNREACHABLE" ? EXIT.unreachable : EXIT.error;
  }
  if (error instanceof Deno.errors.NotCapable) {
    print(`dkv: missing permission: ${oneLine(withoutSecrets(error.message))}`);
    return EXIT.error;
  }
  // The program that reads from the pipe has exited, as in `dkv list | head`.
  if (error instanceof Deno.errors.BrokenPipe) return EXIT.done;
  if (error instanceof CommandError || isSystemError(error)) {
    print(`dkv: ${oneLine(withoutSecrets(error.message))}`);
    return EXIT.error;
  }
  print(`dkv: internal error, please report it: ${describe(error)}`);
  return EXIT.error;
}

/** The error and the line of code that threw it, in one line. */
function describe(error: unknown): string {
  if (!(error instanceof Error)) return oneLine(String(error));
  const [, place] = error.stack?.match(/([^\s/]+\.ts:\d+:\d+)/) ?? [];
  return oneLine(`${error}${place === undefined ? "" : ` at ${place}`}`);
}

/**
 * True for errors of the operating system. Deno has classes for some of them, such as a missing
 * file, but not for others, such as a full or read-only disk. Node's errors have a `syscall`.
 */
function isSystemError(error: unknown): error is Error {
  return error instanceof Error &&
    (error.message.includes("(os error ") || "syscall" in error ||
      Object.values(Deno.errors).some((kind) => error instanceof kind));
}
