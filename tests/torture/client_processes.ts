/**
 * Starts and kills the client processes of a round, disturbs their connections, and converts the
 * times in their records to the harness's clock.
 *
 * ```text
 *   harness ─ orders ─▶ worker.ts ─▶ proxy ─▶ node1     one proxy for each slot
 *       ◀── records ──┘         └─▶ proxy ─▶ node2      and node
 * ```
 *
 * When a worker is killed, a new one with another name takes its slot.
 *
 * @module
 */

import { assert, unreachable } from "../../base/errors.ts";
import { eventually, type TestCluster } from "../harness/cluster.ts";
import { Proxy } from "../harness/proxy.ts";
import { ClockDifference } from "./clock.ts";
import {
  BANKS,
  COUNTERS,
  REGISTERS,
  ROOT,
  type TortureRecord,
} from "./record.ts";
import type { Line, Order, Plan } from "./worker.ts";
import { linesOf } from "../harness/lines.ts";
import { spawn } from "../harness/outcome.ts";
import { signalTo } from "../../cli/terminal.ts";
import { exitText } from "../../cli/launch/launcher.ts";
import { withTimeout } from "../harness/timeout.ts";

/** The number of clients per worker that use any node, and of clients that use a single node. */
const FREE = 2;
const BOUND = 2;
/** The maximum pause of a client, for each database: more databases don't cause more load. */
const PAUSE_MS_MAX = 80;
/** The maximum uncertainty of the difference between the clocks. */
const UNCERTAINTY_MS_MAX = 20;
/** After this many pings, `synchronize` accepts any uncertainty below `UNCERTAINTY_MS_MAX`. */
const PINGS_USUAL_MAX = 50;
const START_MS_MAX = 20_000;
/**
 * How often workers switch to new keys. The search needs a limited number of operations per key.
 */
const EPOCH_MS = 6000;

/** Options of {@linkcode ClientProcesses}. */
export interface ClientProcessesOptions {
  readonly cluster: TestCluster;
  /** The number of processes. */
  readonly workers: number;
  /** Each process uses one of them. */
  readonly databases: readonly string[];
  /** The prefix of the workers' names, which must be unique in a run. */
  readonly name: string;
  readonly seed: number;
  readonly onRecord: (record: TortureRecord) => void;
  /** Called with the time of each acknowledged write. */
  readonly onAcknowledged: (atMs: number, database: string) => void;
}

export class ClientProcesses implements AsyncDisposable {
  readonly #options: ClientProcessesOptions;
  /** For each slot, a proxy to each node. */
  readonly proxies: readonly (readonly Proxy[])[];
  readonly #workers: Worker[] = [];
  #started = 0;
  #epoch = 0;
  #closed = false;
  readonly #timer = setInterval(() => this.#nextEpoch(), EPOCH_MS);

  constructor(options: ClientProcessesOptions) {
    this.#options = options;
    this.proxies = Array.from(
      { length: options.workers },
      () => options.cluster.addresses.map((address) => new Proxy(address)),
    );
  }

  async start(): Promise<void> {
    await Promise.all(this.proxies.map((_, slot) => this.#spawn(slot)));
  }

  /** Kills a process and starts a new one in its slot. */
  async replace(slot: number): Promise<void> {
    await this.#kill(this.#workers[slot]!);
    await this.#spawn(slot);
  }

  /** Kills all processes. Their operations in flight have an unknown outcome. */
  async killAll(): Promise<void> {
    clearInterval(this.#timer);
    await Promise.all(this.#workers.map((worker) => this.#kill(worker)));
  }

  /**
   * Ends all faults of the proxies of a slot. Closes all connections, so requests in flight get no
   * response.
   */
  mend(slot: number): void {
    for (const proxy of this.proxies[slot] ?? []) {
      proxy.drop();
      proxy.resume();
      proxy.accept();
    }
  }

  /** Waits until each client has had one more write acknowledged and has finished. */
  async settle(timeoutMs: number): Promise<void> {
    clearInterval(this.#timer);
    for (const worker of this.#workers) worker.order({ type: "settle" });
    await this.#reported("settled", { times: FREE + BOUND, timeoutMs });
  }

  /** Waits until all watches have delivered the last write. */
  async watched(timeoutMs: number): Promise<void> {
    const times = watchesOf(0).filter((prefix) => prefix !== null).length;
    await this.#reported("watched", { times, timeoutMs });
  }

  /** The reason why a worker exited by itself. Null if none has. */
  get failure(): string | null {
    return this.#workers.find((one) => one.failure !== null)?.failure ?? null;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#closed = true;
    clearInterval(this.#timer);
    await Promise.all(this.#workers.map((worker) => worker.kill()));
    for (const proxy of this.proxies.flat()) {
      await proxy[Symbol.asyncDispose]();
    }
  }

  async #kill(worker: Worker): Promise<void> {
    await worker.kill();
    this.#options.onRecord({ t: "killed", worker: worker.name });
  }

  async #reported(
    what: "settled" | "watched",
    { times, timeoutMs }: { times: number; timeoutMs: number },
  ): Promise<void> {
    await eventually(
      () =>
        this.#workers.map((one) =>
          `${one.name} has ${what} ${one[what]} of ${times}`
        ).join(", "),
      () => this.#workers.every((one) => one[what] >= times),
      timeoutMs,
    );
  }

  async #spawn(slot: number): Promise<void> {
    if (this.#closed) return;
    const { name, seed, databases } = this.#options;
    const endpoints = this.proxies[slot]!.map(({ address }) => address);
    // Some clients use a single node, so that all nodes get requests.
    const bound = Array.from(
      { length: BOUND },
      (_, at) => [endpoints[(BOUND * slot + at) % endpoints.length]!],
    );
    const worker = this.#workers[slot] = new Worker({
      name: `${name}w${++this.#started}`,
      seed,
      keyspace: databases[slot % databases.length]!,
      clients: [...Array(FREE).fill(endpoints), ...bound],
      pauseMsMax: PAUSE_MS_MAX * databases.length,
      watches: watchesOf(slot),
    }, this.#options);
    await worker.synchronize();
    worker.order({ type: "epoch", epoch: this.#epoch });
  }

  #nextEpoch(): void {
    this.#epoch++;
    for (const worker of this.#workers.filter((one) => one.isSynchronized)) {
      worker.order({ type: "epoch", epoch: this.#epoch });
      // More round trips reduce the uncertainty of the difference between the clocks.
      worker.ping();
    }
  }
}

/**
 * The prefix that each client of a worker watches, or null: everything through any node, and a part
 * through a single node.
 */
function watchesOf(slot: number): readonly (string | null)[] {
  const parts = [BANKS, COUNTERS, REGISTERS];
  return [ROOT, null, parts[slot % parts.length]!];
}

/** One client process. */
class Worker {
  readonly name: string;
  /** The number of clients that have finished. */
  settled = 0;
  /** The number of watches that are complete. */
  watched = 0;
  /** The reason why it exited by itself. */
  failure: string | null = null;
  /**
   * Its clients must not start before, because the times of their records could not be converted.
   */
  isSynchronized = false;
  readonly #child: Deno.ChildProcess;
  readonly #input: WritableStreamDefaultWriter<Uint8Array>;
  readonly #ended: Promise<void>;
  readonly #clock = new ClockDifference();
  readonly #database: string;
  readonly #options: ClientProcessesOptions;
  /** The start times of pings without a response. */
  readonly #pings: number[] = [];
  #onPong: () => void = () => {};
  /** The ids of writes in flight. */
  readonly #writes = new Set<string>();
  #killed = false;

  constructor(plan: Plan, options: ClientProcessesOptions) {
    const { name } = plan;
    this.name = name;
    this.#options = options;
    this.#database = plan.keyspace;
    this.#child = spawn([
      ...["run", "-q", "--no-prompt", "--lock", "--frozen", "--cached-only"],
      // A program with the client library needs no other permission.
      `--allow-net=${plan.clients.flat()}`,
      ...["tests/torture/worker.ts", JSON.stringify(plan)],
    ], { input: "" });
    this.#input = this.#child.stdin.getWriter();
    this.#ended = this.#run().catch((error: Error) => {
      this.failure = `${name}: ${error.stack}`;
    });
  }

  order(order: Order): void {
    const bytes = new TextEncoder().encode(`${JSON.stringify(order)}\n`);
    // If the process has exited, `failure` has the reason.
    this.#input.write(bytes).catch(() => {});
  }

  ping(): void {
    this.#pings.push(performance.now());
    this.order({ type: "ping" });
  }

  /** Compares the clocks until the uncertainty is low enough. */
  async synchronize(): Promise<void> {
    const late = () => new Error(`${this.name} doesn't respond`);
    const limit = { timeoutMs: START_MS_MAX, signal: undefined, late };
    // While the nodes and the other workers start, all round trips may be slow for some seconds.
    let endMs = Infinity;
    for (let pings = 1; performance.now() < endMs; pings++) {
      const pong = new Promise<void>((resolve) => this.#onPong = resolve);
      this.ping();
      await withTimeout(Promise.race([pong, this.#ended]), limit);
      assert(this.failure === null && !this.#killed, `${this.failure}`);
      // The first round trip includes the start of the process, so it is too long to be useful.
      const wantedMs = UNCERTAINTY_MS_MAX / (pings < PINGS_USUAL_MAX ? 10 : 1);
      if (pings > 6 && this.#clock.uncertaintyMs < wantedMs) break;
      if (pings === PINGS_USUAL_MAX) endMs = performance.now() + START_MS_MAX;
    }
    this.isSynchronized = true;
    const { uncertaintyMs } = this.#clock;
    assert(
      uncertaintyMs < UNCERTAINTY_MS_MAX,
      `The clock of ${this.name} has an uncertainty of ${uncertaintyMs} ms`,
    );
  }

  async kill(): Promise<void> {
    this.#killed = true;
    signalTo(this.#child, "SIGKILL");
    await this.#ended;
  }

  async #run(): Promise<void> {
    const errors = new Response(this.#child.stderr).text();
    for await (const line of linesOf(this.#child.stdout, { isCut: true })) {
      this.#receive(JSON.parse(line));
    }
    const exit = exitText(await this.#child.status);
    this.#input.close().catch(() => {});
    const failure = `${this.name} exited with ${exit}: ${await errors}`;
    if (!this.#killed) this.failure = failure;
  }

  #receive(line: Line): void {
    const { onRecord } = this.#options;
    const database = this.#database;
    switch (line.t) {
      case "pong":
        this.#pong(line.at);
        break;
      case "call": {
        const { type } = line.request;
        if (type !== "get" && type !== "balances") this.#writes.add(line.op);
        onRecord({ ...line, at: this.#clock.earliest(line.at), database });
        break;
      }
      case "return": {
        const at = this.#clock.latest(line.at);
        const isWrite = this.#writes.delete(line.op);
        if (isWrite && line.outcome.type === "ok") {
          this.#options.onAcknowledged(at, database);
        }
        onRecord({ ...line, at, database });
        break;
      }
      case "watch":
      case "events":
      case "watchEnded":
        onRecord({ ...line, database });
        break;
      case "settled":
      case "watched":
        this[line.t]++;
        break;
      default:
        unreachable(line);
    }
  }

  #pong(theirsMs: number): void {
    const sentMs = this.#pings.shift();
    assert(sentMs !== undefined, `${this.name} sent a pong without a ping`);
    const receivedMs = performance.now();
    this.#clock.note({ sentMs, theirsMs, receivedMs });
    this.#onPong();
  }
}
