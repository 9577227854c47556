/**
 * The commands for leases, locks and elections.
 *
 * A lock and an election are the same thing in the store: a list of candidates, each with a lease,
 * whose first candidate holds the lock or leads. Its _fencing token_ is a number that is greater
 * than the tokens of all earlier holders, so that other systems can refuse a former holder.
 *
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";
import { printable } from "../../base/encoding/text.ts";
import { Admin } from "../../client/admin.ts";
import type { Client, Entry, Keyspace, Lock } from "../../client/client.ts";
import { LowLevel } from "../../client/low_level.ts";
import { holderName } from "../../client/transport/runtime.ts";
import { bytesField } from "../../client/calls/result.ts";
import { command } from "../command.ts";
import { connect, DATABASE_FLAGS } from "../connection.ts";
import { EXIT, notFound, UsageError } from "../exit.ts";
import {
  defined,
  duration,
  parseDurationMs,
  parseLeaseId,
  text,
  toggle,
} from "../flags.ts";
import { formsOf, type Invocation } from "../invocation.ts";
import { entryJson } from "../json_lines.ts";
import { PARTIAL_FLAG, prefixOf } from "../selection.ts";
import {
  bold,
  dim,
  note,
  oneLine,
  signalTo,
  StopSignals,
} from "../terminal.ts";

/** A command that ignores SIGTERM for this long is killed. */
const TERMINATE_MS_MAX = 5000;
/** After waiting this long for a lock or an election, dkv prints who holds it. */
const QUIET_MS = 1000;
/** The exit codes of a shell for a command that doesn't exist or can't be executed. */
const EXIT_COMMAND_NOT_FOUND = 127;
const EXIT_NOT_EXECUTABLE = 126;

// ------------------------------------------------------------------ leases

const LEASE_FLAGS = {
  once: toggle("keep-alive: renew once instead of until Ctrl-C"),
  keys: toggle("ttl: also print the attached keys"),
  prefix: text("P", "in a sharded database: for the keys that start with P"),
  ...DATABASE_FLAGS,
};

type LeaseInvocation = Invocation<typeof LEASE_FLAGS>;

const LEASE_ACTIONS = {
  "grant TIME": grant,
  "revoke ID": revoke,
  "keep-alive ID": keepAlive,
  "ttl ID": timeToLive,
};

export const lease = command({
  ...formsOf(LEASE_ACTIONS),
  about: "manage leases: keys that expire unless kept alive",
  details: [
    "grant creates a lease and prints its id; put --lease ID attaches a key to it. When the lease expires or is revoked, its keys are deleted. keep-alive renews it until Ctrl-C. ttl prints the time left.",
  ],
  examples: [
    "id=$(dkv lease grant 60s)",
    "dkv put workers/7 busy --lease $id",
    "dkv lease keep-alive $id --once",
    "dkv lease ttl $id --keys",
    "dkv lease revoke $id",
  ],
  flags: LEASE_FLAGS,
  async run(cli) {
    const [action, [word]] = cli.action(LEASE_ACTIONS);
    try {
      await action(cli, word);
    } catch (error) {
      if (hasCode(error, "CROSS_SHARD")) {
        throw new UsageError(
          "In a sharded database, lease takes the shard key of its keys, such as --prefix ann/",
        );
      }
      if (!hasCode(error, "LEASE_NOT_FOUND")) throw error;
      return notFound(oneLine(error.message));
    }
  },
});

/**
 * Where the command's leases are. In a sharded database, each shard has its own leases, and
 * `--prefix` selects the shard.
 */
function leasesOf(client: Client, { flags }: LeaseInvocation): Keyspace {
  return flags.prefix === undefined
    ? client
    : client.prefix(flags.prefix, { partial: true });
}

async function grant(cli: LeaseInvocation, time: string): Promise<void> {
  const requested = { ttlMs: parseDurationMs(time, "lease grant") };
  await using client = await connect(cli);
  const { lease, ttlMs } = await new LowLevel(leasesOf(client, cli)).grant(
    requested,
  );
  // Prints only the id, for scripts: id=$(dkv lease grant 60s).
  await cli.print({ lease: `${lease}`, ttlMs }, `${lease}`);
}

async function revoke(cli: LeaseInvocation, id: string): Promise<void> {
  const lease = parseLeaseId(id, "lease revoke");
  await using client = await connect(cli);
  await new LowLevel(leasesOf(client, cli)).revoke(lease);
  await cli.print({ lease: `${lease}` }, `lease ${lease} revoked`);
}

async function keepAlive(cli: LeaseInvocation, id: string): Promise<void> {
  const lease = parseLeaseId(id, "lease keep-alive");
  using stop = new StopSignals();
  await using client = await connect(cli, { stop });
  const signal = stop.abortSignal;
  do {
    const { ttlMs } = await new LowLevel(leasesOf(client, cli)).keepAlive(
      lease,
      { signal },
    )
      .catch((error) => {
        // After Ctrl-C, it makes no difference whether the last renewal was applied.
        throw signal.aborted ? signal.reason : error;
      });
    const text = `lease ${lease} expires in ${ttlMs} ms`;
    await cli.printNow({ lease: `${lease}`, ttlMs }, text);
    if (cli.flags.once) return;
    await stop.sleep(ttlMs / 3);
  } while (!signal.aborted);
}

async function timeToLive(cli: LeaseInvocation, id: string): Promise<void> {
  const lease = parseLeaseId(id, "lease ttl");
  const withKeys = cli.flags.keys;
  await using client = await connect(cli);
  const status = await new LowLevel(leasesOf(client, cli)).timeToLive(lease, {
    withKeys,
  });
  const { ttlMs: grantedTtlMs, remainingMs } = status;
  const keys = withKeys
    ? status.keys.map((key) => bytesField("key", key))
    : undefined;
  await cli.print({ lease: `${lease}`, grantedTtlMs, remainingMs, keys }, [
    `${remainingMs} ms of ${grantedTtlMs} ms left`,
    ...status.keys.map((key) => printable(key)),
  ]);
}

// ------------------------------------------------------------------ locks and elections

const HOLDER_TTL = duration(
  "time until a crashed holder is replaced; default 10s",
);

export const lock = command({
  usage: ["NAME -- COMMAND [ARGUMENT]…", "NAME"],
  about: "run a command while holding a lock",
  details: [
    "Exits with the exit code of COMMAND. Without COMMAND, dkv holds the lock until Ctrl-C.",
    "COMMAND gets a fencing token in $DKV_LOCK_TOKEN. It is greater than the tokens of all earlier holders.",
    "If the lock is lost, dkv stops COMMAND with SIGTERM, or with SIGKILL after 5 s, and exits with code 4.",
  ],
  permissions: ["run"],
  examples: [
    `dkv lock jobs/nightly --wait 5s -- sh -c 'echo "token $DKV_LOCK_TOKEN"'`,
  ],
  flags: {
    ttl: HOLDER_TTL,
    wait: duration("how long to wait for the lock; default: forever"),
    ...DATABASE_FLAGS,
  },
  async run(cli) {
    const { words: [name], afterDashes: program } = cli;
    if (!name || cli.words.length !== 1 + (program?.length ?? 0)) {
      throw new UsageError("lock takes NAME, then -- and a command");
    }
    if (program?.length === 0) {
      throw new UsageError("lock takes a command after --");
    }
    const { ttl: ttlMs, wait: waitMs } = cli.flags;
    using stop = new StopSignals();
    await using client = await connect(cli, { stop });
    const [value, signal] = [holderName(), stop.abortSignal];
    const options = defined({ ttlMs, waitMs, value, signal });
    const waiting = client.lock(name, options);
    let held: Lock;
    try {
      held = await noteWait(waiting, { client, name, value, verb: "held" });
    } catch (error) {
      const isTaken = hasCode(error, "DEADLINE_EXCEEDED") &&
        waitMs !== undefined;
      if (isTaken) return notFound(oneLine(error.message));
      throw error;
    }
    const hint = "holding the lock; press Ctrl-C to release it";
    const holding = program === null
      ? hold(cli, { held, stop, hint })
      : runWhileHeld(held, { command: program, stop });
    return await holding.finally(() => held.release().catch(noteUnreleased));
  },
});

export const elect = command({
  usage: ["NAME VALUE", "NAME --leader", "NAME --observe"],
  about: "take part in a leader election",
  details: [
    "Waits until it is elected, then leads until Ctrl-C. VALUE is what --leader and --observe print for this leader.",
  ],
  examples: [
    "dkv elect team/lead worker-7",
    "dkv elect team/lead --leader",
  ],
  synonyms: ["election"],
  flags: {
    ttl: HOLDER_TTL,
    leader: toggle("print the current leader and exit"),
    observe: toggle("print the leader whenever it changes"),
    ...DATABASE_FLAGS,
  },
  async run(cli) {
    const { ttl: ttlMs, leader, observe } = cli.flags;
    if (leader) cli.refuse(["observe"], "cannot be combined with --leader");
    const [name, value = ""] = leader || observe
      ? cli.expect("NAME")
      : cli.expect("NAME", "VALUE");
    using stop = new StopSignals();
    await using client = await connect(cli, { stop });
    const election = client.election(name);
    const signal = stop.abortSignal;
    if (leader) {
      const entry = await election.leader({ signal });
      if (entry === null) return notFound(`Election ${name} has no leader`);
      return await printLeader(cli, entry);
    }
    if (observe) {
      try {
        for await (const entry of election.observe({ signal })) {
          await printLeader(cli, entry);
        }
      } catch (error) {
        if (!signal.aborted) throw error;
      }
      return;
    }
    const waiting = election.campaign(value, defined({ signal, ttlMs }));
    const held = await noteWait(waiting, { client, name, value, verb: "led" });
    const hint = "elected; press Ctrl-C to resign";
    return await hold(cli, { held, stop, hint }).finally(() =>
      held.resign().catch(noteUnreleased)
    );
  },
});

function printLeader(cli: Invocation, entry: Entry | null): Promise<void> {
  // Like `dkv get`, `--leader` writes exactly the bytes of the value to a pipe.
  const isRaw = cli.given.has("leader") && !cli.out.isTerminal;
  return cli.printNow(
    { leader: entry && entryJson(entry), token: entry?.createRevision },
    entry === null ? dim("-") : isRaw ? entry.value : printable(entry.value),
  );
}

export const locks = command({
  usage: ["[PREFIX]"],
  about: "print the holders and waiters of locks",
  details: [
    "Also prints the leaders and candidates of elections, and the locks of etcd's clients. To end a lock, revoke its lease, which --json prints. The exit code is 1 if no lock is held.",
  ],
  examples: ["dkv lock jobs/nightly -- dkv locks jobs/"],
  flags: { ...PARTIAL_FLAG, ...DATABASE_FLAGS },
  async run(cli) {
    const prefix = prefixOf(cli);
    await using client = await connect(cli);
    const { locks: all, isComplete } = await new Admin(client).locks({
      prefix,
    });
    for (const { name, candidates } of all) {
      for (const [at, { lease, revision, holder }] of candidates.entries()) {
        const who = holder.length > 0 ? printable(holder) : `lease ${lease}`;
        const state = at === 0 ? "holds" : "waits";
        await cli.print(
          {
            ...bytesField("name", name),
            state,
            ...bytesField("holder", holder),
            lease: `${lease}`,
            revision,
          },
          `${printable(name)}\t${state}\t${who}\trevision ${revision}`,
        );
      }
    }
    if (!isComplete) {
      note("dkv: This list is incomplete. Choose a longer prefix");
    }
    if (all.length === 0) return notFound("No lock is held");
  },
});

/**
 * Waits for a lock or leadership. After a second, prints the current holder.
 *
 * @param options `name` is the name of the lock or election, `value` the value of this process, and
 * `verb` what the holder does: `held` or `led`.
 */
async function noteWait<T>(
  waiting: Promise<T>,
  { client, name, value, verb }: Record<"name" | "value" | "verb", string> & {
    client: Client;
  },
): Promise<T> {
  const ended = new AbortController();
  const { signal } = ended;
  const timer = setTimeout(async () => {
    const holder = await client.election(name).leader({ signal }).catch(
      (error) => {
        // Ignore a failure: if the cluster has a problem, the call that waits for the lock reports
        // or outlasts it.
        if (!signal.aborted && !(error instanceof DkvError)) throw error;
      },
    );
    // On a slow cluster, this process may already be the holder, and not have been told yet.
    if (!holder || signal.aborted || holder.text() === value) return;
    // Show the holder's value. If it has none, show the name of its program, which is in the key
    // after the lease id and a space.
    const who = holder.value.length > 0
      ? holder.value
      : holder.keyBytes.subarray(holder.key.indexOf(" ") + 1);
    note(`dkv: Waiting for ${name}, ${verb} by ${printable(who)}`);
  }, QUIET_MS);
  return await waiting.finally(() => {
    clearTimeout(timer);
    ended.abort();
  });
}

/** A failed release is only reported, because the protected work is already done. */
function noteUnreleased(error: unknown): void {
  if (!(error instanceof DkvError)) throw error;
  const reason = oneLine(error.message);
  note(`dkv: Could not release the lock, so it will expire: ${reason}`);
}

/** A lock or a leadership. Its signal is aborted when it is lost. */
type Held = Pick<Lock, "name" | "token" | "signal">;

/** If the lock is lost before the result is disposed of, prints that and calls `then`. */
function onLoss({ name, signal }: Held, then: () => void): Disposable {
  const listener = () => {
    const { reason } = signal;
    const why = reason instanceof Error ? reason.message : String(reason);
    note(`dkv: Lost ${name}: ${oneLine(why)}`);
    then();
  };
  if (signal.aborted) listener();
  signal.addEventListener("abort", listener);
  return {
    [Symbol.dispose]: () => signal.removeEventListener("abort", listener),
  };
}

/**
 * Prints the name and the token, then waits for a signal or until the lock is lost. `hint` is for a
 * user at a terminal.
 */
async function hold(
  cli: Invocation,
  { held, stop, hint }: { held: Held; stop: StopSignals; hint: string },
): Promise<number> {
  const { name, token } = held;
  await cli.printNow({ name, token }, `${bold(name)}\ttoken ${token}`);
  if (cli.out.isTerminal) note(hint);
  const ended = Promise.withResolvers<number>();
  stop.onSignal(() => ended.resolve(EXIT.done));
  using _ = onLoss(held, () => ended.resolve(EXIT.error));
  return await ended.promise;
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
      env: { DKV_LOCK_TOKEN: String(held.token) },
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
  using _ = onLoss(held, () => {
    signalTo(child, "SIGTERM");
    timer = setTimeout(() => signalTo(child, "SIGKILL"), TERMINATE_MS_MAX);
  });
  // In a terminal, Ctrl-C already sends SIGINT to the command as well.
  stop.onSignal((signal) => {
    const isSentToBoth = signal === "SIGINT" && Deno.stdin.isTerminal();
    if (!isSentToBoth) signalTo(child, signal);
  });
  const { code, signal } = await child.status;
  clearTimeout(timer);
  // Deno can't pass on the setting of `nohup`. In a session of its own, the command would outlast
  // a logout, but also the kill of the process group, and so run without the lock.
  if (signal === "SIGHUP" && stop.received === null) {
    const advice = "To outlast a logout, it needs its own nohup, after --";
    note(`dkv: ${command} was ended by SIGHUP. ${advice}`);
  }
  return held.signal.aborted ? EXIT.error : code;
}
