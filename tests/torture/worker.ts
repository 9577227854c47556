/**
 * A client process of `deno task torture`. It runs several clients, each with one operation at a
 * time, and watches, all through the client library. It reads orders from standard input and writes
 * records to standard output, both as JSON lines.
 *
 * It writes the record of a call before it makes the call. So if it is killed, the records include
 * every operation that may have taken effect.
 *
 * @module
 */

import {
  type Cache,
  connect,
  DkvError,
  type Entry,
  type Keyspace,
  type Mirror,
} from "../../client/client.ts";
import { unreachable } from "../../base/errors.ts";
import { LowLevel, type TransactResult } from "../../client/low_level.ts";
import { databaseOf, keyspaceOf } from "./keyspaces.ts";
import { Random } from "../sim/random.ts";
import {
  type Account,
  accountKey,
  ACCOUNTS,
  balanceOf,
  BANKS,
  COUNTER_KEYS,
  END,
  type Event,
  eventOf,
  type Outcome,
  REGISTERS,
  type Request,
  type Response,
  SUMS,
  type WorkerRecord,
} from "./record.ts";
import { setTimeout as delay } from "node:timers/promises";
import { linesOf } from "../harness/lines.ts";

/** The first argument, as JSON. */
export interface Plan {
  /** Unique in a run. */
  readonly name: string;
  readonly seed: number;
  readonly keyspace: string;
  /** The endpoints of each client. The client library mostly chooses the leader among them. */
  readonly clients: readonly (readonly string[])[];
  /** The maximum pause between two operations of a client. */
  readonly pauseMsMax: number;
  /** The prefix that each client watches, or null. */
  readonly watches: readonly (string | null)[];
}

/** A line of standard input. */
export type Order =
  | { readonly type: "ping" }
  /** Switch to new registers and banks. The clients start with the first such order. */
  | { readonly type: "epoch"; readonly epoch: number }
  /** Finish after one more acknowledged write of each client. */
  | { readonly type: "settle" };

/** A line of standard output. */
export type Line =
  | WorkerRecord
  | { readonly t: "pong"; readonly at: number }
  | { readonly t: "settled" }
  /** A watch has delivered the last write. */
  | { readonly t: "watched" };

const REGISTER_KEYS = 3;
/** The percentage of reads among the register operations of clients that use any node. */
const READS = 40;
/** The same for clients that use a single node, where stale reads are most likely. */
const READS_BOUND = 75;
/** The percentage of local reads among the reads of registers, in a client with a cache. */
const LOCAL_READS = 40;
const STALE_MS_MAX = 1000;
const TIMEOUT_MS_MIN = 1000;
const TIMEOUT_MS_MAX = 5000;
const CONNECT_PAUSE_MS = 200;
/** Watch events are written in batches, at this interval. */
const FLUSH_MS = 50;

const encoder = new TextEncoder();

function write(line: Line): void {
  let bytes = encoder.encode(`${JSON.stringify(line)}\n`);
  while (bytes.length > 0) bytes = bytes.subarray(Deno.stdout.writeSync(bytes));
}

/** Shared by all clients of this process. */
const state = { epoch: 0, settling: false };

/** Retries until it is connected. */
async function connectEventually(
  endpoints: readonly string[],
  { keyspace, timeoutMs }: { keyspace: string; timeoutMs: number },
): Promise<Keyspace> {
  const database = databaseOf(keyspace);
  while (true) {
    try {
      const client = await connect(endpoints, { database, timeoutMs });
      return keyspaceOf(client, keyspace);
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      await delay(CONNECT_PAUSE_MS);
    }
  }
}

/** A client that runs one operation at a time. */
class Sequence {
  readonly #kv: Keyspace;
  readonly #name: string;
  readonly #random: Random;
  /** The percentage of reads among its register operations. */
  readonly #reads: number;
  #operations = 0;
  /** The latest value that it has read from each register. */
  readonly #seen = new Map<string, string>();
  readonly #cache: Cache | undefined;
  /** A client with a mirror uses it instead of the cache, unless it is stale. */
  #mirror: Mirror | undefined;
  /** For each local copy and register: the revision of the last own write or local read. */
  readonly #floors = {
    cache: new Map<string, number>(),
    mirror: new Map<string, number>(),
  };

  constructor(
    kv: Keyspace,
    { name, seed, reads }: { name: string; seed: number; reads: number },
  ) {
    this.#kv = kv;
    this.#reads = reads;
    this.#name = name;
    this.#random = new Random(seed, name);
    const options = { staleMsMax: STALE_MS_MAX };
    // Only some clients have local copies, whose confirmations load the nodes.
    if (this.#random.below(2) > 0) return;
    this.#cache = kv.cache(REGISTERS, options);
    if (this.#random.below(3) > 0) return;
    kv.mirror(REGISTERS, options).then((one) => this.#mirror = one, () => {});
  }

  async run(pauseMsMax: number): Promise<void> {
    while (!state.settling) {
      await this.#step();
      await delay(this.#random.between(1, pauseMsMax));
    }
    // After all faults have ended, every client must be served again.
    while (await this.#put(COUNTER_KEYS[0]) === null) await delay(20);
    write({ t: "settled" });
  }

  async #step(): Promise<void> {
    const draw = this.#random.below(100);
    if (draw < 50) await this.#useRegister();
    else if (draw < 75) await this.#useBank();
    else if (draw < 90) await this.#count();
    else await this.#do(() => ({ type: "add", sum: `${SUMS}${this.#name}` }));
  }

  async #useRegister(): Promise<void> {
    const number = this.#random.below(REGISTER_KEYS);
    const key = `${REGISTERS}${state.epoch}/${number}`;
    const draw = this.#random.below(100);
    if (this.#random.below(100) < this.#reads) {
      const isLocal = this.#cache !== undefined &&
        this.#random.below(100) < LOCAL_READS;
      const response = await this.#do(() => ({ type: "get", key }), isLocal);
      if (response?.type === "got") this.#seen.set(key, response.value);
    } else if (draw < 45) await this.#put(key);
    else if (draw < 60) await this.#do(() => ({ type: "delete", key }));
    else {
      const expected = this.#seen.get(key) ?? "";
      await this.#do((value) => ({
        type: "compareAndSet",
        key,
        expected,
        value,
      }));
    }
    if (this.#seen.size > 2 * REGISTER_KEYS) this.#seen.clear();
  }

  async #useBank(): Promise<void> {
    const bank = String(state.epoch);
    const list = this.#random.below(5) === 0;
    const response = await this.#do(() => ({ type: "balances", bank, list }));
    if (response?.type !== "balances") return;
    const numbers = Array.from({ length: ACCOUNTS }, (_, at) => at);
    const [from = 0, to = 0] = this.#random.sample(numbers, 2);
    const amount = this.#random.between(1, 50);
    const [source, target] = [response.accounts[from]!, response.accounts[to]!];
    await this.#do((name) => ({
      type: "transfer",
      bank,
      accounts: [from, to],
      modRevisions: [source[1], target[1]],
      values: [
        `${balanceOf(source[0]) - amount} ${name}`,
        `${balanceOf(target[0]) + amount} ${name}`,
      ],
    }));
  }

  async #count(): Promise<void> {
    const [puts, sets] = COUNTER_KEYS;
    if (this.#random.below(2) === 0) {
      await this.#put(puts);
      return;
    }
    const response = await this.#do(() => ({ type: "get", key: sets }));
    if (response?.type !== "got") return;
    const { modRevision } = response;
    await this.#do((value) => ({
      type: "increment",
      key: sets,
      modRevision,
      value,
    }));
  }

  #put(key: string): Promise<Response | null> {
    return this.#do((value) => ({ type: "put", key, value }));
  }

  /**
   * Runs and records an operation. `request` gets its id, which is also a unique value to write. A
   * local read must be right for a moment within its bound, so its record says that it began that
   * much earlier.
   */
  async #do(
    request: (name: string) => Request,
    isLocal = false,
  ): Promise<Response | null> {
    const op = `${this.#name}-${++this.#operations}`;
    const sent = request(op);
    const at = performance.now() - (isLocal ? STALE_MS_MAX : 0);
    write({ t: "call", op, at, request: sent });
    const performed = isLocal && sent.type === "get"
      ? this.#readLocally(sent.key)
      : this.#perform(sent);
    const outcome = await performed.then(
      (response): Outcome => ({ type: "ok", response }),
      toOutcome,
    );
    write({ t: "return", op, at: performance.now(), outcome });
    if (outcome.type !== "ok") return null;
    const { response } = outcome;
    const isWrite = response.type === "put" ||
      (response.type === "deleted" && response.deleted > 0);
    for (const floors of Object.values(this.#floors)) {
      if (isWrite && "key" in sent) floors.set(sent.key, response.revision);
    }
    return response;
  }

  /** Throws if the read goes back, or misses a write of this client. */
  async #readLocally(key: string): Promise<Response> {
    const name = key.slice(REGISTERS.length);
    const mirror = this.#mirror?.isStale === false ? this.#mirror : null;
    const floors = this.#floors[mirror ? "mirror" : "cache"];
    const entry = mirror ? mirror.get(name) : await this.#cache!.get(name);
    const [modRevision, floor] = [
      entry?.modRevision ?? 0,
      floors.get(key) ?? 0,
    ];
    if (entry !== null && modRevision < floor) {
      throw new Error(`${key} went back from ${floor} to ${modRevision}`);
    }
    floors.set(key, Math.max(floor, modRevision));
    return { type: "got", value: textOf(entry), modRevision };
  }

  async #perform(request: Request): Promise<Response> {
    const kv = this.#kv;
    switch (request.type) {
      case "get": {
        const entry = await kv.get(request.key);
        const modRevision = entry?.modRevision ?? 0;
        return { type: "got", value: textOf(entry), modRevision };
      }
      case "put": {
        const returnPrevious = this.#random.below(2) === 0;
        const result = await kv.put(request.key, request.value, {
          returnPrevious,
        });
        const { revision, version, previous } = result;
        const more = returnPrevious ? { previous: textOf(previous) } : {};
        return { type: "put", revision, version, ...more };
      }
      case "delete": {
        const { revision = 0, deleted, previous } = await kv.delete(
          request.key,
          {
            returnPrevious: true,
          },
        );
        const [entry = null] = previous;
        return { type: "deleted", revision, deleted, previous: textOf(entry) };
      }
      case "compareAndSet":
      case "increment":
        return await compareAndPut(kv, request);
      case "add":
        return { type: "added", value: await kv.increment(request.sum) };
      case "balances":
        return await readBalances(kv, request);
      case "transfer":
        return await transfer(kv, request, this.#random.below(2) === 0);
      case "mark":
        throw new Error("Workers can't write marks");
      default:
        unreachable(request);
    }
  }
}

function textOf(entry: Entry | null): string {
  return entry === null ? "" : entry.text();
}

/** The client library guarantees that an operation whose error has `noEffect` had none. */
function toOutcome(error: unknown): Outcome {
  if (!(error instanceof DkvError)) {
    const message = (error as Error).stack ?? String(error);
    return { type: "unknown", code: "THROWN", message };
  }
  const { code, message, noEffect } = error;
  return { type: noEffect ? "failed" : "unknown", code, message };
}

async function compareAndPut(
  kv: Keyspace,
  request: Extract<Request, { type: "compareAndSet" | "increment" }>,
): Promise<Response> {
  const { key, value } = request;
  const compare = request.type === "increment"
    ? { key, modRevision: request.modRevision }
    : request.expected === ""
    ? { key, version: 0 }
    : { key, value: request.expected };
  const { storeRevision: revision, succeeded, results } = await new LowLevel(kv)
    .transact({
      compares: [compare],
      then: [{ type: "put", key, value }],
    });
  const [put] = results;
  const version = put?.type === "put" ? put.version : 0;
  return { type: "compared", revision, succeeded, version };
}

function keysOf(bank: string): string[] {
  return Array.from({ length: ACCOUNTS }, (_, at) => accountKey(bank, at));
}

function accountOf(entry: Entry | null): Account {
  return [textOf(entry), entry?.modRevision ?? 0];
}

/** The accounts that the gets of a transaction have read. */
function accountsOf(
  { results }: TransactResult,
): Account[] {
  return results.flatMap((one) =>
    one.type === "get" ? [accountOf(one.entry)] : []
  );
}

async function readBalances(
  kv: Keyspace,
  { bank, list }: Extract<Request, { type: "balances" }>,
): Promise<Response> {
  if (list) {
    const all = await Array.fromAsync(kv.list({ prefix: `${BANKS}${bank}/` }));
    const accounts = keysOf(bank).map((key) =>
      accountOf(all.find((one) => one.key === key) ?? null)
    );
    return { type: "balances", revision: 0, accounts };
  }
  const read = await new LowLevel(kv).transact({
    then: keysOf(bank).map((key) => ({ type: "get", key })),
  });
  const revision = read.storeRevision;
  return { type: "balances", revision, accounts: accountsOf(read) };
}

/** Compares revisions, and with `compareMore` also versions, which must give the same result. */
async function transfer(
  kv: Keyspace,
  request: Extract<Request, { type: "transfer" }>,
  compareMore: boolean,
): Promise<Response> {
  const { bank, accounts, modRevisions, values } = request;
  const keys = accounts.map((account) => accountKey(bank, account));
  const result = await new LowLevel(kv).transact({
    compares: keys.flatMap((key, at) => {
      const modRevision = modRevisions[at]!;
      if (!compareMore) return [{ key, modRevision }];
      // The second comparison is redundant.
      return [
        { key, modRevision },
        modRevision === 0
          ? { key, version: 0 }
          : { key, version: 0, relation: "greater" as const },
      ];
    }),
    then: keys.map((key, at) => ({ type: "put", key, value: values[at]! })),
    else: keysOf(bank).map((key) => ({ type: "get", key })),
  });
  const { storeRevision: revision, succeeded } = result;
  return {
    type: "transferred",
    revision,
    succeeded,
    accounts: accountsOf(result),
  };
}

/** Watches a prefix until the last write. */
async function follow(
  kv: Keyspace,
  { watch, prefix }: { watch: string; prefix: string },
): Promise<void> {
  const changes = kv.watch({ prefix });
  let events: Event[] = [];
  const flush = () => {
    if (events.length > 0) write({ t: "events", watch, events });
    events = [];
  };
  const timer = setInterval(flush, FLUSH_MS);
  try {
    write({ t: "watch", watch, prefix, from: await changes.started() });
    for await (const change of changes) {
      events.push(eventOf(change));
      if (change.key === `${prefix}${END}`) break;
    }
    flush();
    write({ t: "watched" });
  } catch (error) {
    flush();
    write({ t: "watchEnded", watch, error: String(error) });
  } finally {
    clearInterval(timer);
  }
}

async function start(plan: Plan): Promise<void> {
  const { seed, keyspace } = plan;
  const random = new Random(seed, plan.name);
  await Promise.all(plan.clients.map(async (endpoints, at) => {
    const timeoutMs = random.between(TIMEOUT_MS_MIN, TIMEOUT_MS_MAX);
    const shuffled = random.sample(endpoints, Infinity);
    const kv = await connectEventually(shuffled, { keyspace, timeoutMs });
    const prefix = plan.watches[at] ?? null;
    const name = `${plan.name}.${at}`;
    const reads = endpoints.length > 1 ? READS : READS_BOUND;
    await Promise.all([
      prefix === null ? null : follow(kv, { watch: `${name}/watch`, prefix }),
      new Sequence(kv, { name, seed, reads }).run(plan.pauseMsMax),
    ]);
  }));
}

let running: Promise<void> | undefined;
for await (const line of linesOf(Deno.stdin.readable)) {
  const order: Order = JSON.parse(line);
  if (order.type === "ping") write({ t: "pong", at: performance.now() });
  else if (order.type === "settle") state.settling = true;
  else {
    state.epoch = order.epoch;
    running ??= start(JSON.parse(Deno.args[0]!));
  }
}
Deno.exit();
