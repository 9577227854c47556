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
import type { TestCluster } from "../harness/cluster.ts";
import { eventually } from "../harness/cluster.ts";
import { Proxy } from "../harness/proxy.ts";
import { ClockDifference } from "./clock.ts";
import { BANKS, COUNTERS, REGISTERS, ROOT } from "./record.ts";
import type { TortureRecord } from "./record.ts";
import type { Line, Order } from "./worker.ts";

/** The number of clients per worker that use any node, and of clients that use a single node. */
const FREE = 2;
const BOUND = 2;
const CLIENTS = FREE + BOUND;
/** The maximum pause of a client, for each database: more databases don't cause more load. */
const PAUSE_MS_MAX = 80;
/** The maximum uncertainty of the difference between the clocks. */
const UNCERTAINTY_MS_MAX = 20;
const PINGS_MAX = 50;
const START_MS_MAX = 20_000;
/**
 * How often workers switch to new keys. The search needs a limited number of operations per key.
 */
const EPOCH_MS = 6000;
const ERROR_LINES = 30;

const SOURCE = decodeURIComponent(new URL("../..", import.meta.url).pathname);

/** Options of {@linkcode ClientProcesses.start}. */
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
  readonly #proxies: readonly (readonly Proxy[])[];
  readonly #workers: (Worker | null)[];
  #started = 0;
  #epoch = 0;
  #closed = false;
  readonly #timer: ReturnType<typeof setInterval>;

  private constructor(options: ClientProcessesOptions) {
    this.#options = options;
    const slots = Array.from({ length: options.workers }, (_, at) => at);
    this.#proxies = slots.map(() =>
      options.cluster.addresses.map((address) => new Proxy(address))
    );
    this.#workers = slots.map(() => null);
    this.#timer = setInterval(() => this.#nextEpoch(), EPOCH_MS);
  }

  static async start(
    options: ClientProcessesOptions,
  ): Promise<ClientProcesses> {
    const clientProcesses = new ClientProcesses(options);
    try {
      await Promise.all(
        clientProcesses.#workers.map((_, slot) => clientProcesses.#spawn(slot)),
      );
    } catch (error) {
      await clientProcesses[Symbol.asyncDispose]();
      throw error;
    }
    return clientProcesses;
  }

  /** The number of slots. */
  get slots(): number {
    return this.#workers.length;
  }

  /** Kills a process and starts a new one in its slot. */
  async replace(slot: number): Promise<void> {
    const worker = this.#workers[slot];
    assert(
      worker !== undefined && worker !== null,
      `No worker in slot ${slot}`,
    );
    await this.#kill(worker);
    await this.#spawn(slot);
  }

  /** Kills all processes. Their operations in flight have an unknown outcome. */
  async killAll(): Promise<void> {
    clearInterval(this.#timer);
    await Promise.all(this.#all().map((worker) => this.#kill(worker)));
  }

  /** Holds back requests or responses, or closes and refuses all connections. */
  cut(slot: number, way: "requests" | "responses" | "connections"): void {
    for (const proxy of this.#proxies[slot] ?? []) {
      switch (way) {
        case "requests":
          proxy.pause("forward");
          break;
        case "responses":
          proxy.pause("back");
          break;
        case "connections":
          proxy.refuse();
          break;
        default:
          unreachable(way);
      }
    }
  }

  /** Ends {@linkcode cut}. Closes all connections, so requests in flight get no response. */
  mend(slot: number): void {
    for (const proxy of this.#proxies[slot] ?? []) {
      proxy.drop();
      proxy.resume();
      proxy.accept();
    }
  }

  /** Waits until each client has had one more write acknowledged and has finished. */
  async settle(timeoutMs: number): Promise<void> {
    clearInterval(this.#timer);
    for (const worker of this.#all()) worker.order({ type: "settle" });
    await this.#every("every client is served again", {
      timeoutMs,
      count: (worker) => worker.settled,
      of: CLIENTS,
    });
  }

  /** Waits until all watches have delivered the last write. */
  async watched(timeoutMs: number): Promise<void> {
    await this.#every("every watch is complete", {
      timeoutMs,
      count: (worker) => worker.watched,
      of: watchesOf(0).filter((prefix) => prefix !== null).length,
    });
  }

  /** The reason why a worker exited by itself. Null if none has. */
  get failure(): string | null {
    for (const worker of this.#all()) {
      if (worker.failure !== null) return worker.failure;
    }
    return null;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#closed = true;
    clearInterval(this.#timer);
    await Promise.all(this.#all().map((worker) => worker.kill()));
    for (const proxy of this.#proxies.flat()) {
      await proxy[Symbol.asyncDispose]();
    }
  }

  async #kill(worker: Worker): Promise<void> {
    await worker.kill();
    this.#options.onRecord({ t: "killed", worker: worker.name });
  }

  #all(): Worker[] {
    return this.#workers.filter((worker) => worker !== null);
  }

  async #every(
    what: string,
    { timeoutMs, count, of }: {
      timeoutMs: number;
      count: (worker: Worker) => number;
      of: number;
    },
  ): Promise<void> {
    const late = () =>
      this.#all().filter((worker) => count(worker) < of)
        .map((worker) => `${worker.name} ${count(worker)} of ${of}`);
    try {
      await eventually(what, () => late().length === 0, timeoutMs);
    } catch (error) {
      throw new Error(`${(error as Error).message}: ${late().join(", ")}`);
    }
  }

  async #spawn(slot: number): Promise<void> {
    if (this.#closed) return;
    const { name, seed, databases } = this.#options;
    const database = databases[slot % databases.length]!;
    const proxies = this.#proxies[slot] ?? [];
    const endpoints = proxies.map(({ address }) => address);
    const worker = new Worker(`${name}w${++this.#started}`, {
      endpoints,
      database,
      onRecord: this.#options.onRecord,
      onAcknowledged: this.#options.onAcknowledged,
    });
    this.#workers[slot] = worker;
    await worker.synchronize();
    worker.order({
      type: "start",
      name: worker.name,
      seed,
      endpoints,
      keyspace: database,
      free: FREE,
      bound: Array.from(
        { length: BOUND },
        (_, at) => endpoints[(BOUND * slot + at) % endpoints.length]!,
      ),
      pauseMsMax: PAUSE_MS_MAX * databases.length,
      watches: watchesOf(slot),
      epoch: this.#epoch,
    });
  }

  #nextEpoch(): void {
    this.#epoch++;
    for (const worker of this.#all()) {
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
  readonly #child: Deno.ChildProcess;
  readonly #input: WritableStreamDefaultWriter<Uint8Array>;
  readonly #ended: Promise<void>;
  readonly #clock = new ClockDifference();
  readonly #database: string;
  readonly #options: Pick<
    ClientProcessesOptions,
    "onRecord" | "onAcknowledged"
  >;
  /** The start times of pings without a response. */
  readonly #pings: number[] = [];
  #onPong: () => void = () => {};
  /** The ids of writes in flight. */
  readonly #writes = new Set<string>();
  readonly #errors: string[] = [];
  #killed = false;

  constructor(
    name: string,
    options:
      & Pick<ClientProcessesOptions, "onRecord" | "onAcknowledged">
      & { endpoints: readonly string[]; database: string },
  ) {
    this.name = name;
    this.#options = options;
    this.#database = options.database;
    this.#child = new Deno.Command("deno", {
      args: workerArgs(options.endpoints),
      stdin: "piped",
      stdout: "piped",
      stderr: "piped",
    }).spawn();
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
    const endMs = performance.now() + START_MS_MAX;
    for (let pings = 0; pings < PINGS_MAX; pings++) {
      const pong = Promise.withResolvers<boolean>();
      this.#onPong = () => pong.resolve(true);
      const timer = setTimeout(
        () => pong.resolve(false),
        endMs - performance.now(),
      );
      this.ping();
      const ended = this.#ended.then(() => false);
      const responded = await Promise.race([pong.promise, ended]);
      clearTimeout(timer);
      assert(responded, `${this.name} doesn't respond: ${this.#lastErrors()}`);
      // The first round trip includes the start of the process, so it is too long to be useful.
      const enough = this.#clock.uncertaintyMs < UNCERTAINTY_MS_MAX / 10;
      if (pings > 5 && enough) return;
    }
    const { uncertaintyMs } = this.#clock;
    assert(
      uncertaintyMs < UNCERTAINTY_MS_MAX,
      `The clock of ${this.name} has an uncertainty of ${uncertaintyMs} ms`,
    );
  }

  async kill(): Promise<void> {
    this.#killed = true;
    try {
      this.#child.kill("SIGKILL");
    } catch {
      // The process has already exited.
    }
    await this.#ended;
  }

  async #run(): Promise<void> {
    await Promise.all([
      this.#read(this.#child.stdout, (line) => {
        this.#receive(JSON.parse(line) as Line);
      }),
      this.#read(this.#child.stderr, (line) => {
        this.#errors.push(line);
        if (this.#errors.length > ERROR_LINES) this.#errors.shift();
      }),
    ]);
    const { code, signal } = await this.#child.status;
    this.#input.close().catch(() => {});
    if (this.#killed) return;
    const how = signal ?? `exit code ${code}`;
    this.failure = `${this.name} exited with ${how}: ${this.#lastErrors()}`;
  }

  /** Reads complete lines. Drops the rest of a line if the process was killed while writing it. */
  async #read(
    stream: ReadableStream<Uint8Array<ArrayBuffer>>,
    onLine: (line: string) => void,
  ): Promise<void> {
    let rest = "";
    for await (const text of stream.pipeThrough(new TextDecoderStream())) {
      const lines = `${rest}${text}`.split("\n");
      rest = lines.pop() ?? "";
      for (const line of lines) onLine(line);
    }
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
        this.settled++;
        break;
      case "watched":
        this.watched++;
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

  #lastErrors(): string {
    return this.#errors.join("\n");
  }
}

/** Grants a worker the permissions that a program with the client library needs. */
function workerArgs(endpoints: readonly string[]): string[] {
  return [
    "run",
    "--quiet",
    "--no-prompt",
    `--config=${SOURCE}deno.json`,
    `--lock=${SOURCE}deno.lock`,
    "--frozen",
    "--cached-only",
    `--allow-net=${endpoints.join(",")}`,
    `${SOURCE}tests/torture/worker.ts`,
  ];
}
