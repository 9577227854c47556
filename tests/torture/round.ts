/**
 * Runs one round of the torture test: starts a cluster and clients, injects faults for a while,
 * repairs everything, and checks the records.
 *
 * ```text
 *   start ▸ load and faults ▸ heal ▸ each client is served ▸ last write ▸ replicas are equal
 *         ▸ watches are complete ▸ read the history of each node ▸ check
 * ```
 *
 * @module
 */

import { type Client, connect, type Keyspace } from "../../client/client.ts";
import type { Settings } from "../../base/config.ts";
import { eventually, TestCluster } from "../harness/cluster.ts";
import { tempDir } from "../harness/needs.ts";
import type { Random } from "../sim/random.ts";
import { SmallDisks } from "../harness/small_disks.ts";
import { Availability } from "./availability.ts";
import { ClientProcesses } from "./client_processes.ts";
import { checkRecords, type CheckResult } from "./checker.ts";
import { Databases, DEFAULT } from "./databases.ts";
import { databaseOf, keyspaceOf } from "./keyspaces.ts";
import { Memory } from "../harness/memory.ts";
import {
  type Deck,
  type FaultKind,
  Nemesis,
  NEW_NODES_MAX,
  sleep,
} from "./nemesis.ts";
import {
  BANKS,
  COUNTER_KEYS,
  COUNTERS,
  END,
  type Event,
  REGISTERS,
  type Request,
  ROOT,
  type TortureRecord,
} from "./record.ts";
import { NodeOutput } from "./node_output.ts";

export interface RoundOptions {
  readonly round: number;
  readonly nodes: number;
  /** The databases of the clients, `default` among them. */
  readonly databases: readonly string[];
  readonly settings: Partial<Settings>;
  /** Store the data of each node on a small file system, to test full disks. */
  readonly smallDisks: boolean;
  readonly loadMs: number;
  readonly seed: number;
  readonly random: Random;
  readonly deck: Deck;
  readonly isSelected: (kind: FaultKind) => boolean;
  readonly onRecord: (record: TortureRecord) => void;
  /** Receives all resources of the round. The caller must dispose of it. */
  readonly stack: AsyncDisposableStack;
  /** Ends the load early. */
  readonly signal: AbortSignal;
}

export interface RoundResult {
  readonly checkResult: CheckResult;
  readonly faults: ReadonlyMap<FaultKind, number>;
  readonly longestMs: number;
  readonly longestUntouchedMs: number;
  /** The highest memory of a node. Null on systems without `/proc`. */
  readonly highestMib: number | null;
  readonly elections: number;
  readonly snapshots: number;
  /** The latest output of the nodes. */
  readonly output: string;
}

const WORKERS = 3;
const DISK_BYTES = 256 * 1024 * 1024;
/** The time limit for each client to be served after all faults have ended. */
const SERVED_MS_MAX = 20_000;
const WATCHED_MS_MAX = 20_000;
const HISTORY_MS_MAX = 60_000;
const EVENTS_PER_RECORD = 500;
/** The limit for the resident memory of a node. */
export const MEMORY_MIB_MAX = 512;

/**
 * Runs a round. Rejects only if it can't start; all other problems are violations in the result.
 */
export async function runRound(options: RoundOptions): Promise<RoundResult> {
  const { stack, round, nodes, databases, settings } = options;
  const records: TortureRecord[] = [];
  const record = (one: TortureRecord) => {
    records.push(one);
    options.onRecord(one);
  };
  record({ t: "round", round, nodes, databases, settings });
  const running = await RunningRound.start(options, record);
  stack.use(running);
  await running.load();
  await running.finish();
  const result = running.result(checkRecords(records));
  record({ t: "end", round });
  return result;
}

/** The processes of a round. */
class RunningRound implements AsyncDisposable {
  readonly #options: RoundOptions;
  readonly #record: (record: TortureRecord) => void;
  readonly #cluster: TestCluster;
  readonly #clientProcesses: ClientProcesses;
  readonly #databases: Databases;
  readonly #nemesis: Nemesis;
  readonly #memory: Memory;
  readonly #nodeOutput: NodeOutput;
  readonly #availability: Availability;
  readonly #faults: Map<FaultKind, number>;
  readonly #clients: Client[] = [];
  #marks = 0;

  private constructor(
    parts: {
      options: RoundOptions;
      record: (record: TortureRecord) => void;
      cluster: TestCluster;
      clientProcesses: ClientProcesses;
      databases: Databases;
      disks: SmallDisks | null;
      availability: Availability;
    },
  ) {
    const { options, record, cluster, clientProcesses, databases } = parts;
    const { disks, availability } = parts;
    this.#options = options;
    this.#record = record;
    this.#cluster = cluster;
    this.#clientProcesses = clientProcesses;
    this.#databases = databases;
    this.#availability = availability;
    const faults = new Map<FaultKind, number>();
    this.#faults = faults;
    const onViolation = (text: string) => this.#violate("faults", text);
    this.#nemesis = new Nemesis({
      cluster,
      clientProcesses,
      databases,
      disks,
      availability,
      random: options.random,
      onViolation,
      onStart: (id) => this.#nodeOutput.follow(id),
      onFault: (kind, text) => {
        faults.set(kind, (faults.get(kind) ?? 0) + 1);
        record({ t: "fault", at: performance.now(), kind, text });
      },
      onMore: (kind, text) => {
        record({ t: "fault", at: performance.now(), kind, text });
      },
    });
    this.#nodeOutput = new NodeOutput(cluster, {
      onViolation: (text) => this.#violate("nodes have no bugs", text),
      onLine: (node, text) =>
        record({ t: "line", at: performance.now(), node, text }),
      isDamaged: (id) => this.#nemesis.damaged.has(id),
    });
    for (const id of cluster.ids) this.#nodeOutput.follow(id);
    this.#memory = new Memory(() =>
      cluster.running().map((id) => cluster.node(id).pid)
    );
  }

  /** Starts all processes. Adds each of them to `options.stack` immediately. */
  static async start(
    options: RoundOptions,
    record: (record: TortureRecord) => void,
  ): Promise<RunningRound> {
    const { stack, nodes, settings, seed, round, random } = options;
    const ids = Array.from({ length: nodes }, (_, at) => `node${at + 1}`);
    let disks: SmallDisks | null = null;
    if (options.smallDisks) {
      const dir = stack.use(await tempDir());
      disks = stack.use(new SmallDisks(dir.path, { ids, bytes: DISK_BYTES }));
    }
    const small = disks;
    const starting = TestCluster.start({
      nodes,
      proxied: true,
      spares: NEW_NODES_MAX,
      settings,
      ...(small === null ? {} : { dataDir: (id) => small.dataDir(id) }),
    });
    // Also stop a cluster that is still starting.
    stack.defer(async () => {
      const cluster = await starting.catch(() => null);
      await cluster?.[Symbol.asyncDispose]();
    });
    const cluster = await starting;
    const names = options.databases;
    const databases = new Databases(cluster, { names, random });
    await databases.create();
    const availability = new Availability(nodes, performance.now());
    const clientProcesses = stack.use(
      await ClientProcesses.start({
        cluster,
        workers: Math.max(WORKERS, names.length),
        databases: names,
        name: `r${round}`,
        seed,
        onRecord: record,
        onAcknowledged: (atMs, database) => {
          if (database === DEFAULT) availability.acknowledged(atMs);
        },
      }),
    );
    const parts = {
      options,
      record,
      cluster,
      clientProcesses,
      databases,
      disks,
      availability,
    };
    return new RunningRound(parts);
  }

  /** Runs clients and faults for `loadMs`, then repairs everything. */
  async load(): Promise<void> {
    const { deck, isSelected, loadMs, signal } = this.#options;
    const faults = this.#nemesis.run(deck, isSelected);
    await Promise.race([faults, sleep(loadMs, signal)]);
    this.#nemesis.end();
    await faults;
    await this.#try("all nodes start again", () => this.#nemesis.heal());
  }

  /** Waits until clients and watches are complete, and reads the history of each node. */
  async finish(): Promise<void> {
    const settled = await this.#try(
      "clients are served again",
      () => this.#clientProcesses.settle(SERVED_MS_MAX),
    );
    this.#availability.acknowledged(performance.now());
    const { failure } = this.#clientProcesses;
    if (failure !== null) this.#violate("clients don't crash", failure);
    // No client may write after the last write of the history.
    if (!settled) await this.#clientProcesses.killAll();
    const { names } = this.#databases;
    const marked = new Set<string>();
    for (const name of names) {
      const isMarked = await this.#try(
        `the last write to ${name} is acknowledged`,
        async () => {
          // This key is written last, so a watch that has delivered it is complete.
          const parts = [BANKS, COUNTERS, REGISTERS];
          await this.#mark(name, parts.map((part) => `${part}${END}`));
          await this.#mark(name, [`${ROOT}${END}`]);
        },
      );
      if (isMarked) marked.add(name);
      await this.#try(`replicas of ${name} are equal`, async () => {
        const replicas = await this.#databases.replicas(name);
        await this.#cluster.agreed(name, replicas);
      });
    }
    if (settled && marked.size === names.length) {
      await this.#try(
        "watches are complete",
        () => this.#clientProcesses.watched(WATCHED_MS_MAX),
      );
    }
    for (const name of marked) {
      await this.#try(
        `each replica of ${name} reports its history`,
        async () => {
          for (const id of await this.#databases.replicas(name)) {
            await this.#readHistory(name, id);
          }
        },
      );
    }
    await this.#try("files match", () => this.#databases.filesMatch());
    const highest = this.#memory.highestMib ?? 0;
    if (highest > MEMORY_MIB_MAX) {
      const text = `a node used ${highest} MiB, limit ${MEMORY_MIB_MAX} MiB`;
      this.#violate("nodes stay within their memory limit", text);
    }
  }

  result(checkResult: CheckResult): RoundResult {
    return {
      checkResult,
      faults: this.#faults,
      longestMs: this.#availability.longestMs,
      longestUntouchedMs: this.#availability.longestUntouchedMs,
      highestMib: this.#memory.highestMib,
      elections: this.#nodeOutput.elections,
      snapshots: this.#nodeOutput.snapshots,
      output: this.#cluster.output(),
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#nemesis.close();
    for (const client of this.#clients) await client.close();
    await this.#memory[Symbol.asyncDispose]();
  }

  /** Records an error as a violation and returns false, so that the round continues. */
  async #try(check: string, run: () => Promise<unknown>): Promise<boolean> {
    try {
      await run();
      return true;
    } catch (error) {
      this.#violate(check, (error as Error).message);
      return false;
    }
  }

  #violate(check: string, text: string): void {
    this.#record({ t: "violation", check, text });
  }

  async #connect(
    endpoints: readonly string[],
    name: string,
  ): Promise<Keyspace> {
    const client = await connect(endpoints, { database: databaseOf(name) });
    this.#clients.push(client);
    return keyspaceOf(client, name);
  }

  async #mark(database: string, keys: readonly string[]): Promise<void> {
    const op = `r${this.#options.round}h.0-${++this.#marks}`;
    const request: Request = { type: "mark", keys, value: op };
    const kv = await this.#connect(this.#cluster.addresses, database);
    const at = performance.now();
    this.#record({ t: "call", database, op, at, request });
    const { revision, results } = await kv.transact({
      then: keys.map((key) => ({ type: "put", key, value: op })),
    });
    const [put] = results;
    const version = put?.type === "put" ? put.version : 0;
    const response = { type: "put", revision, version } as const;
    const outcome = { type: "ok", response } as const;
    const returned = { database, op, at: performance.now(), outcome };
    this.#record({ t: "return", ...returned });
  }

  /** Records a node's history of all keys that clients wrote, and the final counters. */
  async #readHistory(database: string, id: string): Promise<void> {
    const kv = await this.#connect([this.#cluster.address(id)], database);
    const events: Event[] = [];
    const watch = kv.watch({ prefix: ROOT, from: 1 });
    let isComplete = false;
    const reading = (async () => {
      for await (const { key, revision, entry } of watch) {
        const value = entry === null ? null : entry.text();
        events.push([revision, key, value, entry?.version ?? 0]);
        if (key === `${ROOT}${END}`) break;
      }
      isComplete = true;
    })();
    try {
      const what = `the complete history of ${id}`;
      const end = eventually(what, () => isComplete, HISTORY_MS_MAX);
      // If the watch fails, `reading` rejects before the time limit.
      await Promise.race([end, reading]);
    } finally {
      await watch.return();
      for (let at = 0; at < events.length; at += EVENTS_PER_RECORD) {
        const some = events.slice(at, at + EVENTS_PER_RECORD);
        this.#record({ t: "history", database, node: id, events: some });
      }
    }
    for (const key of COUNTER_KEYS) {
      const entry = await kv.get(key);
      this.#record({
        t: "final",
        database,
        node: id,
        key,
        value: entry?.text() ?? "",
        version: entry?.version ?? 0,
      });
    }
  }
}
