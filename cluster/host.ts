/**
 * This node as a member of the cluster: its replicas, its connections to the other members, and the
 * ticks that drive them. It reaches the outside only through its environment, so the simulator runs it.
 *
 * @module
 */

import { parseHostPort } from "../base/host_port.ts";
import type { PeerCredentials } from "../base/tls/peer_credentials.ts";
import { type Config, type NodeConfig, nodeOf } from "../base/config.ts";
import { DkvError } from "../base/errors.ts";
import { RELEASE } from "../base/version.ts";
import { TokenBucket } from "../base/token_bucket.ts";
import type { Logger } from "../base/log.ts";
import type { ReplicaStorage } from "./disk/replica_storage.ts";
import {
  isInvited,
  isRejoined,
  type KnownMembers,
  type MemberIdentity,
  nodeOfMember,
} from "./peer/identity.ts";
import { futureMembersOf, simpleConfiguration } from "../replicate/members.ts";
import type { Configuration, MemberId } from "../replicate/message.ts";
import { clusterVersionsOf } from "./peer/frame.ts";
import { ClusterVersion } from "./cluster_version.ts";
import { Balancing } from "./balancing.ts";
import type { Group } from "./group/group.ts";
import { NodeHealth } from "./health.ts";
import { KnownUsers } from "./known_users.ts";
import type { NodeMetrics } from "./metrics.ts";
import type {
  ClusterState,
  NodeLocation,
} from "./placement/planned_cluster.ts";
import { PeerAddresses } from "./peer_addresses.ts";
import { PeerClocks } from "./peer_clocks.ts";
import { removed } from "./start_decision.ts";
import type { Redundancy } from "./placement/redundancy.ts";
import { offsetText } from "../base/text.ts";
import { CLOCK_ERROR_MS_MAX } from "../store/eras.ts";
import { SlowDisk } from "./slow_disk.ts";
import { Ticker } from "./ticker.ts";
import type { BalancerOptions } from "./placement/balancer.ts";
import { DEFAULT } from "../store/catalogue.ts";
import { DiskMaintenance } from "./disk_maintenance.ts";
import type { Environment, Network } from "./environment.ts";
import type { HostedReplica, ReplicaContext } from "./hosted_replica.ts";
import { NodeMemory } from "./node_memory.ts";
import { changeCatalogue } from "./moves.ts";
import { Replicas } from "./replicas.ts";
import { ReadyCycles } from "./ready_cycles.ts";

/** How often the leader lets connected nodes join, and every node looks for problems. */
const CHECK_TICKS = 10;
/** How often new positions of the other members' journals are saved. */
const SAVE_TICKS = 200;
/** A node that isn't a member, and has had no leader for this long, has been removed. */
const REMOVAL_TICKS = 60;
/** How long a stopping node waits for a new leader. */
const TRANSFER_MS_MAX = 2000;

export interface NodeHostOptions {
  readonly config: Config;
  readonly directory: string;
  readonly identity: MemberIdentity;
  /** Replaces the identity in the data directory, durably. */
  readonly saveIdentity: (identity: MemberIdentity) => void;
  readonly known: KnownMembers;
  readonly logger: Logger;
  readonly metrics: NodeMetrics;
  /** Describes a problem that only an operator can solve; null if there is none. */
  readonly problem: () => string | null;
  /** Default: connections without TLS. */
  readonly credentials?: PeerCredentials;
  /** Overrides the balancer's times, for tests. */
  readonly balancer?: Partial<BalancerOptions>;
  /** Called when the node becomes ready or unready. */
  readonly onReady: (isReady: boolean) => void;
  /** Called when nothing more may be written or sent: after a failed assertion, a failed disk. */
  readonly onFailure: (error: unknown) => void;
}

export class NodeHost<N extends Network = Network> {
  readonly replicas: Replicas;
  readonly peers: N;
  readonly health: NodeHealth;
  readonly slowDisk: SlowDisk;
  /** For `dkv status`; empty if the clock of this node agrees with the clocks of a majority. */
  clockWarning = "";
  readonly memory: NodeMemory;
  readonly version: ClusterVersion;
  /** The users, for all databases except `default`. */
  readonly users: KnownUsers;
  readonly options: NodeHostOptions;
  readonly #environment: Environment<N>;
  readonly #cycles: ReadyCycles<HostedReplica>;
  readonly #maintenance: DiskMaintenance;
  readonly #balancing: Balancing;
  readonly #addresses: PeerAddresses;
  readonly #clocks: PeerClocks;
  readonly #ticker: Ticker;
  /** True once no more cycles may run. */
  #isHalted = false;
  #isStopping = false;
  /** Why nothing more may be written. */
  #failure: { readonly error: unknown } | null = null;
  /** How long this former member has been without a leader; null until it was a member. */
  #outsideTicks: number | null = null;

  /** @throws {DkvError} DATA_CORRUPT, IDENTITY_MISMATCH */
  constructor(options: NodeHostOptions, environment: Environment<N>) {
    const { config, directory, identity, logger } = options;
    const { clock, mayReach } = environment;
    this.options = options;
    this.#environment = environment;
    this.#ticker = new Ticker({
      clock,
      settings: config.settings,
      onTick: () => this.#try(() => this.#onTick()),
      idleRole: () => this.#idleRole(),
    });
    this.#clocks = new PeerClocks(clock, { ...identity, ...config.settings });
    const onFailure = (error: unknown) => this.#fail(error);
    this.version = this.#makeVersion();
    this.#cycles = new ReadyCycles({
      clock,
      flush: () => this.peers.flush(),
      hasIdleWork: (replicas) => this.#maintenance.hasIdleWork(replicas),
      onIdle: (replicas) => this.#maintenance.onIdle(replicas),
      onFailure,
    });
    this.replicas = new Replicas({
      host: identity.memberId,
      bootstrap: bootstrapOf(identity),
      tokenSecret: options.credentials?.isSecure
        ? environment.randomHex(32)
        : "",
      directory,
      mayLeave: (group) => this.redundancy.mayLeave(group),
      onFailure,
    }, this.#replicaContext());
    this.#maintenance = new DiskMaintenance(this.replicas, {
      environment,
      directory,
      logger,
    });
    this.users = new KnownUsers(this.group, () => clock.nowMs());
    this.#balancing = this.#makeBalancing();
    this.#addresses = new PeerAddresses({
      ...options,
      group: this.group,
      isConnected: (nodeId) => this.peers.connected(nodeId),
      mayReach,
      onReturn: (node) =>
        changeCatalogue(this.group, {
          type: "drainNode",
          node,
          isDraining: false,
        }),
    });
    this.peers = this.#makePeers(nodeOf(config, identity.nodeId));
    const { sync: syncs } = options.metrics.diskTimes;
    this.slowDisk = new SlowDisk({ ...options, ...config, syncs });
    this.memory = new NodeMemory({
      settings: config.settings,
      process: environment.memory,
      logger,
    });
    this.health = this.#makeHealth();
  }

  #makeVersion(): ClusterVersion {
    const { identity, logger, saveIdentity } = this.options;
    const { journal } = this.#environment.files;
    journal.format = identity.format;
    return new ClusterVersion({
      saved: identity.format,
      save: (format) => saveIdentity({ ...identity, format }),
      others: () => this.#addresses.hellos,
      onRaised: (version) => {
        journal.format = version;
        logger.info(`the cluster version is now ${version}`);
        for (const { group } of this.replicas.all) group.quiescence.disturb();
      },
    });
  }

  #makeHealth(): NodeHealth {
    const { config, identity, logger, onReady } = this.options;
    return new NodeHealth({
      clock: this.#environment.clock,
      redundancy: this.redundancy,
      replicas: this.replicas,
      group: this.group,
      settings: config.settings,
      peers: this.peers,
      addressOf: (nodeId) => this.#addresses.of(nodeId),
      address: nodeOf(config, identity.nodeId).address,
      writeRefusal: () => this.writeRefusal,
      onChange: onReady,
      log: (text) => logger.info(text),
    });
  }

  /** The group `default`, with the members, the users and the catalogue. */
  get group(): Group {
    return this.replicas.main.group;
  }

  /** The storage of `default`. */
  get storage(): ReplicaStorage {
    return this.replicas.main.disk;
  }

  /**
   * How far the journal has come: it increases with every sync. A copy of the data directory that was
   * made earlier has a lower position.
   */
  get position(): number {
    return this.#environment.files.journal.frame;
  }

  /** Why this node refuses writes; null if it accepts them. */
  get writeRefusal(): string | null {
    return this.#maintenance.writeRefusal;
  }

  /** See {@linkcode DiskMaintenance.defragment}. */
  defragment(): Promise<void> {
    return this.#maintenance.defragment();
  }

  /** All nodes and groups, as far as this node knows. */
  get clusterState(): ClusterState {
    return this.#balancing.state;
  }

  get redundancy(): Redundancy {
    return this.#balancing.redundancy;
  }

  /** True if the member's node is running. False for a former member, whose node now has another disk. */
  isUp(host: MemberId): boolean {
    const { voters, learners } = this.group.configuration;
    if (!voters.includes(host) && !learners.includes(host)) return false;
    return host === this.options.identity.memberId ||
      this.#addresses.isRunning(host);
  }

  get #locations(): NodeLocation[] {
    const { config, identity: { nodeId: own } } = this.options;
    const members = futureMembersOf(this.group.configuration);
    return members.filter((host) => !isInvited(host)).map((host) => {
      const nodeId = nodeOfMember(host);
      // The list includes members whose address is unknown: the balancer drops the replicas of a missing node.
      const address = nodeId === own
        ? nodeOf(config, own).address
        : this.addressOf(nodeId) ?? nodeId;
      const parsed = parseHostPort(address);
      const machine = typeof parsed === "string" ? address : parsed.host;
      return { host, machine, zone: this.#addresses.zoneOf(nodeId) };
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

  /** Connects to the other nodes and starts the timers. */
  start(): void {
    this.#addresses.checkMembers();
    this.peers.start();
    this.#ticker.start();
  }

  /** Transfers leadership, so that the cluster doesn't have to wait for an election timeout. */
  async transferLeadership(): Promise<void> {
    this.#isStopping = true;
    const { clock } = this.#environment;
    const { tickMs } = this.options.config.settings;
    const endMs = clock.nowMs() + TRANSFER_MS_MAX;
    while (this.#resign() && clock.nowMs() < endMs) {
      await new Promise<void>((resolve) => clock.after(tickMs, resolve));
    }
  }

  /** Offers each group that this node leads to a connected voter. False if there is nothing to wait for. */
  #resign(): boolean {
    const isConnected = (id: MemberId) =>
      this.peers.connected(nodeOfMember(id));
    let isWaiting = false;
    for (const { group } of this.replicas.all) {
      if (group.core.role !== "leader") continue;
      if (!group.leadership.resign(isConnected)) continue;
      group.quiescence.disturb();
      isWaiting = true;
    }
    return isWaiting && !this.#isHalted;
  }

  /** Ends all cycles, pending calls and connections. */
  async disconnect(): Promise<void> {
    this.#halt();
    for (const { group } of this.replicas.all) group.close();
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
    this.options.known.save();
    this.replicas.close();
  }

  /** Ends at once, after an error: nothing more is written or sent. */
  abandon(): void {
    this.#halt();
    this.replicas.abandon();
    void this.peers.stop();
  }

  #halt(): void {
    this.#isHalted = true;
    this.#ticker.stop();
    this.#cycles.halt();
    this.replicas.halt();
  }

  #fail(error: unknown): void {
    this.#failure ??= { error };
    this.#halt();
    this.options.onFailure(error);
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
    const { memberId } = this.options.identity;
    const { configuration, leader } = this.group.core;
    const isMember = futureMembersOf(configuration).includes(memberId);
    if (isMember || this.#outsideTicks !== null && leader !== null) {
      this.#outsideTicks = 0;
    }
    if (isMember || this.#outsideTicks === null && isRejoined(memberId)) return;
    this.#outsideTicks = (this.#outsideTicks ?? 0) + 1;
    if (this.#outsideTicks >= REMOVAL_TICKS) this.#fail(removed(memberId));
  }

  /** See {@linkcode TickerOptions.idleRole}. */
  #idleRole(): "leader" | "follower" | null {
    const { core: { role, leader }, pending } = this.group;
    const isIdle = leader !== null && pending.proposals === 0 &&
      !this.storage.dirty && !this.#isStopping &&
      this.replicas.all.every(({ group }) =>
        group === this.group || group.quiescence.isQuiescent
      );
    return !isIdle ? null : role === "leader" ? role : "follower";
  }

  #onTick(): void {
    this.#maintenance.tick();
    // After a restart, the store is ahead if the disk was too full to save the version.
    this.version.observe(this.group.store.clusterVersion);
    this.#addresses.update(this.peers);
    this.replicas.tick();
    if (this.#isHalted) return;
    this.#balancing.tick();
    this.memory.tick();
    if (this.group.ticks % CHECK_TICKS === 0) {
      this.#addresses.joinConnected(this.peers);
      this.memory.measure(this.replicas.all);
      this.health.obstacle = this.options.problem();
    }
    if (this.group.ticks % SAVE_TICKS === 0 && this.writeRefusal === null) {
      this.options.known.save();
      this.version.save();
    }
    this.options.metrics.tick(this.group.core);
    if (this.#isStopping) this.#resign();
    this.slowDisk.tick();
    this.#checkClock();
    this.health.tick();
    if (!this.users.tick()) this.replicas.checkPermissions(this.users);
    this.#endIfRemoved();
  }

  /** One wrong clock does no harm, so only a warning makes an operator correct it before a second one fails. */
  #checkClock(): void {
    this.#clocks.heldWallMs();
    const { wallMs, isClockHeld } = this.group;
    const aheadMs = this.#environment.clock.wallMs() - wallMs;
    const detail = isClockHeld
      ? "after a jump, which counts after clockHoldMs or a restart"
      : "compared with the majority";
    const warning = Math.abs(aheadMs) <= CLOCK_ERROR_MS_MAX
      ? ""
      : `its clock is ${offsetText(aheadMs)}, ${detail}`;
    const { logger } = this.options;
    if (warning && !this.clockWarning) {
      logger.warn(`check this node: ${warning}`);
    }
    if (!warning && this.clockWarning) logger.info("the clock is right again");
    this.clockWarning = warning;
  }

  // ---------------------------------------------------------------- group and peers

  #replicaContext(): ReplicaContext {
    const { clock } = this.#environment;
    const { sync, commit } = this.options.metrics.diskTimes;
    return {
      environment: this.#environment,
      settings: this.options.config.settings,
      cycles: this.#cycles,
      network: () => this.peers,
      logger: this.options.logger,
      slowLines: new TokenBucket(clock, { perSecond: 1, burst: 10 }),
      outputs: {
        now: () => ({
          nowMs: clock.nowMs(),
          diskMs: 1000 * (sync.sum + commit.sum),
        }),
        sinceTickMs: () => this.#ticker.sinceTickMs,
        wallMsOf: (member, isAlone) => this.#clocks.wallMsOf(member, isAlone),
        clusterConfiguration: () => this.group.core.configuration,
        clusterVersion: () => this.version.current,
        writeRefusal: () => this.writeRefusal,
        isUnfit: () =>
          this.slowDisk.isSlow || this.#maintenance.isFilling ||
          this.#isStopping,
        refusalToRemove: (hosts) => this.redundancy.refusalToRemove(hosts),
        usersChanged: () => this.replicas.checkPermissions(this.users),
      },
      onImpossible: (reason) => {
        this.health.conflict = reason;
      },
    };
  }

  #makeBalancing(): Balancing {
    const { config, identity, balancer = {} } = this.options;
    return new Balancing({
      balancer,
      host: identity.memberId,
      main: this.group,
      groups: () => this.replicas.all,
      readsOf: (group) => this.replicas.readsOf(group),
      tickMs: config.settings.tickMs,
      locations: () => this.#locations,
      isUp: (host) => this.isUp(host),
      votesIn: (id) => this.replicas.votesIn(id),
      isDiskFull: () => this.writeRefusal !== null,
      send: (message) =>
        this.peers.send(nodeOfMember(message.to), DEFAULT, message),
      change: (change) => changeCatalogue(this.group, change),
    });
  }

  #makePeers({ id: nodeId, address, zone }: NodeConfig): N {
    const { config, identity, known, logger } = this.options;
    return this.#environment.connect({
      identity: {
        clusterName: config.cluster,
        fingerprint: identity.fingerprint,
        clusterId: () => this.group.store.state.clusterId,
        nodeId,
        memberId: identity.memberId,
        incarnation: identity.incarnation,
        softwareVersion: RELEASE,
        clusterVersion: () => this.version.current,
        address,
        ...zone !== null && { zone },
        position: () => this.position,
      },
      credentials: this.options.credentials,
      addresses: this.#addresses.current(),
      invites: (hello) => this.#addresses.mayJoin(hello),
      mayReach: this.#environment.mayReach,
      log: (level, text, fields) => logger[level](text, fields),
      onMessages: (hello, { envelopes, position, clusterVersion, wallMs }) => {
        const { memberId } = hello;
        const isFromLeader = memberId === this.group.core.leader;
        this.#ticker.onMessages({ isFromLeader });
        if (wallMs) this.#clocks.received(hello.nodeId, wallMs);
        this.#try(() =>
          this.version.observe(
            clusterVersion ?? clusterVersionsOf(hello).current,
          )
        );
        // A node can lie only about its own position. If it reports more than its journal has reached,
        // it is refused when it restarts.
        known.advance(memberId, position);
        for (const { group, message } of envelopes) {
          // A program that listens at the address of a stopped node must not speak for that member.
          if (message.type !== "load") {
            this.replicas.receive(group, memberId, message);
          } else if (message.from === memberId) {
            this.#balancing.receive(message);
          }
        }
      },
      onInboundClosed: (peer) => {
        this.#addresses.disconnected(peer);
        for (const one of this.replicas.all) one.lost(peer, "disconnected");
      },
      onUnreachable: (peer) => {
        for (const one of this.replicas.all) one.lost(peer, "unreachable");
      },
      admit: (hello) => this.#addresses.admit(hello),
      snapshotSink: (group, meta) => {
        const hosted = this.replicas.get(group);
        if (hosted !== undefined) return hosted.snapshots.receive(meta);
        const { nodeId: own } = identity;
        throw new DkvError("UNREACHABLE", `${own} has no replica of ${group}`);
      },
    });
  }
}

/** The configuration to start with: the initial members. A joining node isn't one of the voters. */
function bootstrapOf({ founders, memberId }: MemberIdentity): Configuration {
  if (!isRejoined(memberId)) return simpleConfiguration(founders, []);
  const others = founders.filter((id) => id !== nodeOfMember(memberId));
  if (others.length === 0) {
    const text = "A node cannot join a cluster that has no other nodes";
    throw new DkvError("CONFIG_INVALID", text);
  }
  return simpleConfiguration(others, []);
}
