/**
 * This node as a member of the cluster: its replica with the disk, the connections to the other
 * members, and the turns in which they work. It owns the timers and the data directory.
 *
 * @module
 */

import { GroupBudgets } from "../base/resources.ts";
import type { Scheduler } from "../base/scheduler.ts";
import type { PeerCredentials } from "../tls/peer_credentials.ts";
import { type Config, type NodeConfig, nodeOf } from "../base/config.ts";
import { DkvError } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import type { LogFields, Logger } from "../base/log.ts";
import { randomHex } from "../base/random.ts";
import { BackgroundCheckpointer } from "../disk/checkpointer.ts";
import { ReplicaStorage } from "../disk/replica_storage.ts";
import { availableBytes } from "../disk/free_space.ts";
import { Snapshots } from "../disk/snapshots.ts";
import {
  isInvited,
  isRejoined,
  type KnownMembers,
  type MemberIdentity,
  nodeOfMember,
} from "../peer/identity.ts";
import { Peers } from "../peer/peers.ts";
import { futureMembersOf, simpleConfiguration } from "../replicate/members.ts";
import type { Configuration, MemberId } from "../replicate/message.ts";
import { Balancing } from "./balancing.ts";
import { CommitSchedule } from "./commit_schedule.ts";
import type { Group } from "../group/group.ts";
import { NodeHealth } from "./health.ts";
import { KnownUsers } from "../service/known_users.ts";
import { journalBytesMax } from "../group/log_retention.ts";
import type { NodeMetrics } from "./metrics.ts";
import type { NodeLocation } from "../placement/placement.ts";
import type { ClusterState } from "../placement/planned_cluster.ts";
import { mayReach, PeerAddresses } from "./peer_addresses.ts";
import { HostedGroup, type HostOptions } from "./hosted_replica.ts";
import { HostedGroups } from "./replicas.ts";
import { ReplicaFiles } from "../disk/data_directory.ts";
import { SnapshotQueue } from "./environment.ts";
import { removed } from "./start_decision.ts";
import type { WeakestShard } from "./status.ts";
import { ReadyCycles } from "./ready_cycles.ts";

/** The group that all nodes belong to. */
const GROUP = "default";
/** Ticks to catch up on after a pause; with more, the node would assume that its leader is dead. */
const CATCH_UP_TICKS_MAX = 2;
/** Database files up to this size are verified completely on startup, in about a second. */
const VERIFY_BYTES_MAX = 256 * 1024 * 1024;
/** While every timer is late, so many of them wait for each one that opens or deletes replicas. */
const LATE_TIMERS_MAX = 10;
/** How often the leader lets connected nodes join. */
const JOIN_RETRY_TICKS = 10;
/** How often new positions of the other members' journals are saved. */
const SAVE_TICKS = 200;
/** How often groups are made to release old parts of the journal. */
const RELEASE_TICKS = 100;
/** A node that isn't a member, and has had no leader for this long, has been removed. */
const REMOVAL_TICKS = 60;
/** How often a full disk is checked for free space. */
const SPACE_RETRY_TICKS = 10;
/** How long a stopping node waits for a new leader. */
const HAND_OVER_MS_MAX = 1000;

export interface NodeHostOptions {
  readonly scheduler: Scheduler;
  readonly config: Config;
  readonly directory: string;
  readonly identity: MemberIdentity;
  readonly known: KnownMembers;
  readonly logger: Logger;
  readonly metrics: NodeMetrics;
  /** The version of dkv. */
  readonly version: string;
  /** Describes a problem that only an operator can solve; null if there is none. */
  readonly problem: () => string | null;
  readonly credentials: PeerCredentials;
  /** Called when the node becomes ready or unready. */
  readonly onReady: (isReady: boolean) => void;
  /** Called when nothing more may be written or sent: after a failed assertion, a failed disk. */
  readonly onFailure: (error: unknown) => void;
}

export class NodeHost {
  readonly disk: ReplicaStorage;
  readonly peers: Peers;
  readonly health: NodeHealth;
  /** For the other databases than `default`. */
  readonly users: KnownUsers;
  readonly #options: NodeHostOptions;
  readonly #host: HostOptions;
  readonly #turns: ReadyCycles;
  /** This node's replica of the group that all nodes belong to. */
  readonly #main: HostedGroup;
  /** Those of the other groups. */
  readonly groups: HostedGroups<HostedGroup>;
  readonly #commits = new CommitSchedule(() => this.groups.all);
  readonly #balancing: Balancing;
  readonly #addresses: PeerAddresses;
  #ticker: ReturnType<typeof setInterval> | undefined;
  /** True once no more turns may run. */
  #isHalted = false;
  /** Why nothing more may be written. */
  #failure: { readonly error: unknown } | null = null;
  #lastTickMs = performance.now();
  /** True if something took so long that other work has to wait. */
  #isLate = false;
  #lateTimers = 0;
  #fullTicks = 0;
  #writeRefusal: string | null = null;
  /** How long this former member has been without a leader; null until it was a member. */
  #outsideTicks: number | null = null;

  /** @throws {DkvError} DATA_CORRUPT, IDENTITY_MISMATCH */
  constructor(options: NodeHostOptions) {
    const { config, directory, identity, logger } = options;
    this.#options = options;
    const bootstrap = bootstrapOf(identity);
    const checkpointer = new BackgroundCheckpointer({
      onProblem: (error) => this.#fail(error),
      onLost: (reason) =>
        logger.warn("checkpoints now run in the main thread", { reason }),
    });
    this.disk = new ReplicaStorage({
      path: `${directory}/${GROUP}.db`,
      bootstrap,
      reserve: {
        walBytes: LIMITS.walReserveBytes,
        journalBytes: LIMITS.journalReserveBytes,
      },
      times: options.metrics.diskTimes,
      checkpointer,
    });
    // An earlier process has exited, or `new ReplicaStorage` would have thrown.
    Snapshots.removeOld(directory);
    if (this.disk.bytes <= VERIFY_BYTES_MAX) this.disk.verify();
    this.#turns = new ReadyCycles({
      flush: () => this.peers.flush(),
      onIdle: () => this.disk.maintain(),
      onFailure: (error) => this.#fail(error),
    });
    this.#host = this.#hostOptions();
    this.#main = new HostedGroup({
      budgets: new GroupBudgets(this.#host.budgets),
      id: GROUP,
      member: identity.memberId,
      disk: this.disk,
      bootstrap,
      clusterId: randomHex(16),
      tokenSecret: options.credentials.isSecure ? randomHex(32) : "",
    }, this.#host);
    const { diskTimes: times } = options.metrics;
    this.users = new KnownUsers(this.group);
    this.groups = new HostedGroups({
      host: identity.memberId,
      main: this.#main,
      replicas: new ReplicaFiles(
        { main: this.#main, checkpointer, times },
        this.#host,
      ),
      hasTime: () => this.#hasTime,
    });
    this.#balancing = this.#makeBalancing();
    this.#addresses = new PeerAddresses({
      ...options,
      group: this.group,
      isConnected: (nodeId) => this.peers.connected(nodeId),
      mayReach,
      onReturn: (node) =>
        this.groups.propose({ type: "drainNode", node, isDraining: false }),
    });
    this.peers = this.#makePeers(nodeOf(config, identity.nodeId));
    this.health = new NodeHealth({
      group: this.group,
      settings: config.settings,
      isConnected: (nodeId) => this.peers.connected(nodeId),
      addressOf: (nodeId) => this.#addresses.of(nodeId),
      refusalOf: (nodeId) => this.peers.refusalOf(nodeId),
      isReachedBy: (nodeId) => this.peers.isReachedBy(nodeId),
      address: nodeOf(config, identity.nodeId).address,
      writeRefusal: () => this.#writeRefusal,
      onChange: options.onReady,
      log: (text) => logger.info(text),
    });
  }

  get group(): Group {
    return this.#main.group;
  }

  /** The replicas of all groups. */
  *#hosted(): Iterable<HostedGroup> {
    yield this.#main;
    yield* this.groups.all;
  }

  /** Why this node refuses writes; null if it accepts them. */
  get writeRefusal(): string | null {
    return this.#writeRefusal;
  }

  /**
   * The address of the leader if calls must be passed on to it, because the disk takes no more log
   * entries; otherwise null.
   */
  get proxyTo(): string | null {
    return this.disk.exhausted ? this.leaderAddress : null;
  }

  /** The address of the leader of `default`; null if it is unknown, or if this node leads. */
  get leaderAddress(): string | null {
    return this.#addresses.leader;
  }

  /** All nodes and groups, as far as this node knows. */
  get clusterState(): ClusterState {
    return this.#balancing.state;
  }

  /** Null if this node doesn't lead `default`, or if that is the only database. */
  get weakest(): WeakestShard | null {
    return this.#balancing.weakest;
  }

  /** False also for a former member, whose node runs with another disk. */
  isUp(host: MemberId): boolean {
    const { voters, learners } = this.group.configuration;
    if (!voters.includes(host) && !learners.includes(host)) return false;
    return host === this.#options.identity.memberId ||
      this.peers.connected(nodeOfMember(host));
  }

  get #locations(): NodeLocation[] {
    const { config, identity: { nodeId: own } } = this.#options;
    const { voters, learners } = this.group.configuration;
    return [...voters, ...learners].flatMap((host) => {
      const nodeId = nodeOfMember(host);
      const address = nodeId === own
        ? nodeOf(config, own).address
        : this.addressOf(nodeId);
      if (isInvited(host) || address === undefined) return [];
      const machine = address.slice(0, address.lastIndexOf(":"));
      const zone = config.nodes.find(({ id }) => id === nodeId)?.zone ?? null;
      return [{ host, machine, zone }];
    });
  }

  /** Where this node connects to another one; undefined if the address is unknown. */
  addressOf(nodeId: string): string | undefined {
    return this.#addresses.of(nodeId);
  }

  /** The addresses of the other nodes, by id. */
  get addresses(): ReadonlyMap<string, string> {
    return this.#addresses.current();
  }

  /** A copy of the store with every write that was acknowledged before this call. */
  snapshot(): ReturnType<Snapshots["make"]> {
    this.#try(() => this.disk.commit());
    return this.#main.snapshots.make(this.disk.path);
  }

  /** Connects to the other nodes and starts the timers. */
  start(): void {
    this.#addresses.checkMembers();
    this.peers.start();
    this.#lastTickMs = performance.now();
    const { tickMs } = this.#options.config.settings;
    this.#ticker = setInterval(() => this.#onTimer(), tickMs);
  }

  /** Transfers leadership, so that the cluster doesn't have to wait for an election timeout. */
  async transferLeadership(): Promise<void> {
    const led = [...this.#hosted()].map(({ group }) => group)
      .filter(({ core: { role, configuration } }) =>
        role === "leader" && configuration.voters.length > 1
      );
    for (const group of led) group.transferLeadership(null);
    const end = performance.now() + HAND_OVER_MS_MAX;
    const isLeading = () => led.some(({ core }) => core.role === "leader");
    while (isLeading() && performance.now() < end) {
      await new Promise((resolve) =>
        setTimeout(resolve, this.#options.config.settings.tickMs)
      );
    }
  }

  /** Ends all turns, pending calls and connections. */
  async disconnect(): Promise<void> {
    this.#halt();
    this.groups.disconnect();
    this.group.close();
    await this.peers.stop();
  }

  /**
   * Makes everything durable.
   *
   * @throws if the disk fails, or has failed before: after a failed fsync, the next one may succeed
   * although data is lost. The next start continues from the last durable state.
   */
  close(): void {
    if (this.#failure !== null) throw this.#failure.error;
    this.#options.known.save();
    this.groups.close();
    this.disk.close();
  }

  /** Ends at once, after an error: nothing more is written or sent. */
  abandon(): void {
    this.#halt();
    this.groups.abandon();
    this.disk.abandon();
    void this.peers.stop();
  }

  #halt(): void {
    this.#isHalted = true;
    clearInterval(this.#ticker);
    this.#turns.halt();
    this.#main.halt();
    this.groups.halt();
  }

  #fail(error: unknown): void {
    this.#failure ??= { error };
    this.#halt();
    this.#options.onFailure(error);
  }

  // ---------------------------------------------------------------- time

  #try(part: () => void): void {
    try {
      part();
    } catch (error) {
      this.#fail(error);
    }
  }

  /**
   * Ends the node if the cluster has removed it. The others don't notify it; they disconnect once
   * the removal is committed. A joining node isn't checked until it has been a member, because it
   * first receives old configurations that don't include it.
   */
  #endIfRemoved(): void {
    const { memberId } = this.#options.identity;
    const { configuration, leader } = this.group.core;
    const isMember = futureMembersOf(configuration).includes(memberId);
    if (isMember || this.#outsideTicks !== null && leader !== null) {
      this.#outsideTicks = 0;
    }
    if (isMember || this.#outsideTicks === null && isRejoined(memberId)) return;
    this.#outsideTicks = (this.#outsideTicks ?? 0) + 1;
    if (this.#outsideTicks >= REMOVAL_TICKS) this.#fail(removed(memberId));
  }

  #onTimer(): void {
    const { tickMs } = this.#options.config.settings;
    const ticks = Math.floor((performance.now() - this.#lastTickMs) / tickMs);
    if (ticks === 0) return;
    this.#lastTickMs += ticks * tickMs;
    this.#isLate = ticks > 1 && ++this.#lateTimers % LATE_TIMERS_MAX > 0;
    this.#try(() => this.#checkSpace());
    if (this.#isHalted) return;
    this.#try(() => this.#addresses.update(this.peers));
    if (this.#isHalted) return;
    for (let i = 0; i < Math.min(ticks, CATCH_UP_TICKS_MAX); i++) {
      this.group.tick();
      this.#try(() => this.groups.tick());
      this.#try(() => this.#balancing.tick());
      if (this.#isHalted) return;
    }
    if (this.group.ticks % JOIN_RETRY_TICKS === 0) {
      this.#try(() => this.#addresses.joinConnected(this.peers));
      this.health.obstacle = this.#options.problem();
    }
    if (this.group.ticks % SAVE_TICKS === 0 && this.#writeRefusal === null) {
      this.#try(() => this.#options.known.save());
    }
    if (this.group.ticks % RELEASE_TICKS === 0) this.#releaseJournal();
    this.#options.metrics.tick(this.group.core);
    this.health.tick();
    if (!this.users.tick()) this.groups.checkPermissions(this.users);
    this.#endIfRemoved();
    if (!this.#isHalted) this.#try(() => this.#commits.tick());
  }

  /** Idle groups must not keep the log entries of all others on the disk. */
  #releaseJournal(): void {
    const bytesMax = journalBytesMax(this.#writeRefusal !== null);
    const holders = this.disk.journal.holders(bytesMax);
    for (const { group, disk } of this.#hosted()) {
      if (!holders.has(group.id)) continue;
      group.quiescence.disturb(); // It drops its old entries.
      disk.releaseJournal();
    }
  }

  /** False while clients and other nodes wait, because something took long. */
  get #hasTime(): boolean {
    const { tickMs } = this.#options.config.settings;
    return !this.#isLate && this.#sinceTickMs() < tickMs / 2;
  }

  /** Limited in the same way as ticks after a pause. */
  #sinceTickMs(): number {
    const { tickMs } = this.#options.config.settings;
    const sinceMs = Math.floor(performance.now() - this.#lastTickMs);
    return Math.min(sinceMs, CATCH_UP_TICKS_MAX * tickMs);
  }

  // ---------------------------------------------------------------- group and peers

  #hostOptions(): HostOptions {
    const { config, directory, logger } = this.#options;
    return {
      directory,
      settings: config.settings,
      scheduler: this.#options.scheduler,
      budgets: new GroupBudgets(),
      turns: this.#turns,
      snapshotQueue: new SnapshotQueue(),
      peers: () => this.peers,
      logger,
      sinceTickMs: () => this.#sinceTickMs(),
      writeRefusal: () => this.#writeRefusal,
      onUsersChanged: () => this.groups.checkPermissions(this.users),
      onImpossible: (reason) => {
        this.health.conflict = reason;
      },
      onFailure: (error) => this.#fail(error),
    };
  }

  #makeBalancing(): Balancing {
    const { config, identity } = this.#options;
    return new Balancing({
      host: identity.memberId,
      main: this.group,
      groups: () => this.groups.all,
      readsOf: (group) => this.groups.readsOf(group),
      tickMs: config.settings.tickMs,
      locations: () => this.#locations,
      isUp: (host) => this.isUp(host),
      isDiskFull: () => this.#writeRefusal !== null,
      send: (message) =>
        this.peers.send(nodeOfMember(message.to), GROUP, message),
      change: (change) => this.groups.propose(change),
    });
  }

  #makePeers({ id: nodeId, address }: NodeConfig): Peers {
    const { config, identity, known, logger, version } = this.#options;
    return new Peers({
      identity: {
        clusterName: config.cluster,
        fingerprint: identity.fingerprint,
        clusterId: () => this.group.store.state.clusterId,
        nodeId,
        memberId: identity.memberId,
        incarnation: identity.incarnation,
        softwareVersion: version,
        address,
        position: () => this.disk.position,
      },
      credentials: this.#options.credentials,
      addresses: this.#addresses.current(),
      invites: (hello) => this.#addresses.mayJoin(hello),
      mayReach,
      log: (level, text, fields) => this.#log(level, text, fields),
      onMessages: ({ memberId }, { envelopes, position }) => {
        // Any position may be a lie, but about nobody else: a member whose journal has seemingly come
        // further than it has is refused when it restarts.
        known.advance(memberId, position);
        for (const { group, message } of envelopes) {
          // A program that listens at the address of a stopped node must not speak for that member.
          if (group !== GROUP) this.groups.receive(group, memberId, message);
          else if (message.from !== memberId) continue;
          else if (message.type === "load") this.#balancing.receive(message);
          else this.group.receive(message);
        }
      },
      onConnected: (peer) => logger.debug("connected", { peer }),
      onInboundClosed: (peer) => this.#addresses.disconnected(peer),
      onUnreachable: (peer) => {
        for (const hosted of this.#hosted()) hosted.unreachable(peer);
      },
      admit: (hello) => this.#addresses.admit(hello),
      snapshotSink: (_from, { group, meta }) => {
        const hosted = group === GROUP ? this.#main : this.groups.get(group);
        if (hosted !== undefined) return hosted.snapshots.receive(meta);
        const { nodeId: own } = identity;
        throw new DkvError("UNREACHABLE", `${own} has no replica of ${group}`);
      },
    });
  }

  #log(
    level: "debug" | "info" | "warn" | "error",
    text: string,
    fields: LogFields = {},
  ): void {
    this.#options.logger[level](text, fields);
  }

  // ---------------------------------------------------------------- disk space

  /** Refuses writes while the disk is full. */
  #checkSpace(): void {
    const wasFull = this.#writeRefusal !== null;
    const disks = [...this.#hosted()].map(({ disk }) => disk);
    if (wasFull) {
      // A few on each tick, because each may cost several syncs.
      const due = this.#fullTicks++ % SPACE_RETRY_TICKS;
      for (let at = due; at < disks.length; at += SPACE_RETRY_TICKS) {
        disks[at]!.makeSpace();
      }
    }
    const isFull = this.groups.lacksSpace || disks.some(({ full }) => full) ||
      !this.#hasRoomToCommit(disks);
    if (wasFull === isFull) return;
    this.#writeRefusal = isFull
      ? `no space left on the disk of ${this.#options.directory}`
      : null;
    if (wasFull) {
      this.#log("info", "the disk has space again: accepting writes");
    } else {
      const text = "the disk is full: refusing writes until it has space";
      this.#log("warn", text);
    }
  }

  /**
   * Many groups have more to commit than their reserve holds. Without these commits, the journal could
   * release nothing, and deleting keys would free no space.
   */
  #hasRoomToCommit(disks: readonly ReplicaStorage[]): boolean {
    const bytes = disks.reduce(
      (sum, { rows }) => sum + rows.unreservedBytes,
      0,
    );
    // Rows are written twice: to the write-ahead log, and then to the file.
    return bytes === 0 || 2 * bytes <= availableBytes(this.#options.directory);
  }
}

/** The configuration to start with: the founders. A joining node isn't one of the voters. */
function bootstrapOf({ founders, memberId }: MemberIdentity): Configuration {
  if (!isRejoined(memberId)) return simpleConfiguration(founders, []);
  const others = founders.filter((id) => id !== nodeOfMember(memberId));
  if (others.length === 0) {
    const text = "A node cannot join a cluster that has no other nodes";
    throw new DkvError("CONFIG_INVALID", text);
  }
  return simpleConfiguration(others, []);
}
