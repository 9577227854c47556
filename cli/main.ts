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
} from "./commands.ts";
import { DkvError } from "../base/errors.ts";
import { certificatesBeside, defaultConfig } from "./installation.ts";
import {
  type CommandHandler,
  exitCodeOf,
  type Invocation,
} from "./invocation.ts";
import {
  configureColors,
  note,
  oneLine,
  Output,
  StoppedError,
  StopSignals,
} from "./terminal.ts";

const LOG_LEVELS = ["debug", "info", "warn", "error"] as const;

/** Handlers are imported on demand, because loading the client takes time. */
const HANDLERS: Readonly<Record<CommandName, CommandHandler>> = {
  node,
  put: async (run) => (await import("./keys.ts")).put(run),
  get: async (run) => (await import("./keys.ts")).get(run),
  ttl: async (run) => (await import("./keys.ts")).ttl(run),
  list: async (run) => (await import("./keys.ts")).list(run),
  watch: async (run) => (await import("./keys.ts")).watch(run),
  incr: async (run) => (await import("./keys.ts")).incr(run),
  del: async (run) => (await import("./keys.ts")).del(run),
  txn: async (run) => (await import("./txn.ts")).txn(run),
  lease: async (run) => (await import("./locks.ts")).lease(run),
  lock: async (run) => (await import("./locks.ts")).lock(run),
  elect: async (run) => (await import("./locks.ts")).elect(run),
  status: async (run) => (await import("./status.ts")).status(run),
  compact: async (run) => (await import("./keys.ts")).compact(run),
  "transfer-leader": async (run) =>
    (await import("./status.ts")).transferLeader(run),
  export: async (run) =>
    (await import("./import_export.ts")).exportRecords(run),
  import: async (run) =>
    (await import("./import_export.ts")).importRecords(run),
  database: async (run) => (await import("./databases.ts")).database(run),
  certs: async (run) => (await import("./certs.ts")).certs(run),
  role: async (run) => (await import("./users.ts")).role(run),
  user: async (run) => (await import("./users.ts")).user(run),
  auth: async (run) => (await import("./users.ts")).auth(run),
  bench: async (run) => (await import("./bench.ts")).bench(run),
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
  const out = new Output(Deno.stdout);
  let name = "";
  let parsed: Arguments | undefined;
  try {
    // `deno task dkv -- --version` passes on the two dashes.
    const isVersion = args.filter((arg) => arg !== "--").join() === "--version";
    parsed = parseArguments(
      isVersion ? ["version"] : args,
      { commands: COMMANDS, synonyms: SYNONYMS },
    );
    name = parsed.command;
    const code = await run({ args: parsed, out });
    await out.flush();
    return code;
  } catch (error) {
    return await fail(await explained(error, parsed), { name, out });
  }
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
  return await HANDLERS[command](invocation);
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

/**
 * Replaces the message of an error if the reason is that too few nodes are running. The error comes
 * from one node, which only knows that it can't reach a leader.
 */
async function explained(error: unknown, args?: Arguments): Promise<unknown> {
  const mayLackMajority = error instanceof DkvError && args !== undefined &&
    ["NO_LEADER", "OUTCOME_UNKNOWN", "DEADLINE_EXCEEDED"].includes(error.code);
  if (!mayLackMajority) return error;
  const text = await (await import("./status.ts")).missingMajority(args);
  if (text === null) return error;
  const isUnknown = error.code === "OUTCOME_UNKNOWN";
  return new DkvError(
    error.code,
    isUnknown ? `${error.message}. ${text}` : text,
  );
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

// ------------------------------------------------------------------ dkv node

async function node({ args }: Invocation): Promise<number> {
  const id = args.text("id");
  if (id === undefined) throw new UsageError("node needs --id ID");
  const directory = args.text("data") ?? `data/${id}`;
  args.expect();
  const levelName = args.text("log-level") ?? "info";
  const level = LOG_LEVELS.find((level) => level === levelName);
  if (level === undefined) {
    throw new UsageError(
      `--log-level takes ${LOG_LEVELS.join(", ")}, not ${levelName}`,
    );
  }
  const certificates = args.text("certs") ??
    certificatesBeside(directory, id);
  const path = args.text("config") ?? defaultConfig();
  const without = args.text("without")?.split(",") ?? [];
  // Created before the node starts: a signal may arrive as soon as the node listens.
  using stop = new StopSignals();
  let running;
  try {
    // Imported dynamically: the other commands don't need the server.
    const { readConfig } = await import("../base/config.ts");
    const { Logger } = await import("../base/log.ts");
    const { Node } = await import("../node.ts");
    const logger = new Logger({ node: id, level });
    const config = readConfig(path);
    running = await Node.start({
      config,
      id,
      directory,
      certificates,
      without,
      logger,
    });
  } catch (error) {
    report(error, "node");
    return 1;
  }
  stop.onSignal(() => void running.stop());
  const failure = await running.ended;
  return failure === undefined ? 0 : 1;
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
