/**
 * This node as a member of the cluster: its replicas, its connections to the other members, and the
 * ticks that drive them. It reaches the outside only through its environment, so the simulator runs
 * it.
 *
 * @module
 */

import type { PeerCredentials } from "../base/tls/peer_credentials.ts";
import { type Config, nodeOf, type Settings } from "../base/config.ts";
import { DkvError } from "../base/errors.ts";
import { TokenBucket } from "../base/token_bucket.ts";
import type { Logger } from "../base/log.ts";
import type { ReplicaStorage } from "./disk/replica_storage.ts";
import {
  isRejoined,
  type KnownMembers,
  type MemberIdentity,
  nodeOfMember,
} from "./peer/identity.ts";
import { futureMembersOf } from "../replicate/members.ts";
import type { MemberId } from "../replicate/message.ts";
import { clusterVersionsOf } from "./peer/frame.ts";
import { ClusterVersion } from "./cluster_version.ts";
import type { DefaultGroup } from "./default_group.ts";
import { Balancing } from "./balancing.ts";
import type { Group } from "./group/group.ts";
import type { MemberData } from "./bootstrap.ts";
import { helloOf } from "./hello.ts";
import { NodeHealth } from "./health.ts";
import {
  HostedReplica,
  type ReplicaLinks,
  type SharedOutputs,
} from "./hosted_replica.ts";
import { KnownUsers } from "./known_users.ts";
import { LoadReports } from "./load_reports.ts";
import type { StatusFacts } from "./status.ts";
import type { NodeFigures, NodeMetrics } from "./metrics.ts";
import { PeerAddresses } from "./peer_addresses.ts";
import { PeerClocks } from "./peer_clocks.ts";
import { removed } from "./start_decision.ts";
import { Redundancy } from "./placement/redundancy.ts";
import { offsetText } from "../base/text.ts";
import { DEFAULT } from "../store/catalogue.ts";
import { CLOCK_ERROR_MS_MAX } from "../store/eras.ts";
import { SlowDisk } from "./slow_disk.ts";
import { Ticker } from "./ticker.ts";
import type { BalancerOptions } from "./placement/balancer.ts";
import { DiskMaintenance } from "./disk_maintenance.ts";
import type { Environment, Network } from "./environment.ts";
import { NodeMemory } from "./node_memory.ts";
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

/** The parts of a node reach each other through it. */
export class NodeHost<N extends Network = Network> {
  readonly options: NodeHostOptions;
  readonly environment: Environment<N>;
  readonly settings: Settings;
  readonly ticker: Ticker;
  readonly clocks: PeerClocks;
  readonly version: ClusterVersion;
  readonly cycles: ReadyCycles<HostedReplica>;
  readonly replicas: Replicas;
  readonly maintenance: DiskMaintenance;
  readonly slowDisk: SlowDisk;
  /** The users, for all databases except `default`. */
  readonly users: KnownUsers;
  readonly redundancy: Redundancy;
  readonly balancing: Balancing;
  readonly #reports: LoadReports;
  readonly addresses: PeerAddresses;
  readonly peers: N;
  readonly memory: NodeMemory;
  readonly health: NodeHealth;
  /** For `dkv status`; empty if the clock of this node agrees with the clocks of a majority. */
  clockWarning = "";
  isStopping = false;
  /** True once no more cycles may run. */
  #isHalted = false;
  /** Why nothing more may be written. */
  #failure: { readonly error: unknown } | null = null;
  /** How long this former member has been without a leader; null until it was a member. */
  #outsideTicks: number | null = null;

  /** @throws {DkvError} DATA_CORRUPT, IDENTITY_MISMATCH */
  constructor(options: NodeHostOptions, environment: Environment<N>) {
    const { config: { settings }, identity, logger } = options;
    const { clock } = environment;
    this.options = options;
    this.environment = environment;
    this.settings = settings;
    this.ticker = new Ticker({
      clock,
      settings,
      onTick: () => this.#try(() => this.#onTick()),
      idleRole: () => this.#idleRole(),
    });
    this.clocks = new PeerClocks(clock, { ...identity, ...settings });
    this.version = this.#makeVersion();
    this.maintenance = this.#makeMaintenance();
    this.cycles = new ReadyCycles<HostedReplica>({
      clock,
      flush: () => this.peers.flush(),
      maintenance: this.maintenance,
      onFailure: (error) => this.fail(error),
    });
    this.slowDisk = new SlowDisk({
      syncs: options.metrics.diskTimes.sync,
      electionTimeoutMs: settings.electionTicksMin * settings.tickMs,
      directory: options.directory,
      logger,
    });
    this.replicas = this.#makeReplicas();
    const main = this.defaultGroup;
    this.addresses = this.#makeAddresses();
    this.users = new KnownUsers(main, () => clock.nowMs());
    this.redundancy = new Redundancy({
      host: identity.memberId,
      configuration: () => main.latestConfiguration,
      catalogue: () => main.catalogue,
      isUp: (host) => this.addresses.isUp(host),
      votesIn: (id) => this.replicas.votesIn(id),
    });
    this.balancing = new Balancing({
      main,
      addresses: this.addresses,
      ownAddress: nodeOf(options.config, identity.nodeId).address,
      balancer: options.balancer,
    });
    this.#reports = this.#makeReports();
    this.peers = this.#makePeers();
    const process = environment.memory;
    this.memory = new NodeMemory({ settings, process, logger });
    this.health = this.#makeHealth();
  }

  /** The group `default`, with the members, the users and the catalogue. */
  get group(): Group {
    return this.replicas.main.group;
  }

  /** What the replica of `default` knows about the cluster. */
  get defaultGroup(): DefaultGroup {
    return this.replicas.defaultGroup;
  }

  /** The storage of `default`. */
  get storage(): ReplicaStorage {
    return this.replicas.main.disk;
  }

  /**
   * How far the journal has come: it increases with every sync. A copy of the data directory that
   * was made earlier has a lower position.
   */
  get position(): number {
    return this.environment.files.journal.frame;
  }

  /** Why this node refuses writes; null if it accepts them. */
  get writeRefusal(): string | null {
    return this.maintenance.writeRefusal;
  }

  /** What this node tells other nodes that start or connect, as of this moment. */
  get data(): MemberData {
    const main = this.defaultGroup;
    const { configuration, index } = this.storage.configuration;
    return {
      clusterVersion: this.version.current,
      clusterId: main.clusterId,
      position: this.position,
      configuration,
      configurationIndex: index,
      hasLeader: main.leader !== null,
      addresses: () => this.addresses.current(),
      read: (done, timeoutMs) => main.read(done, timeoutMs),
      refusalToReplace: (nodeId) => this.redundancy.refusalToReplace(nodeId),
    };
  }

  /** What `Cluster.Status` reports, as of this moment. */
  get statusFacts(): StatusFacts {
    const { replicas, redundancy } = this;
    return {
      main: replicas.main.summary,
      readiness: this.health.readiness,
      diskBytes: replicas.all.reduce(
        (sum, { disk }) => sum + disk.rows.bytes,
        0,
      ),
      writeRefusal: this.writeRefusal ?? this.memory.refusal,
      clockWarning: this.clockWarning,
      diskWarning: this.slowDisk.warning,
      isReplicated: redundancy.isReplicated,
      weakest: redundancy.weakest,
      isConnected: (nodeId) => this.peers.connected(nodeId),
    };
  }

  /** What the metrics report, as of this moment. */
  get figures(): NodeFigures {
    const { main, all } = this.replicas;
    return {
      isReady: this.health.readiness.isReady,
      main: main.summary,
      others: all.filter((replica) => replica !== main).map(({ summary }) =>
        summary
      ),
      ledKeys: all.flatMap(({ ledKeys }) => ledKeys ?? []),
      disk: {
        directory: this.options.directory,
        isFull: this.writeRefusal !== null,
        isSlow: this.slowDisk.isSlow,
        bytes: main.disk.rows.bytes,
        freeBytes: main.disk.rows.freeBytes,
        logBytes: main.disk.logBytes,
      },
      memory: this.memory,
      failuresTolerated: this.redundancy.failuresTolerated,
      notVoting: this.redundancy.ownReport.notVoting,
    };
  }

  /** Connects to the other nodes and starts the timers. */
  start(): void {
    this.addresses.checkMembers();
    this.peers.start();
    this.ticker.start();
  }

  /** Transfers leadership, so that the cluster doesn't have to wait for an election timeout. */
  async transferLeadership(): Promise<void> {
    this.isStopping = true;
    const { clock } = this.environment;
    const { tickMs } = this.settings;
    const endMs = clock.nowMs() + TRANSFER_MS_MAX;
    while (this.#resign() && clock.nowMs() < endMs) {
      await new Promise<void>((resolve) => clock.after(tickMs, resolve));
    }
  }

  /**
   * Offers each group that this node leads to a connected voter. False if there is nothing to wait
   * for.
   */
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
    this.ticker.stop();
    this.cycles.halt();
    this.replicas.halt();
  }

  /** Stops the node: nothing more is written or sent. */
  fail(error: unknown): void {
    this.#failure ??= { error };
    this.#halt();
    this.options.onFailure(error);
  }

  // ---------------------------------------------------------------- time

  #try(part: () => void): void {
    try {
      part();
    } catch (error) {
      this.fail(error);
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
    if (this.#outsideTicks >= REMOVAL_TICKS) this.fail(removed(memberId));
  }

  /** See {@linkcode TickerOptions.idleRole}. */
  #idleRole(): "leader" | "follower" | null {
    const { core: { role, leader }, pending } = this.group;
    const isIdle = leader !== null && pending.proposals === 0 &&
      !this.storage.dirty && !this.isStopping &&
      this.replicas.all.every(({ group }) =>
        group === this.group || group.quiescence.isQuiescent
      );
    return !isIdle ? null : role === "leader" ? role : "follower";
  }

  #onTick(): void {
    this.maintenance.tick();
    // After a restart, the store is ahead if the disk was too full to save the version.
    this.version.observe(this.group.store.clusterVersion);
    this.addresses.update();
    this.replicas.tick();
    if (this.#isHalted) return;
    this.#reports.tick();
    this.balancing.tick();
    this.memory.tick();
    if (this.group.ticks % CHECK_TICKS === 0) {
      this.addresses.joinConnected();
      this.memory.measure(this.replicas.all);
      this.health.obstacle = this.options.problem();
    }
    if (this.group.ticks % SAVE_TICKS === 0 && this.writeRefusal === null) {
      this.options.known.save();
      this.version.save();
    }
    this.options.metrics.tick(this.group.core);
    if (this.isStopping) this.#resign();
    this.slowDisk.tick();
    this.#checkClock();
    this.health.tick();
    if (!this.users.tick()) this.replicas.checkPermissions(this.users);
    this.#endIfRemoved();
  }

  /**
   * One wrong clock does no harm, so only a warning makes an operator correct it before a second
   * one fails.
   */
  #checkClock(): void {
    this.clocks.heldWallMs();
    const { wallMs, isClockHeld } = this.group;
    const aheadMs = this.environment.clock.wallMs() - wallMs;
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

  // ---------------------------------------------------------------- connecting the parts

  #makeVersion(): ClusterVersion {
    const { identity, saveIdentity, logger } = this.options;
    return new ClusterVersion({
      saved: identity.format,
      save: (format) => saveIdentity({ ...identity, format }),
      journal: this.environment.files.journal,
      hellos: () => this.addresses.hellos,
      // The leader of each group must write the new version into its log.
      onRaised: () => this.replicas.wakeAll(),
      logger,
    });
  }

  #makeMaintenance(): DiskMaintenance {
    const { directory, logger } = this.options;
    const { files, scheduler } = this.environment;
    return new DiskMaintenance({
      directory,
      files,
      scheduler,
      replicas: () => this.replicas.all,
      isReplicaWaiting: () => this.replicas.lacksSpace,
      releaseJournal: (holders) => this.replicas.releaseJournal(holders),
      logger,
    });
  }

  #makeReplicas(): Replicas {
    const { identity, directory, credentials, logger } = this.options;
    const environment = this.environment;
    const links = this.#makeLinks();
    return new Replicas({
      identity,
      directory,
      files: environment.files,
      scheduler: environment.scheduler,
      founding: {
        // A cluster with TLS begins with authentication enabled.
        tokenSecret: credentials?.isSecure ? environment.randomHex(32) : "",
        clusterId: environment.randomHex(16),
      },
      start: (options) => new HostedReplica(options, links),
      mayLeave: (group) => this.redundancy.mayLeave(group),
      onFailure: (error) => this.fail(error),
      logger,
    });
  }

  #makeLinks(): ReplicaLinks {
    const { clock } = this.environment;
    return {
      settings: this.settings,
      environment: this.environment,
      outputs: this.#makeOutputs(),
      cycles: this.cycles,
      send: (nodeId, group, message) => this.peers.send(nodeId, group, message),
      isConnected: (nodeId) => this.peers.connected(nodeId),
      onImpossibleMessage: (nodeId, reason) => {
        this.health.conflict = reason;
        const text = `Impossible message: ${reason}`;
        this.peers.refuse(nodeId, new DkvError("MALFORMED", text));
      },
      slowLines: new TokenBucket(clock, { perSecond: 1, burst: 10 }),
    };
  }

  #makeOutputs(): SharedOutputs {
    const { clock } = this.environment;
    const { sync, commit } = this.options.metrics.diskTimes;
    return {
      now: () => ({
        nowMs: clock.nowMs(),
        diskMs: 1000 * (sync.sum + commit.sum),
      }),
      sinceTickMs: () => this.ticker.sinceTickMs,
      wallMsOf: (member, isAlone) => this.clocks.wallMsOf(member, isAlone),
      clusterConfiguration: () => this.defaultGroup.latestConfiguration,
      clusterVersion: () => this.version.current,
      writeRefusal: () => this.writeRefusal,
      isUnfit: () =>
        this.slowDisk.isSlow || this.maintenance.isFilling || this.isStopping,
      refusalToRemove: (hosts) => this.redundancy.refusalToRemove(hosts),
      usersChanged: () => this.replicas.checkPermissions(this.users),
    };
  }

  #makeAddresses(): PeerAddresses {
    const { config, identity, directory, known, logger } = this.options;
    return new PeerAddresses({
      config,
      identity,
      directory,
      main: this.defaultGroup,
      known,
      isConnected: (nodeId) => this.peers.connected(nodeId),
      mayReach: this.environment.mayReach,
      onAddresses: (addresses) => this.peers.setAddresses(addresses),
      logger,
    });
  }

  #makeReports(): LoadReports {
    return new LoadReports({
      main: this.defaultGroup,
      redundancy: this.redundancy,
      isUp: (host) => this.addresses.isUp(host),
      isDiskFull: () => this.writeRefusal !== null,
      work: () => this.replicas.work,
      tickMs: this.settings.tickMs,
      send: (report) =>
        this.peers.send(nodeOfMember(report.to), DEFAULT, report),
      onReport: (report) => this.balancing.receive(report),
    });
  }

  #makeHealth(): NodeHealth {
    const { config, identity, onReady, logger } = this.options;
    const { electionTicksMin, tickMs } = config.settings;
    return new NodeHealth({
      main: this.defaultGroup,
      replicas: this.replicas,
      redundancy: this.redundancy,
      peers: this.peers,
      addressOf: (nodeId) => this.addresses.of(nodeId),
      ownAddress: nodeOf(config, identity.nodeId).address,
      writeRefusal: () => this.writeRefusal,
      clock: this.environment.clock,
      electionTimeoutMs: electionTicksMin * tickMs,
      onReady,
      logger,
    });
  }

  #makePeers(): N {
    const { config, identity, known, logger } = this.options;
    const { zone } = nodeOf(config, identity.nodeId);
    return this.environment.connect({
      hello: () => ({
        ...helloOf(this.data, this.options),
        ...zone !== null && { zone },
      }),
      clusterVersion: () => this.version.current,
      position: () => this.position,
      credentials: this.options.credentials,
      addresses: this.addresses.current(),
      invites: (hello) => this.addresses.mayJoin(hello),
      mayReach: this.environment.mayReach,
      logger,
      onMessages: (hello, { envelopes, position, clusterVersion, wallMs }) => {
        const { memberId } = hello;
        const isFromLeader = memberId === this.group.core.leader;
        this.ticker.onMessages({ isFromLeader });
        if (wallMs) this.clocks.received(hello.nodeId, wallMs);
        this.#try(() =>
          this.version.observe(
            clusterVersion ?? clusterVersionsOf(hello).current,
          )
        );
        // A node can lie only about its own position. If it reports more than its journal has
        // reached, it is refused when it restarts.
        known.advance(memberId, position);
        for (const { group, message } of envelopes) {
          // A program that listens at the address of a stopped node must not speak for that member.
          if (message.type !== "load") {
            this.replicas.receive(group, memberId, message);
          } else if (message.from === memberId) {
            this.#reports.receive(message);
          }
        }
      },
      onInboundClosed: (peer) => {
        this.addresses.disconnected(peer);
        for (const one of this.replicas.all) one.lost(peer, "disconnected");
      },
      onUnreachable: (peer) => {
        for (const one of this.replicas.all) one.lost(peer, "unreachable");
      },
      admit: (hello) => this.addresses.admit(hello),
      snapshotSink: (group, meta) => {
        const hosted = this.replicas.get(group);
        if (hosted !== undefined) return hosted.snapshots.receive(meta);
        const { nodeId: own } = identity;
        throw new DkvError("UNREACHABLE", `${own} has no replica of ${group}`);
      },
    });
  }
}
