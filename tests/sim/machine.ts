/**
 * A simulated machine, and the process of its node: the real `Bootstrap` and `NodeHost` on a
 * simulated clock, network and data directory. The process can be paused, slowed down and killed.
 *
 * @module
 */

import { trueWallMs } from "./clock.ts";
import { BUILT_IN_ZONES } from "../../base/time/built_in_zones.ts";
import type { OnDurable } from "../../base/files/background_files.ts";
import type { Cancel, Clock } from "../../base/time/clock.ts";
import type { Config } from "../../base/config.ts";
import { DkvError, hasCode } from "../../base/errors.ts";
import { CLUSTER_VERSION_MAX } from "../../base/version.ts";
import { Logger } from "../../base/monitoring/log.ts";
import { PendingSyncs } from "../../base/files/pending_syncs.ts";
import { checkCause } from "./checks/elections.ts";
import { Scheduler } from "../../base/resources/scheduler.ts";
import { STEP_LIMITS } from "../../store/budgets/step_budget.ts";
import {
  Bootstrap,
  type FinalDecision,
} from "../../cluster/membership/bootstrap.ts";
import { NodeHost } from "../../cluster/host.ts";
import { StaleAddresses } from "../../cluster/membership/stale_addresses.ts";
import { NodeMetrics } from "../../cluster/monitoring/metrics.ts";
import type { Report } from "../../proto/generated/peer.ts";
import {
  asMember,
  identityFile,
  KnownMembers,
  newIdentity,
} from "../../cluster/peer/identity.ts";
import type { Question } from "../../cluster/peer/questions.ts";
import type { Cluster } from "./cluster.ts";
import { type Directory, emptyDirectory, SimFiles } from "./directory.ts";
import { Crashed, type Phase } from "./disk.ts";
import { jsonDiskOf } from "./json_disk.ts";
import { SimPeers } from "./peers.ts";
import { SimSnapshots } from "./snapshots.ts";
import { Random } from "./random.ts";
import { must } from "./violation.ts";

/** The syncs of the journal's frames, and the syncs of all other files and of folders. */
export const SYNC_KINDS = ["frames", "files"] as const;
export type SyncKind = typeof SYNC_KINDS[number];

/** How often a sync that hangs looks whether it may end. */
const HANG_CHECK_MS = 50;

export class Machine {
  readonly cluster: Cluster;
  readonly name: string;
  readonly random: Random;
  /** Chooses salts and torn bytes, which have no influence on the course of a run. */
  readonly diskRandom: Random;
  directory: Directory;
  /** An earlier copy of the directory. */
  backup: Directory | null = null;
  /** Null while the node is down. */
  process: Process | null = null;
  /** Each write to the disk takes a random time up to this. */
  writeMsMax = 0;
  /** Each sync of the journal in the background takes this much longer. */
  syncMs = 0;
  /** The syncs in the background that don't end for now. */
  hungSyncs: readonly SyncKind[] = [];
  /** How far the time of day is ahead. */
  wallErrorMs = 0;
  /**
   * A disk that is `full` has room for deletes, with `noDeleteRoom` only for log entries and a
   * compaction, and an `exhausted` disk has room for nothing.
   */
  space: "enough" | "full" | "noDeleteRoom" | "exhausted" = "enough";
  /** False if the disk has no room for the copy of a replica, whatever `space` says. */
  takesCopies = true;
  /** The free space that the node measures. Whether a write fails depends only on `space`. */
  spareBytes = Infinity;

  constructor(name: string, cluster: Cluster) {
    this.cluster = cluster;
    this.name = name;
    this.random = new Random(cluster.plan.seed, name);
    this.diskRandom = new Random(cluster.plan.seed, `${name} disk`);
    this.directory = this.#emptyDirectory();
  }

  /** The id in `default`; null while the directory is empty. */
  get member(): string | null {
    return this.directory.identity.memberId;
  }

  get zone(): string | null {
    const { plan, machines } = this.cluster;
    return plan.zones?.[machines.indexOf(this)] ?? null;
  }

  /** As with `--zone`, a node is only told its own zone, and learns the others from their nodes. */
  get config(): Config {
    const { cluster: { config }, name, zone } = this;
    const nodes = config.nodes.map((node) =>
      node.id === name ? { ...node, zone } : node
    );
    return { ...config, nodes };
  }

  /** Undefined unless the node takes part in the cluster. */
  get host(): NodeHost<SimPeers> | undefined {
    return this.process?.isServing ? this.process.host! : undefined;
  }

  get isReady(): boolean {
    return this.host?.health.readiness.isReady ?? false;
  }

  start(): void {
    if (this.process !== null || this.cluster.dead.includes(this)) return;
    this.cluster.note(this.name, "start", `as ${this.member}`);
    this.process = new Process(this);
    this.process.start();
  }

  /** Kills the process, which loses what isn't durable. It starts again after `downMs`. */
  crash(why: string, downMs = this.random.below(3000)): void {
    const { process } = this;
    if (process === null) return;
    this.cluster.note(this.name, "dies", why);
    this.process = null;
    process.files?.crash();
    for (const group of this.cluster.groups.values()) group.on(this).end();
    this.cluster.clock.after(downMs, () => this.start());
  }

  /** Restarts the node with another directory. */
  replaceDirectory(why: string, directory = this.#emptyDirectory()): void {
    this.crash(why, this.random.below(this.random.pick([100, 3000])));
    this.directory = directory;
    this.backup = null;
  }

  #emptyDirectory(): Directory {
    const { config: { cluster }, initialMembers: founders } = this.cluster;
    const options = { cluster, founders, nodeId: this.name };
    return emptyDirectory(newIdentity(options, this.random.hex(16)));
  }
}

/** One run of a node. It is the clock and the event loop of the node's code. */
export class Process implements Clock {
  readonly machine: Machine;
  /** Both are null while the directory is empty. */
  files: SimFiles | null = null;
  host: NodeHost<SimPeers> | null = null;
  /** True once the node has decided how to start. */
  isServing = false;
  pausedUntilMs = 0;
  /** How far the clock has jumped forward. */
  jumpedMs = 0;
  /** How long the writes of the current callback took. */
  spentMs = 0;
  /** Makes one of the next writes lose power or fail. */
  writesUntilCrash: { count: number; phase: Phase } | null = null;
  readonly #pendingSyncs = new PendingSyncs(() => this.nowMs());
  readonly #cluster: Cluster;
  readonly #known: KnownMembers;
  readonly #bootstrap: Bootstrap;
  readonly #metrics: NodeMetrics;
  /** The speed of the clock; 1 is exact. */
  readonly #rate: number;
  /** The callback that runs, and the callbacks that wait for it. */
  readonly #callbacks: (() => void)[] = [];
  #busyUntilMs = 0;
  /** Why the process ends after the current callback. */
  #failure: unknown = null;
  /** The highest position of this node's journal that another node has reported. */
  #reportedPosition = 0;

  constructor(machine: Machine) {
    const { cluster, directory, name } = machine;
    this.machine = machine;
    this.#cluster = cluster;
    this.#rate = cluster.plan.clockRates[cluster.machines.indexOf(machine)]! /
      1000;
    this.#metrics = new NodeMetrics();
    this.#known = new KnownMembers(name, jsonDiskOf(this, "peers"));
    this.#bootstrap = new Bootstrap({
      config: cluster.config,
      identity: () => directory.identity,
      absent: [],
      known: this.#known,
      data: () => this.host?.data ?? null,
      clock: this,
      ask: ({ nodeId }, question) => this.#ask(nodeId, question),
      onData: () => {
        directory.identity = { ...directory.identity, hasSeenData: true };
      },
      onWaiting: () => {},
      log: (reason) => cluster.note(name, "waits", reason),
    });
  }

  // ---------------------------------------------------------------- event loop

  nowMs(): number {
    return Math.floor(this.#cluster.clock.nowMs * this.#rate) + this.jumpedMs;
  }

  /**
   * The machines disagree by up to a few hundred milliseconds, unless a fault has set the clock of
   * one.
   */
  wallMs(): number {
    const skewMs = Math.floor(1000 * (this.#rate - 1));
    const errorMs = this.#cluster.wallErrorMs + this.machine.wallErrorMs;
    return trueWallMs(this.#cluster.clock) + skewMs + errorMs;
  }

  after(delayMs: number, callback: () => void): Cancel {
    const trueMs = Math.ceil(delayMs / this.#rate);
    this.#cluster.clock.after(trueMs, () => this.run(() => callback()));
    return () => callback = () => {};
  }

  nextIteration(callback: () => void): Cancel {
    // Sometimes other events come first.
    return this.after(this.machine.random.chance(100) ? 1 : 0, callback);
  }

  afterPoll(callback: () => void): Cancel {
    return this.after(1, callback);
  }

  afterMicrotasks(callback: () => void): void {
    callback();
  }

  get isAlive(): boolean {
    return this.machine.process === this;
  }

  /**
   * Runs a function in the process as soon as it is neither paused nor busy, unless it dies before.
   */
  run(callback: () => void): void {
    if (this.#callbacks.push(callback) === 1) this.#runCallbacks();
  }

  #runCallbacks(): void {
    const { clock } = this.#cluster;
    while (this.isAlive && this.#callbacks.length > 0) {
      const waitMs = Math.max(this.pausedUntilMs, this.#busyUntilMs) -
        clock.nowMs;
      if (waitMs > 0) return clock.after(waitMs, () => this.#runCallbacks());
      try {
        this.#callbacks[0]!();
      } catch (error) {
        this.#failure ??= error;
      }
      this.#callbacks.shift();
      this.#busyUntilMs = clock.nowMs + this.spentMs;
      this.spentMs = 0;
      if (this.host !== null) {
        this.#cluster.follow(this.host.replicas.main.group.store.catalogue);
      }
      if (this.#failure !== null) this.#end(this.#failure as Error);
    }
  }

  /**
   * Writes to the disk. Throws before or after the write if the machine loses power, or the disk
   * fails.
   */
  mayFail(write: () => void): void {
    const death = this.writesUntilCrash;
    const failing = death !== null && --death.count < 0 ? death.phase : null;
    if (failing !== "before") write();
    if (failing !== null) throw new Crashed(`${failing} a write`);
  }

  /**
   * Makes a change durable after the time of a sync in the background, and then calls `done`. The
   * machine may lose power before that, and the disk may fail.
   */
  syncLater(change: () => void, done: OnDurable): Cancel {
    const { diskRandom, syncMs } = this.machine;
    const durationMs = 1 + diskRandom.below(30) + syncMs;
    return this.afterSync({ kind: "files", durationMs }, () => {
      try {
        this.mayFail(change);
      } catch (error) {
        if (!(error instanceof Crashed)) throw error;
        return done(error);
      }
      done(null);
    });
  }

  /** Calls back when a sync in the background ends: after its duration, unless the disk hangs. */
  afterSync(
    { kind, durationMs }: { kind: SyncKind; durationMs: number },
    callback: () => void,
  ): Cancel {
    const unlist = this.#pendingSyncs.begin();
    const end = () => {
      if (this.machine.hungSyncs.includes(kind)) {
        return void this.after(HANG_CHECK_MS, end);
      }
      unlist();
      callback();
    };
    if (durationMs === 0) end();
    else this.after(durationMs, end);
    return () => callback = () => {};
  }

  /** Draws the duration of a write, which is at least `msMin`. */
  writeMs(msMin = 0): number {
    const ms = msMin + this.machine.random.between(0, this.machine.writeMsMax);
    this.#metrics.diskTimes.sync.observe(ms / 1000);
    return ms;
  }

  /** Rethrows the error, unless a fault explains it. */
  #end(error: Error): void {
    const { machine } = this;
    const { isDamaged, isOutdated } = machine.directory;
    const isUnusable = hasCode(error, "MEMBERSHIP_REFUSED") ||
      (hasCode(error, "DATA_CORRUPT") && (isDamaged || isOutdated));
    if (isUnusable) return machine.replaceDirectory(error.message);
    if (!((error.cause ?? error) instanceof Crashed)) throw error;
    machine.crash(error.message);
  }

  // ---------------------------------------------------------------- start, in the order of
  // `node.ts`

  start(): void {
    this.run(() => {
      if (this.machine.member !== null) this.#open();
      this.#bootstrap.decide({
        resolve: (decision) => this.#enter(decision!),
        reject: (error) => this.#failure ??= error,
      });
    });
  }

  #enter(decision: FinalDecision): void {
    const { directory, name } = this.machine;
    this.#cluster.note(name, "decides", decision.type);
    if (this.host === null) {
      const isInitialMember = decision.type === "bootstrap";
      if (isInitialMember) {
        this.#cluster.bootstrapped(decision.founders);
        this.#known.bootstrap(decision.founders);
      }
      // With odd seeds, the cluster begins one version lower, so that the operator can finalize an
      // upgrade.
      const isOld = isInitialMember && this.#cluster.plan.seed % 2 === 1;
      const clusterVersion = isOld
        ? CLUSTER_VERSION_MAX - 1
        : this.#bootstrap.clusterVersion;
      directory.identity = asMember(directory.identity, {
        isInitialMember,
        clusterVersion,
      });
      this.#bootstrap.announce();
      this.#open();
    }
    must(
      this.#reportedPosition <= this.host!.position,
      "an older copy is refused",
      () => `${name} starts before position ${this.#reportedPosition}`,
    );
    // dkv promises nothing if no running node can tell, so the operator steps in.
    if (directory.isOutdated) throw new DkvError("DATA_CORRUPT", "old copy");
    this.host!.start();
    this.isServing = true;
    const replicaOf = (id: string) =>
      this.#cluster.groups.get(id)!.on(this.machine);
    this.host!.replicas.observe({
      opened: (hosted) => replicaOf(hosted.group.id).open(hosted),
      closed: ({ id }) => replicaOf(id).end(),
      readsOf: () => 0,
    });
  }

  #open(): void {
    const { cluster, directory, member, name, random } = this.machine;
    const sink = (line: string, level: string) => {
      const text = line.slice(line.indexOf(name) + name.length + 1);
      cluster.note(name, level, text);
      checkCause(text);
    };
    this.files = new SimFiles(this);
    this.host = new NodeHost({
      config: this.machine.config,
      directory: name,
      identity: { ...directory.identity, memberId: member! },
      identityFile: identityFile(name, jsonDiskOf(this, "identity")),
      known: this.#known,
      // Simulated machines never change their addresses.
      stale: new StaleAddresses(name, jsonDiskOf(this, "address")),
      ask: ({ nodeId }, question) => this.#ask(nodeId, question),
      logger: new Logger({ node: name, sink }),
      metrics: this.#metrics,
      balancer: cluster.plan.balancer,
      problem: () => this.#bootstrap.problem(),
      onReady: () => {},
      onFailure: (error) => this.#failure ??= error,
    }, {
      clock: this,
      scheduler: new Scheduler(this),
      // Each process has its own pace, and the replicas must still agree. With tiny steps,
      // almost every entry pauses and then crashes, so some processes need the real size.
      stepLimits: {
        keysPerStep: random.pick([1, 2, STEP_LIMITS.keysPerStep]),
        eventsKeptMax: random.pick([0, 100]),
      },
      files: this.files,
      pendingSyncs: this.#pendingSyncs,
      randomHex: (bytes) => random.hex(bytes),
      mayReach: () => true,
      timeZones: () => BUILT_IN_ZONES,
      connect: (options) => new SimPeers(this, options),
      snapshotFilesOf: (replica) => new SimSnapshots(this, replica),
    });
  }

  #ask(nodeId: string, question: Question): void {
    const { cluster: { network }, name } = this.machine;
    let isOpen = true;
    const finish = (response: Report | DkvError) => {
      if (!isOpen) return;
      isOpen = false;
      if ("position" in response) {
        this.#reportedPosition = Math.max(
          this.#reportedPosition,
          response.position,
        );
      }
      question.respond(response);
    };
    const respond = (response: Report | DkvError) =>
      network.send([nodeId, name], () => this.run(() => finish(response)));
    const silence = new DkvError("UNREACHABLE", "no response");
    this.after(question.timeoutMs, () => finish(silence));
    network.send([name, nodeId], () => {
      const other = this.#cluster.machine(nodeId)?.process;
      if (!other) return respond(silence);
      other.run(() => other.#bootstrap.answer({ ...question, respond }));
    });
  }
}
