/**
 * The commands `lease`, `lock` and `elect`.
 *
 * @module
 */

import { bold, dim } from "@std/fmt/colors";
import {
  type Arguments,
  EXIT,
  lookUp,
  parseDurationMs,
  parseLeaseId,
  UsageError,
} from "../arguments.ts";
import type { Client, Entry, Keyspace, Lock } from "../../client/client.ts";
import { bytesField } from "../../client/result.ts";
import { DkvError, hasCode } from "../../base/errors.ts";
import {
  type CommandHandler,
  connectClient,
  type Invocation,
  notFound,
  printResult,
} from "../invocation.ts";
import { entryJson } from "../json_lines.ts";
import { note, oneLine, StopSignals } from "../terminal.ts";
import { printable } from "../../base/text.ts";

/** A command that ignores SIGTERM for this long is killed. */
const TERMINATE_MS_MAX = 5000;
/** A command that waits for longer says so. */
const QUIET_MS = 1000;
/** The exit codes of a shell for a command that doesn't exist or can't be executed. */
const EXIT_COMMAND_NOT_FOUND = 127;
const EXIT_NOT_EXECUTABLE = 126;

// ------------------------------------------------------------------ leases

const LEASE_ACTIONS: Readonly<Record<string, CommandHandler>> = {
  grant,
  revoke,
  "keep-alive": keepAlive,
  ttl: timeToLive,
};

/** `dkv lease grant TIME`, `revoke ID`, `keep-alive ID` or `ttl ID`. */
export async function lease(invocation: Invocation): Promise<number> {
  const [name = "", ...rest] = invocation.args.positionals;
  const run = lookUp(LEASE_ACTIONS, name);
  if (run === undefined || rest.length !== 1) {
    throw new UsageError(
      "lease takes grant TIME, revoke ID, keep-alive ID or ttl ID",
    );
  }
  try {
    return await run(invocation);
  } catch (error) {
    if (!(error instanceof DkvError)) throw error;
    if (error.code === "CROSS_SHARD") {
      throw new UsageError(
        "In a sharded database, lease takes the shard key of its keys, such as --prefix ann/",
      );
    }
    if (error.code !== "LEASE_NOT_FOUND") throw error;
    return notFound(oneLine(error.message));
  }
}

/** Each shard has its own leases. */
function leasesOf(client: Client, args: Arguments): Keyspace {
  const prefix = args.text("prefix");
  return prefix === undefined ? client : client.prefix(prefix);
}

function leaseOf({ positionals }: Arguments): bigint {
  return parseLeaseId(positionals[1] ?? "", `lease ${positionals[0]}`);
}

async function grant(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const requestedMs = parseDurationMs(args.positionals[1] ?? "", "lease grant");
  await using client = await connectClient(args);
  const { lease, ttlMs } = await leasesOf(client, args).grant({
    ttlMs: requestedMs,
  });
  await printResult(invocation, {
    json: { lease: lease.toString(), ttlMs },
    // Prints only the id, for scripts: id=$(dkv lease grant 60s).
    text: lease.toString(),
  });
  return EXIT.done;
}

async function revoke(invocation: Invocation): Promise<number> {
  const lease = leaseOf(invocation.args);
  await using client = await connectClient(invocation.args);
  await leasesOf(client, invocation.args).revoke(lease);
  await printResult(invocation, {
    json: { lease: lease.toString() },
    text: `lease ${lease} revoked`,
  });
  return EXIT.done;
}

async function keepAlive(invocation: Invocation): Promise<number> {
  const { args, out } = invocation;
  const lease = leaseOf(args);
  using stop = new StopSignals();
  await using client = await connectClient(args, { stop });
  const signal = stop.abortSignal;
  while (true) {
    const { ttlMs } = await leasesOf(client, args).keepAlive(lease, { signal })
      .catch((error) => {
        // After Ctrl-C, it makes no difference whether the last renewal was applied.
        throw signal.aborted ? signal.reason : error;
      });
    await printResult(invocation, {
      json: { lease: lease.toString(), ttlMs },
      text: `lease ${lease} expires in ${ttlMs} ms`,
    });
    await out.flush();
    if (args.flag("once")) return EXIT.done;
    await stop.sleep(ttlMs / 3);
    if (stop.received !== null) return EXIT.done;
  }
}

async function timeToLive(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const lease = leaseOf(args);
  const withKeys = args.flag("keys");
  await using client = await connectClient(args);
  const status = await leasesOf(client, args).timeToLive(lease, { withKeys });
  const { ttlMs: grantedTtlMs, remainingMs, keys } = status;
  const lines = keys.map((key) => `\n${printable(key)}`).join("");
  await printResult(invocation, {
    json: {
      lease: lease.toString(),
      grantedTtlMs,
      remainingMs,
      ...(withKeys ? { keys: keys.map((key) => bytesField("key", key)) } : {}),
    },
    text: `${remainingMs} ms of ${grantedTtlMs} ms left${lines}`,
  });
  return EXIT.done;
}

// ------------------------------------------------------------------ locks

/**
 * `dkv lock NAME -- COMMAND`: runs a command while holding a lock, and exits with its exit code.
 * Without a command it holds the lock until Ctrl-C.
 */
export async function lock(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const [name, ...rest] = args.positionals;
  if (!name || rest.length > 0) {
    throw new UsageError("lock takes NAME, then -- and a command");
  }
  if (args.afterDashes?.length === 0) {
    throw new UsageError("lock takes a command after --");
  }
  const times = timesOf(args);
  using stop = new StopSignals();
  await using client = await connectClient(args, { stop });
  let held: Lock;
  try {
    const waiting = client.lock(name, {
      ...times,
      value: processName(),
      signal: stop.abortSignal,
    });
    held = await noteWait(waiting, { client, name, held: "held by" });
  } catch (error) {
    const isTaken = hasCode(error, "DEADLINE_EXCEEDED") &&
      times.waitMs !== undefined;
    if (isTaken) return notFound(oneLine(error.message));
    throw error;
  }
  try {
    return args.afterDashes === null
      ? await hold(invocation, {
        held,
        stop,
        hint: "holding the lock; press Ctrl-C to release it",
      })
      : await runWhileHeld(held, { command: args.afterDashes, stop });
  } finally {
    await release(held);
  }
}

/** How others see this process while it holds a lock: `build7, process 4711`. */
function processName(): string {
  const name = `process ${Deno.pid}`;
  const { state } = Deno.permissions.querySync({
    name: "sys",
    kind: "hostname",
  });
  return state === "granted" ? `${Deno.hostname()}, ${name}` : name;
}

interface Queue {
  readonly client: Client;
  /** Of the lock or election. */
  readonly name: string;
  /** What its holder does: `held by`. */
  readonly held: string;
}

/** Waits for a lock or leadership. After a second, prints the current holder. */
async function noteWait<T>(waiting: Promise<T>, queue: Queue): Promise<T> {
  const ended = new AbortController();
  const { signal } = ended;
  const timer = setTimeout(() => void noteHolder(queue, signal), QUIET_MS);
  try {
    return await waiting;
  } finally {
    clearTimeout(timer);
    ended.abort();
  }
}

async function noteHolder(
  { client, name, held }: Queue,
  signal: AbortSignal,
): Promise<void> {
  let holder: Entry | null;
  try {
    holder = await client.election(name).leader({ signal });
  } catch (error) {
    // The call that waits for the lock reports the error.
    if (signal.aborted || error instanceof DkvError) return;
    throw error;
  }
  if (holder === null || signal.aborted) return;
  const { value, keyBytes } = holder;
  // The value is empty if a program has set none for its lock.
  const who = printable(value.length > 0 ? value : keyBytes);
  note(`dkv: Waiting for ${name}, ${held} ${who}`);
}

function timesOf(args: Arguments): { ttlMs?: number; waitMs?: number } {
  const ttlMs = args.duration("ttl");
  const waitMs = args.duration("wait");
  return {
    ...(ttlMs === undefined ? {} : { ttlMs }),
    ...(waitMs === undefined ? {} : { waitMs }),
  };
}

/** Releases a lock. A failure is only reported, because the protected work is already done. */
async function release(held: { release(): Promise<void> }): Promise<void> {
  try {
    await held.release();
  } catch (error) {
    if (!(error instanceof DkvError)) throw error;
    note(
      `dkv: Could not release the lock, so it will expire: ${
        oneLine(error.message)
      }`,
    );
  }
}

/** A lock or a leadership. */
interface Held {
  readonly key: string;
  /** Fencing token. */
  readonly token: number;
  /** Aborted when it is lost. */
  readonly signal: AbortSignal;
}

/**
 * Prints the key and the token, then waits for a signal or until the lock is lost. `hint` is for a
 * user at a terminal.
 */
async function hold(
  invocation: Invocation,
  { held, stop, hint }: { held: Held; stop: StopSignals; hint: string },
): Promise<number> {
  const { key, token } = held;
  await printResult(invocation, {
    json: { key, token },
    text: `${bold(key)}\ttoken ${token}`,
  });
  await invocation.out.flush();
  if (invocation.out.isTerminal) note(hint);
  const ended = Promise.withResolvers<number>();
  stop.onSignal(() => ended.resolve(EXIT.done));
  const onLost = () => ended.resolve(reportLost(held));
  if (held.signal.aborted) onLost();
  held.signal.addEventListener("abort", onLost);
  const code = await ended.promise;
  held.signal.removeEventListener("abort", onLost);
  return code;
}

function reportLost({ key, signal }: Held): number {
  const { reason } = signal;
  const why = reason instanceof Error ? reason.message : String(reason);
  note(`dkv: Lost ${key}: ${oneLine(why)}`);
  return EXIT.error;
}

async function runWhileHeld(
  held: Held,
  { command: [command = "", ...args], stop }: {
    command: readonly string[];
    stop: StopSignals;
  },
): Promise<number> {
  let child: Deno.ChildProcess;
  try {
    child = new Deno.Command(command, {
      args,
      env: { DKV_LOCK_KEY: held.key, DKV_LOCK_TOKEN: String(held.token) },
    }).spawn();
  } catch (error) {
    const isAbsent = error instanceof Deno.errors.NotFound;
    if (!isAbsent && !(error instanceof Deno.errors.PermissionDenied)) {
      throw error;
    }
    const reason = isAbsent ? "command not found" : "permission denied";
    note(`dkv: ${command}: ${reason}`);
    return isAbsent ? EXIT_COMMAND_NOT_FOUND : EXIT_NOT_EXECUTABLE;
  }
  let timer: ReturnType<typeof setTimeout> | undefined;
  const onLost = () => {
    reportLost(held);
    signalTo(child, "SIGTERM");
    timer = setTimeout(() => signalTo(child, "SIGKILL"), TERMINATE_MS_MAX);
  };
  if (held.signal.aborted) onLost();
  else held.signal.addEventListener("abort", onLost);
  // In a terminal, Ctrl-C already sends SIGINT to the command as well.
  stop.onSignal((signal) => {
    const isSentToBoth = signal === "SIGINT" && Deno.stdin.isTerminal();
    if (!isSentToBoth) signalTo(child, signal);
  });
  const { code } = await child.status;
  clearTimeout(timer);
  held.signal.removeEventListener("abort", onLost);
  return held.signal.aborted ? EXIT.error : code;
}

function signalTo(child: Deno.ChildProcess, signal: Deno.Signal): void {
  try {
    child.kill(signal);
  } catch (error) {
    const hasEnded = error instanceof TypeError ||
      error instanceof Deno.errors.NotFound;
    if (!hasEnded) throw error;
  }
}

// ------------------------------------------------------------------ elections

/** `dkv elect NAME VALUE`: waits for the leadership and leads until Ctrl-C. */
export async function elect(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const onlyShow = args.flag("leader");
  const onlyObserve = args.flag("observe");
  if (onlyShow && onlyObserve) {
    throw new UsageError("elect takes --leader or --observe, not both");
  }
  const [name, value = ""] = onlyShow || onlyObserve
    ? args.expect("NAME")
    : args.expect("NAME", "VALUE");
  const { ttlMs } = timesOf(args);
  using stop = new StopSignals();
  await using client = await connectClient(args, { stop });
  const query = { client, name, invocation, stop };
  if (onlyShow) return await showLeader(query);
  if (onlyObserve) return await observe(query);
  const waiting = client.election(name).campaign(value, {
    signal: stop.abortSignal,
    ...(ttlMs === undefined ? {} : { ttlMs }),
  });
  const leadership = await noteWait(waiting, { client, name, held: "led by" });
  try {
    return await hold(invocation, {
      held: leadership,
      stop,
      hint: "elected; press Ctrl-C to resign",
    });
  } finally {
    await release({ release: () => leadership.resign() });
  }
}

interface ElectionQuery {
  readonly client: Client;
  readonly name: string;
  readonly invocation: Invocation;
  readonly stop: StopSignals;
}

async function showLeader(
  { client, name, invocation, stop }: ElectionQuery,
): Promise<number> {
  const signal = stop.abortSignal;
  const leader = await client.election(name).leader({ signal });
  if (leader === null) return notFound(`Election ${name} has no leader`);
  await printLeader(invocation, leader);
  return EXIT.done;
}

async function observe(
  { client, name, invocation, stop }: ElectionQuery,
): Promise<number> {
  const signal = stop.abortSignal;
  try {
    for await (const leader of client.election(name).observe({ signal })) {
      await printLeader(invocation, leader);
      await invocation.out.flush();
    }
  } catch (error) {
    if (stop.received === null) throw error;
  }
  return EXIT.done;
}

async function printLeader(
  invocation: Invocation,
  leader: Entry | null,
): Promise<void> {
  if (leader === null) {
    return await printResult(invocation, {
      json: { leader: null },
      text: dim("-"),
    });
  }
  const isRaw = !invocation.out.isTerminal && !invocation.args.flag("observe");
  await printResult(invocation, {
    json: { leader: entryJson(leader), token: leader.createRevision },
    text: isRaw ? leader.value : printable(leader.value),
  });
}
