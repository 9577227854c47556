/**
 * The `dkv` command: parses the command line, runs the command, and reports errors.
 *
 *     dkv node --id node1 --config config/nodes.json --data data/node1
 *     dkv put greeting hello
 *     dkv get greeting
 *
 * @module
 */

import {
  type Arguments,
  CommandError,
  EXIT,
  parseArguments,
  UsageError,
} from "./arguments.ts";
import {
  commandHelp,
  type CommandName,
  COMMANDS,
  generalHelp,
  isCommand,
  specOf,
  SYNONYMS,
} from "./help.ts";
import { DkvError } from "../base/errors.ts";
import { fetchPackages, isLauncher, mayRunDeno } from "./installation.ts";
import {
  type CommandHandler,
  ConnectError,
  exitCodeOf,
  type Invocation,
} from "./invocation.ts";
import { stopWithParent } from "./launch/parent.ts";
import {
  configureColors,
  note,
  oneLine,
  Output,
  readVariable,
  StoppedError,
} from "./terminal.ts";

/** The exit code of the commands that run nodes, after any error. */
const LAUNCH_FAILED = 1;

/** Handlers are imported on demand, because loading the client takes time. */
const HANDLERS: Readonly<Record<CommandName, CommandHandler>> = {
  node: async (run) => (await import("./commands/node.ts")).node(run),
  cluster: async (run) => (await import("./launch/cluster.ts")).cluster(run),
  demo: async (run) => (await import("./demo/launcher.ts")).demo(run),
  put: async (run) => (await import("./commands/keys.ts")).put(run),
  get: async (run) => (await import("./commands/keys.ts")).get(run),
  ttl: async (run) => (await import("./commands/keys.ts")).ttl(run),
  expire: async (run) => (await import("./commands/keys.ts")).expire(run),
  list: async (run) => (await import("./commands/keys.ts")).list(run),
  browse: async (run) => (await import("./commands/inspection.ts")).browse(run),
  locks: async (run) => (await import("./commands/inspection.ts")).locks(run),
  events: async (run) => (await import("./commands/inspection.ts")).events(run),
  history: async (run) => (await import("./commands/history.ts")).history(run),
  diff: async (run) => (await import("./commands/history.ts")).diff(run),
  revert: async (run) => (await import("./commands/history.ts")).revert(run),
  watch: async (run) => (await import("./commands/keys.ts")).watch(run),
  incr: async (run) => (await import("./commands/keys.ts")).incr(run),
  del: async (run) => (await import("./commands/keys.ts")).del(run),
  txn: async (run) => (await import("./commands/txn.ts")).txn(run),
  lease: async (run) => (await import("./commands/locks.ts")).lease(run),
  lock: async (run) => (await import("./commands/locks.ts")).lock(run),
  elect: async (run) => (await import("./commands/locks.ts")).elect(run),
  queue: async (run) => (await import("./commands/queues.ts")).queue(run),
  status: async (run) => (await import("./commands/status.ts")).status(run),
  compact: async (run) => (await import("./commands/keys.ts")).compact(run),
  "transfer-leader": async (run) =>
    (await import("./commands/status.ts")).transferLeader(run),
  restore: async (run) => (await import("./commands/restore.ts")).restore(run),
  upgrade: async (run) => (await import("./commands/upgrade.ts")).upgrade(run),
  backup: async (run) => (await import("./commands/backup.ts")).backup(run),
  export: async (run) =>
    (await import("./commands/import_export.ts")).exportRecords(run),
  import: async (run) =>
    (await import("./commands/import_export.ts")).importRecords(run),
  database: async (run) =>
    (await import("./commands/databases.ts")).database(run),
  member: async (run) => (await import("./commands/members.ts")).member(run),
  certs: async (run) => (await import("./commands/certs.ts")).certs(run),
  role: async (run) => (await import("./commands/users.ts")).role(run),
  user: async (run) => (await import("./commands/users.ts")).user(run),
  auth: async (run) => (await import("./commands/users.ts")).auth(run),
  bench: async (run) => (await import("./commands/bench.ts")).bench(run),
  completions: async ({ args, out }) => {
    const [shell] = args.expect("bash, zsh or fish");
    await out.line((await import("./completions.ts")).completions(shell));
    return EXIT.done;
  },
  version,
  help,
};

/** Runs a command line and returns the exit code. */
export async function main(args: readonly string[]): Promise<number> {
  configureColors();
  stopWithParent();
  const out = new Output(Deno.stdout);
  let name = "";
  let parsed: Arguments | undefined;
  try {
    parsed = parseArguments(withoutTaskDashes(args), {
      commands: COMMANDS,
      synonyms: SYNONYMS,
    });
    name = parsed.command;
    const code = await run({ args: parsed, out });
    await out.flush();
    return code;
  } catch (error) {
    const code = await fail(await explained(error, parsed), { name, out });
    return isLauncher(name) && code !== EXIT.usage ? LAUNCH_FAILED : code;
  }
}

/** `deno task dkv -- --version` and `deno task node -- --id node1` pass on the two dashes. */
function withoutTaskDashes(args: readonly string[]): readonly string[] {
  const words = args.filter((arg) => arg !== "--");
  if (words.join() === "--version") return ["version"];
  return isLauncher(words[0] ?? "") ? words : args;
}

async function run(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const { command } = args;
  if (!isCommand(command)) {
    if (args.flag("help")) return await help(invocation);
    note(generalHelp());
    return EXIT.usage;
  }
  if (args.flag("help")) {
    await invocation.out.line(commandHelp(command));
    return EXIT.done;
  }
  dropPermissions(command);
  // Before the handler is imported: Deno's own message about a failed download gives no advice.
  if (isLauncher(command) && mayRunDeno()) await fetchPackages();
  const { variables = [] } = specOf(command);
  return await HANDLERS[command]({
    ...invocation,
    args: args.withVariables(variables, readVariable),
  });
}

/**
 * Drops the permissions that a command doesn't need. Most commands neither run programs nor write
 * files.
 */
function dropPermissions(command: CommandName): void {
  const { permissions = [] } = specOf(command);
  for (const name of ["run", "write"] as const) {
    if (!permissions.includes(name)) Deno.permissions.revokeSync({ name });
  }
}

/** Adds the state of the cluster to errors that it may explain. */
async function explained(error: unknown, args?: Arguments): Promise<unknown> {
  const isOutage = error instanceof DkvError &&
    !(error instanceof ConnectError) &&
    ["NO_LEADER", "OUTCOME_UNKNOWN", "DEADLINE_EXCEEDED", "UNREACHABLE"]
      .includes(error.code);
  if (!isOutage || args === undefined || isLauncher(args.command)) return error;
  return await (await import("./commands/status.ts")).withCause(error, args);
}

/** Prints the output that is still buffered, then the error. */
async function fail(
  error: unknown,
  { name, out }: { name: string; out: Output },
): Promise<number> {
  try {
    await out.flush();
  } catch (flushError) {
    if (!(flushError instanceof Deno.errors.BrokenPipe)) throw flushError;
  }
  return report(error, name);
}

/** Prints an error in one line and returns the exit code. */
function report(error: unknown, command: string): number {
  if (error instanceof UsageError) {
    const about = error.command || command;
    const help = about === "" || about === "help"
      ? "dkv help"
      : `dkv ${about} --help`;
    note(`dkv: ${oneLine(error.message)}. See: ${help}`.replace("?. ", "? "));
    return EXIT.usage;
  }
  if (error instanceof StoppedError) return exitCodeOf(error.signal);
  if (error instanceof DkvError) {
    note(`dkv: ${oneLine(error.message)} (${error.code})`);
    return error.code === "UNREACHABLE" ? EXIT.unreachable : EXIT.error;
  }
  if (error instanceof Deno.errors.NotCapable) {
    note(`dkv: missing permission: ${oneLine(error.message)}`);
    return EXIT.error;
  }
  // The program that reads from the pipe has exited, as in `dkv list | head`.
  if (error instanceof Deno.errors.BrokenPipe) return EXIT.done;
  if (error instanceof CommandError || isSystemError(error)) {
    note(`dkv: ${oneLine((error as Error).message)}`);
    return EXIT.error;
  }
  note(`dkv: internal error, please report it: ${describe(error)}`);
  return EXIT.error;
}

/** The error and the line of code that threw it, in one line. */
function describe(error: unknown): string {
  if (!(error instanceof Error)) return oneLine(String(error));
  const [, place] = error.stack?.match(/([^\s/]+\.ts:\d+:\d+)/) ?? [];
  return oneLine(`${error}${place === undefined ? "" : ` at ${place}`}`);
}

/**
 * True for errors of the operating system. Deno has classes for some of them, such as a missing file,
 * but not for others, such as a full or read-only disk.
 */
function isSystemError(error: unknown): boolean {
  return error instanceof Error &&
    (error.message.includes("(os error ") ||
      Object.values(Deno.errors).some((kind) => error instanceof kind));
}

// ------------------------------------------------------------------ dkv version, dkv help

async function version({ args, out }: Invocation): Promise<number> {
  args.expect();
  const { default: { version } } = await import("../deno.json", {
    with: { type: "json" },
  });
  const { deno } = Deno.version;
  await out.line(
    args.flag("json")
      ? JSON.stringify({ version, deno })
      : `dkv ${version}, Deno ${deno}`,
  );
  return EXIT.done;
}

async function help({ args, out }: Invocation): Promise<number> {
  const [name, ...rest] = args.positionals;
  if (name === undefined) {
    await out.line(generalHelp());
    return EXIT.done;
  }
  if (rest.length > 0) throw new UsageError("help takes one COMMAND");
  // Throws an error with a suggestion if the command doesn't exist.
  const { command } = parseArguments([name], {
    commands: COMMANDS,
    synonyms: SYNONYMS,
  });
  if (isCommand(command)) await out.line(commandHelp(command));
  return EXIT.done;
}

if (import.meta.main) Deno.exit(await main(Deno.args));
