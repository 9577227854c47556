/**
 * One Raft group of a simulated cluster: its replicas on all machines, its clients and its checks.
 *
 * @module
 */

import { isInvited } from "../../cluster/peer/identity.ts";
import {
  futureMembersOf,
  hasQuorum,
  membersOf,
  simpleConfiguration,
} from "../../replicate/members.ts";
import type {
  Configuration,
  MemberId,
  Message,
} from "../../replicate/message.ts";
import { type GroupId, UNLIMITED } from "../../store/catalogue/catalogue.ts";
import { drawQuota } from "../store/queues/quota_model.ts";
import { checkBounds } from "./checks/bounds.ts";
import { Durability } from "./checks/durability.ts";
import { Elections } from "./checks/elections.ts";
import { LeaseTimes } from "./checks/leases.ts";
import { Logs } from "./checks/logs.ts";
import { Moments } from "./checks/moments.ts";
import { States } from "./checks/states.ts";
import { Client, WatchClient } from "./clients.ts";
import type { Clock } from "./clock.ts";
import type { Cluster } from "./cluster.ts";
import { damageIn } from "./disk.ts";
import { History } from "./history.ts";
import type { Machine } from "./machine.ts";
import { Oracle } from "./oracle.ts";
import { hasBacklogs } from "./plan.ts";
import { Random } from "./random.ts";
import { SimReplica } from "./replica.ts";
import { must, Violation } from "./violation.ts";

/** How often the full contents are compared, in parts of Ready cycles. */
const CONTENTS_EVERY = 1000;
/** Of 1,000 parts of Ready cycles during the build of an index, how many a crash follows. */
const BUILD_CRASHES_PER_MILLE = 30;
/** The same between two steps of an entry, where a replica only stays if its time slice ends. */
const ENTRY_CRASHES_PER_MILLE = 700;
/** Of 1,000 parts of Ready cycles during a split or its deletes, how many a crash follows. */
const SPLIT_CRASHES_PER_MILLE = 50;
/** In a run with queues, the longest time between two changes of the quota. */
const QUOTA_MS_MAX = 2000;

export interface SimGroupOptions {
  readonly id: GroupId;
  readonly members: readonly MemberId[];
  /** Set for a shard of the database that splits, which has no clients of its own. */
  readonly shard?: {
    readonly oracle: Oracle;
    /** The shard whose split has made this shard. */
    readonly parent: SimGroup | undefined;
    /** Called after each part of a Ready cycle of a replica. */
    readonly afterCycle: (replica: SimReplica) => void;
  };
}

export class SimGroup {
  readonly id: GroupId;
  readonly cluster: Cluster;
  readonly clock: Clock;
  /** One for each machine, running or not. */
  readonly replicas: readonly SimReplica[];
  readonly clients: readonly Client[];
  readonly watches: readonly WatchClient[];
  /** The last committed configuration. */
  configuration: Configuration;
  /** Every member of a committed configuration so far. */
  readonly everMembers: Set<MemberId>;
  /** The member of `default` in whose directory each replica is. */
  readonly hosts = new Map<MemberId, MemberId>();
  /** Members whose files were damaged. */
  readonly damaged = new Set<MemberId>();
  isDeleted = false;
  /** Only runs with queues have a quota, until the faults end. All replicas learn of it at once. */
  quota = UNLIMITED;
  readonly oracle: Oracle;
  readonly history: History;
  readonly elections: Elections;
  readonly leaseTimes: LeaseTimes;
  readonly states: States;
  readonly moments: Moments = new Moments(this);
  readonly #logs: Logs;
  readonly #durability: Durability;
  /** Members that have sent messages, and so perhaps votes. */
  readonly #active = new Set<MemberId>();
  readonly #random: Random;
  readonly #shard: SimGroupOptions["shard"];
  #parts = 0;
  /** A single voter has no other clock than its own. */
  #wasAlone = false;

  constructor(
    { id, members, shard }: SimGroupOptions,
    cluster: Cluster,
  ) {
    const { plan, config: { settings: { tickMs } } } = cluster;
    const oracle = this.oracle = shard?.oracle ?? new Oracle(plan);
    this.history = new History(oracle);
    this.elections = new Elections(oracle);
    this.states = new States(oracle);
    this.#logs = new Logs(oracle);
    this.#durability = new Durability(oracle);
    this.#random = new Random(plan.seed, `${id} builds`);
    this.id = id;
    this.cluster = cluster;
    this.clock = cluster.clock;
    this.#shard = shard;
    if (shard?.parent) this.moments.inherit(shard.parent.moments);
    this.configuration = simpleConfiguration(members);
    this.everMembers = new Set(members);
    this.replicas = cluster.machines.map((one) => new SimReplica(one, this));
    const fastestPerMille = Math.max(1000, ...plan.clockRates);
    this.leaseTimes = new LeaseTimes(this, { fastestPerMille, tickMs });
    this.oracle.onApplied = (applied) => this.leaseTimes.applied(applied);
    this.oracle.onExpiry = (expiry) => this.leaseTimes.expired(expiry);
    this.oracle.onWallTime = (wallMs) => {
      this.#wasAlone ||= this.configuration.voters.length === 1;
      if (!this.#wasAlone && !plan.setsAllClocks) {
        this.leaseTimes.stamped(wallMs);
      }
    };
    const names = (prefix: string, length: number) =>
      shard || hasBacklogs(plan)
        ? []
        : Array.from({ length }, (_, i) => `${prefix}${i + 1}`);
    this.clients = [
      ...names("c", plan.clients),
      ...names("d", plan.denoKvClients),
    ]
      .map((name) => new Client(name, this));
    this.watches = names("w", plan.watches).map((name) =>
      new WatchClient(name, this)
    );
    for (const one of [...this.clients, ...this.watches]) one.start();
    if (plan.hasQueues) this.#changeQuota(new Random(plan.seed, `${id} quota`));
  }

  #changeQuota(random: Random): void {
    this.clock.after(random.between(1, QUOTA_MS_MAX), () => {
      this.quota = UNLIMITED;
      if (this.cluster.isHealed) return;
      this.quota = drawQuota(random, this.oracle.queues!.store);
      this.#changeQuota(random);
    });
  }

  on(machine: Machine): SimReplica {
    return this.replicas.find((replica) => replica.machine === machine)!;
  }

  has(member: MemberId | null): boolean {
    return membersOf(this.configuration).includes(member ?? "");
  }

  /** The running replicas that are members. */
  get members(): SimReplica[] {
    return this.replicas.filter(({ isUp, member }) => isUp && this.has(member));
  }

  get leader(): SimReplica | undefined {
    return this.replicas.find(({ group }) => group?.core.role === "leader");
  }

  /** What clients may use: after healing, only members. */
  clientTargets(): readonly SimReplica[] {
    const targets = this.cluster.isHealed
      ? this.members
      : this.replicas.filter(({ isUp, member }) => isUp || this.has(member));
    return targets.length === 0 ? this.replicas : targets;
  }

  stopClients(): void {
    for (const client of this.clients) client.stop();
    for (const watch of this.watches) watch.stabilize();
  }

  // ---------------------------------------------------------------- lost data

  /** True if a machine that isn't in `without` has the intact data of a member. */
  isIntact(member: MemberId, without: readonly Machine[] = []): boolean {
    // An invited member has no data yet, and can't vote before it joins.
    if (isInvited(member)) return true;
    const host = this.hosts.get(member) ?? member;
    const machine = this.cluster.machines.find((one) => one.member === host);
    return machine !== undefined && !without.includes(machine) &&
      this.cluster.main.has(host) &&
      !machine.directory.isDamaged && !machine.directory.isOutdated &&
      !this.damaged.has(member) && !this.states.differs(member) &&
      !this.cluster.main.states.differs(host);
  }

  /** The configurations that are in some log, but not committed. */
  get #proposed(): Configuration[] {
    return this.replicas.filter(({ member }) => this.has(member))
      .flatMap(({ disk }) => disk.written.entries)
      .filter(({ index }) => index > this.oracle.index)
      .flatMap((one) =>
        one.type === "configuration" ? [one.configuration] : []
      );
  }

  /** Every configuration that is in effect, or may still take effect. */
  get #configurations(): Configuration[] {
    return [this.configuration, ...this.#proposed];
  }

  /** True if a majority is intact, in every configuration that may be in effect. */
  get hasMajority(): boolean {
    return this.#configurations.every((one) =>
      hasQuorum(one, (member) => this.isIntact(member))
    );
  }

  /**
   * True if the group is certain to keep a majority without the data of these machines. With
   * `isLater`, they keep running for a while before they lose their data.
   */
  mayLose(machines: readonly Machine[], { isLater = false } = {}): boolean {
    const configurations = this.#configurations;
    const placed = this.cluster.catalogue?.group(this.id)?.replicas
      .map(({ id }) => id) ?? [];
    // A learner may be promoted before its loss is noticed.
    const all = [...new Set([...configurations.flatMap(membersOf), ...placed])];
    const lost = all.filter((member) =>
      !this.isIntact(member, machines) || this.#isOnLeavingHost(member)
    );
    // The balancer may move a replica to a node whose damage nobody has noticed yet.
    const hosts = all.map((member) => this.hosts.get(member));
    const doomed = this.cluster.machines.filter((one) =>
      this !== this.cluster.main && !hosts.includes(one.member ?? "") &&
      (one.directory.isDamaged || (isLater && machines.includes(one)))
    );
    const losses = lost.length + doomed.length;
    return configurations.flatMap((one) => [one.voters, one.votersOutgoing])
      .concat([placed])
      .every(({ length }) => length === 0 || 2 * losses < length);
  }

  /** A replica is as good as lost once the removal of its host is in a log of `default`. */
  #isOnLeavingHost(member: MemberId): boolean {
    const host = this.hosts.get(member);
    return host !== undefined &&
      this.cluster.main.#configurations
        .some((one) => !futureMembersOf(one).includes(host));
  }

  /**
   * False if removing these hosts costs the group its majority, because of a loss that dkv may not
   * know of yet.
   */
  mayRemove(hosts: readonly MemberId[]): boolean {
    const { main, machines } = this.cluster;
    const removed = machines.filter(({ member }) => hosts.includes(member!));
    return this === main || removed.length === 0 || this.mayLose(removed) ||
      [...this.hosts.keys()].every((one) =>
        !this.has(one) || this.isIntact(one)
      );
  }

  // ---------------------------------------------------------------- checks

  opened(replica: SimReplica): void {
    const { disk, machine, member } = replica;
    must(
      !disk.isNew || !this.#active.has(member),
      "a replica never returns without its data",
      () => `${member} of ${this.id} has lost its votes`,
    );
    must(
      !disk.file || disk.verifyMs > 0 || damageIn(disk.file.rows) === null,
      "damage is found at the start",
      () => `${member} of ${this.id} runs with a small, damaged file`,
    );
    if (!this.#active.has(member) && this.#copiesWrongData(member)) {
      this.states.diverge(member);
    }
    if (disk.isNew && machine.backup) machine.backup.isOutdated = true;
    disk.onAppend = (entry, before) => {
      this.moments.appended(entry);
      this.#logs.appended(replica, entry, before);
    };
    this.#durability.watch(replica);
  }

  /** True if a member of a new shard may have begun as the copy of a diverged replica. */
  #copiesWrongData(member: MemberId): boolean {
    const parent = this.#shard?.parent;
    return parent !== undefined &&
      parent.hosts.entries().some(([original, host]) =>
        host === this.hosts.get(member) && parent.states.hasDiverged(original)
      );
  }

  removed(member: MemberId): void {
    this.cluster.count("deleted replicas");
    must(
      this.isDeleted || !this.has(member) || !this.#active.has(member),
      "members keep their data",
      () => `${member} of ${this.id} is deleted, but still a member`,
    );
  }

  sent(from: Machine, message: Message): void {
    this.cluster.note(from.name, this.id, message);
    this.#active.add(message.from);
    this.#durability.sent(this.on(from), message);
    this.elections.sent(this.on(from));
    this.#relyOnJournal(from);
  }

  /** From now on, the machine must not lose what it has synced. */
  #relyOnJournal({ backup, host }: Machine): void {
    if (backup && host!.position > backup.position) backup.isOutdated = true;
  }

  /** Runs a part of a Ready cycle, with all checks. */
  cycle<T>(replica: SimReplica, part: () => T): T {
    const { core } = replica.group!;
    this.#durability.beforeCycle(replica);
    let result: T;
    try {
      result = part();
    } catch (error) {
      // What the replica committed before it died, it may have told others.
      if (!(error instanceof Violation)) this.#updateOracle(replica);
      throw error;
    }
    if (!replica.isUp) return result; // It has found damage.
    this.#updateOracle(replica);
    this.states.afterCycle(replica);
    core.assertInvariants();
    for (const watch of this.watches) watch.afterCycle(replica);
    checkBounds(replica, this.clients.length || this.cluster.plan.clients);
    if (replica.group!.store.isPaused) {
      this.#mayCrash(replica, "entries", ENTRY_CRASHES_PER_MILLE);
    }
    const { indexWork, ownership } = replica.group!.store;
    if (indexWork.hasBuilds) {
      this.#mayCrash(replica, "builds", BUILD_CRASHES_PER_MILLE);
    }
    if (typeof ownership.shard?.trimCursor === "string") {
      this.#mayCrash(replica, "splits", SPLIT_CRASHES_PER_MILLE);
    }
    this.#shard?.afterCycle(replica);
    if (++this.#parts % CONTENTS_EVERY === 0) {
      this.states.compareContents(replica);
    }
    return result;
  }

  /**
   * Entries, builds and splits end so soon that crashes at random times would rarely hit them.
   */
  #mayCrash(
    { machine, machine: { process } }: SimReplica,
    during: "entries" | "builds" | "splits",
    perMille: number,
  ): void {
    const { cluster } = this;
    if (!cluster.plan.faults.has("crash")) return;
    if (
      process === null || cluster.isHealed || !this.#random.chance(perMille)
    ) return;
    // The next step may be scheduled already, and could finish the work before the crash.
    process.pausedUntilMs = Math.max(
      process.pausedUntilMs,
      this.clock.nowMs + 1,
    );
    this.clock.after(0, () => {
      if (machine.process !== process || cluster.isHealed) return;
      cluster.count(`crashes in ${during}`);
      machine.crash(`crash in ${during}`);
    });
  }

  #updateOracle(replica: SimReplica): void {
    const before = this.oracle.index;
    // A leader responds to clients, even if it has no other member to send to.
    if (replica.group!.core.role === "leader") {
      this.#relyOnJournal(replica.machine);
    }
    this.elections.afterCycle(replica);
    this.#logs.afterCycle(replica);
    this.#durability.afterCycle(replica);
    for (const entry of this.oracle.committed.slice(before)) {
      if (entry.type !== "configuration") continue;
      this.configuration = entry.configuration;
      for (const one of membersOf(entry.configuration)) {
        this.everMembers.add(one);
      }
    }
  }

  /** True if all members have applied everything. */
  get isAlike(): boolean {
    return this.members.every(({ group }) =>
      group!.store.appliedIndex === this.oracle.index &&
      group!.pending.proposals + group!.pending.reads === 0
    );
  }

  toString(): string {
    const replicas = this.replicas.flatMap(({ member, group }) => {
      if (group === null) return [];
      const { role, term, leader, commit, lastIndex } = group.core;
      return `${member} ${role} t${term} leader ${leader} commit ${commit} of ${lastIndex}`;
    });
    const { voters, votersOutgoing, learners } = this.configuration;
    return `${this.id} [${voters}] [${votersOutgoing}] [${learners}]: ${
      replicas.join("; ")
    }`;
  }
}
