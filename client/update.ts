/**
 * Reads, changes and writes a value, and starts over if the key has changed meanwhile. The waiting
 * updates of a key run one after the other and share one transaction, so they never conflict with
 * each other.
 *
 * ```text
 *   waiting ─▶ get ─▶ change, change … ─▶ check and write ─▶ all settled
 *                       ▲                       │ conflict      │ more updates
 *                       └───────────────────────┴───────────────┘
 * ```
 *
 * A write tells what the key holds afterwards, even after a conflict. So a busy key takes one round
 * trip for each round. If the key has changed again by then, the next check fails.
 *
 * The updates share a turn on their key (`turns.ts`), so later writes wait for them.
 *
 * @module
 */

import { DkvError, hasCode, OutcomeUnknownError } from "../base/errors.ts";
import { type CallOptions, checkBytes } from "./arguments.ts";
import { Deadline } from "./transport/deadline.ts";
import { watchDeadlines } from "./transport/deadline_watcher.ts";
import { type Key, nameOf, toBytes, type Value } from "./keys.ts";
import type { Operation } from "./operation.ts";
import type { Requests } from "./requests.ts";
import type { Entry } from "./result.ts";
import type { Shard } from "./shards.ts";
import { type Turn } from "./turns.ts";
import { attend, keepRequestAlive } from "./transport/worker_requests.ts";

/**
 * Computes the new value of a key from the current value, which is null if the key doesn't exist.
 */
export type Updater = (current: Uint8Array | null) => Value | Promise<Value>;

/** What a key holds; null if it doesn't exist. */
type Held = Pick<Entry, "value" | "modRevision" | "lease"> | null;

/**
 * Writes a value if its key still has the `modRevision` of `old`. Returns whether the write
 * succeeded and, if the writer knows it, what the key holds.
 *
 * @internal
 */
export type UpdateWriter = (
  write: { key: Key; old: Held; value: Uint8Array },
  options: CallOptions,
) => Promise<{ succeeded: boolean; held?: Held }>;

interface Update {
  readonly change: Updater;
  /** For a view with indexes. Only updates with the same writer share a write. */
  readonly writer: UpdateWriter | undefined;
  /** The key for `writer`, without the prefix of its view. */
  readonly key: Key;
  readonly turn: Turn;
  /** True once a shared write has failed with one of `VALUE_ERRORS`. */
  isAlone?: boolean;
  readonly result: PromiseWithResolvers<Uint8Array>;
  /** By `performance.now()`. */
  readonly startMs: number;
  /** By the same clock; undefined without a timeout of its own. */
  readonly endMs: number | undefined;
  readonly deadline: Deadline;
  state: "waiting" | "writing" | "over";
}

/**
 * After this time, other calls stop waiting for an update: it has conflicts, or its `change` hangs
 * or waits for them.
 */
const PATIENCE_MS = 1000;
/** After this time, later writes stop waiting for a `change`: it may have made one of them. */
const TURN_MS = 10;
/** Only one update of a shared write may have caused these errors. */
const VALUE_ERRORS = [
  "UNIQUE_VIOLATION",
  "VALUE_TOO_LARGE",
  "REQUEST_TOO_LARGE",
  "QUOTA_EXCEEDED",
] as const;
/**
 * A larger value may exceed the limit of the cluster, so no other `change` gets it before it is
 * written.
 */
const SHARED_BYTES_MAX = 1024 * 1024;
/**
 * A round takes no further `change` after this time: the longer it is, the more likely is a
 * conflict.
 */
const ROUND_MS = 50;

/** The updates that wait for their turn in each store, by their key in Latin-1. */
const queues = new WeakMap<Shard, Map<string, Update[]>>();

/** @internal */
export async function update(
  requests: Requests,
  key: Key,
  { change, writer, timeoutMs, signal }: CallOptions & {
    change: Updater;
    writer?: UpdateWriter | undefined;
  },
): Promise<Uint8Array> {
  signal?.throwIfAborted();
  const result = Promise.withResolvers<Uint8Array>();
  const startMs = performance.now();
  const deadline = new Deadline({ timeoutMs, signal });
  // The program may reuse its buffer.
  if (typeof key !== "string") key = new Uint8Array(key);
  const turn = requests.shards.turns.share([requests.prefix.key(key)]);
  const one: Update = {
    change,
    writer,
    key,
    turn,
    result,
    startMs,
    endMs: timeoutMs && startMs + timeoutMs,
    deadline,
    state: "waiting",
  };
  const forTurn = requests.deadline({ timeoutMs });
  turn.ready.then(() => {
    forTurn.left(); // Otherwise, the timeouts of waiting updates would add up during an outage.
    enqueue(requests.withTurn, key, [one]);
  }).catch((error) => settle(one, { error }));
  try {
    const hasLimits = timeoutMs !== undefined || signal !== undefined;
    const { promise } = result;
    return await (hasLimits ? deadline.wait(promise) : attend(promise));
  } catch (error) {
    throw one.state === "writing" ? new OutcomeUnknownError(error) : error;
  } finally {
    one.state = "over";
    turn.end();
  }
}

/** Adds updates to the queue of their key, and serves the queue if it is new. */
function enqueue(requests: Requests, key: Key, added: Update[]): void {
  const fullKey = requests.prefix.key(key);
  const shard = requests.shardOf(fullKey);
  const updates = queues.get(shard) ?? new Map<string, Update[]>();
  queues.set(shard, updates);
  const name = nameOf(fullKey);
  const waiting = updates.get(name);
  if (waiting !== undefined) return added.forEach((one) => waiting.push(one));
  updates.set(name, added);
  const release = () => updates.get(name) === added && updates.delete(name);
  const handOver = (others: Update[]) => {
    release();
    enqueue(requests, key, [...others, ...added.splice(0)]);
  };
  keepRequestAlive((async () => {
    let round: Update[] = [];
    let held: Held | undefined;
    const { timeoutMs } = requests.connections;
    const timeouts = new Timeouts(timeoutMs, () => [...round, ...added]);
    while (true) {
      round = [...round, ...added.splice(0)]
        .filter(({ state }) => state !== "over");
      if (round.length === 0) return release();
      const options = { round, added, held, timeouts, handOver };
      held = await attempt(requests, key, options)
        .catch((error) => void round.forEach((one) => settle(one, { error })));
      // The callers that have just got their results can join the next round.
      await new Promise<void>((go) =>
        requests.connections.atEndOfIteration(go)
      );
    }
  })());
}

type Outcome = { value: Uint8Array } | { error: unknown };

function settle(one: Update, outcome: Outcome): void {
  one.state = "over";
  if ("value" in outcome) one.result.resolve(outcome.value);
  else one.result.reject(outcome.error);
}

interface Round {
  readonly round: Update[];
  /** The updates that wait for the next round. */
  readonly added: readonly Update[];
  /** What the previous round has left in the key, if that is known. */
  readonly held: Held | undefined;
  readonly timeouts: Timeouts;
  /** Takes the updates that a slow update holds up. */
  handOver(others: Update[]): void;
}

/** Calls the first updates of a round, each with the result of the update before it. */
async function changeAll(
  value: Uint8Array | null,
  { round, added, handOver }: Round,
): Promise<Outcome[]> {
  const outcomes: Outcome[] = [];
  let calledMs = performance.now();
  const endMs = calledMs + ROUND_MS;
  let timer: ReturnType<typeof setInterval> | undefined;
  const checkProgress = () => {
    for (const { turn } of [...round, ...added]) turn.end();
    if (performance.now() < calledMs + PATIENCE_MS) return;
    clearInterval(timer);
    const [slow] = round.splice(outcomes.length, 1);
    handOver(round.splice(0, Infinity, slow!));
  };
  const { writer, isAlone } = round[0]!;
  for (const { change, writer: own } of round) {
    if (own !== writer) break;
    try {
      let next = change(value && new Uint8Array(value));
      // A synchronous `change` can't be interrupted, and a timer costs more than most such
      // functions.
      if (typeof next !== "string" && !(next instanceof Uint8Array)) {
        timer ??= setInterval(checkProgress, TURN_MS);
        next = await next;
      }
      checkBytes("The result of change", next);
      value = new Uint8Array(toBytes(next));
      outcomes.push({ value });
    } catch (error) {
      outcomes.push({ error });
    }
    calledMs = performance.now();
    const isLarge = value !== null && value.length > SHARED_BYTES_MAX;
    if (isAlone || isLarge || calledMs > endMs) break;
  }
  clearInterval(timer);
  return outcomes;
}

/**
 * Settles the updates of a round, unless there is a conflict. Returns what the key holds, if the
 * writer reports it.
 */
async function attempt(
  requests: Requests,
  key: Key,
  options: Round,
): Promise<Held | undefined> {
  const { round, held, timeouts } = options;
  const get = () => timeouts.send(round, (limits) => requests.get(key, limits));
  const entry = held === undefined ? await get() : held;
  for (const one of round.splice(0)) if (one.state !== "over") round.push(one);
  const { length } = round;
  if (length === 0) return;
  const outcomes = await changeAll(entry?.value ?? null, options);
  // The value must not include the change of an update that was handed over, or has timed out.
  const changed = round.slice(0, outcomes.length);
  changed.forEach(checkTime);
  const isIntact = round.length === length &&
    changed.every(({ state }) => state !== "over");
  if (!isIntact) return;
  // An error counts only if `change` got the current value. The write checks that; without a write,
  // a get does.
  const settleAll = () =>
    changed.forEach((one, at) => settle(one, outcomes[at]!));
  const last = outcomes.findLast((one) => "value" in one);
  if (last === undefined) {
    const now = held === undefined ? entry : await get();
    if (now?.modRevision === entry?.modRevision) settleAll();
    return;
  }
  const { writer, key: own } = round[0]!;
  const write = { key: writer ? own : key, old: entry, value: last.value };
  for (const one of changed) one.state = "writing";
  const startMs = performance.now();
  const written = await timeouts
    .send(changed, (limits) => (writer ?? writerOf(requests))(write, limits))
    .catch((error) => {
      const isShared = changed.length > 1 && hasCode(error, ...VALUE_ERRORS);
      for (const one of changed) {
        if (isShared) one.isAlone = true;
        else settle(one, { error });
      }
    });
  for (const one of changed) if (one.state !== "over") one.state = "waiting";
  if (written?.succeeded) settleAll();
  else {
    for (const one of round) {
      one.deadline.noteConflict(startMs);
      checkTime(one);
      if (startMs > one.startMs + PATIENCE_MS) one.turn.end();
    }
  }
  return written?.held;
}

function checkTime(one: Update): void {
  if (one.endMs === undefined) return;
  try {
    one.deadline.left();
  } catch (error) {
    settle(one, { error });
  }
}

function writerOf(requests: Requests): UpdateWriter {
  return async ({ key, old, value }, options) => {
    const { modRevision = 0, lease = 0n } = old ?? {};
    // Renewing a TTL makes no new revision, so a put with the old lease could undo a renewal.
    const write: Operation = lease === 0n
      ? { type: "put", key, value }
      : { type: "modify", function: "set", key, operand: value };
    const { succeeded, revision, results: [result] } = await requests.transact({
      compares: [{ key, modRevision }],
      then: [write],
      else: [{ type: "get", key }],
    }, options);
    // A caller gets `value`, and may change its bytes.
    const held = result?.type === "get"
      ? result.entry
      : { value: new Uint8Array(value), modRevision: revision, lease };
    return { succeeded, held };
  };
}

/**
 * Keeps the timeouts of updates apart although they share requests. For an update without a
 * timeout, the default of the client limits each wait for a response, but neither its `change` nor
 * its conflicts.
 */
class Timeouts {
  readonly #defaultMs: number;
  readonly #waiting: () => readonly Update[];
  /** When the first request without a response was sent, by `performance.now()`. */
  #silentSinceMs = Infinity;

  constructor(defaultMs: number, waiting: () => readonly Update[]) {
    this.#defaultMs = defaultMs;
    this.#waiting = waiting;
  }

  /** Sends a request that lasts as long as the most patient of its updates waits. */
  async send<Result>(
    updates: readonly Update[],
    request: (limits: CallOptions) => Promise<Result>,
  ): Promise<Result> {
    const nowMs = performance.now();
    this.#silentSinceMs = Math.min(this.#silentSinceMs, nowMs);
    let endMs = nowMs + 1;
    for (const one of updates) endMs = Math.max(endMs, this.#endOf(one));
    const response = request({ timeoutMs: endMs - nowMs });
    const firstEndMs = this.#silentSinceMs + this.#defaultMs;
    if (endMs > firstEndMs) {
      const stop = watchDeadlines((ms) => ms > firstEndMs && this.#expire(ms));
      response.then(stop, stop);
    }
    const result = await response;
    this.#silentSinceMs = Infinity;
    return result;
  }

  /** Fails the updates that have waited too long for a request with a longer timeout. */
  #expire(nowMs: number): void {
    const text = `No response arrived within ${this.#defaultMs} ms`;
    for (const one of this.#waiting()) {
      if (one.state === "over" || nowMs < this.#endOf(one)) continue;
      one.result.reject(new DkvError("DEADLINE_EXCEEDED", text));
    }
  }

  #endOf({ startMs, endMs }: Update): number {
    return endMs ?? Math.max(startMs, this.#silentSinceMs) + this.#defaultMs;
  }
}
