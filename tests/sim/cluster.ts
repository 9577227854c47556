/**
 * A whole cluster in one thread, determined by one seed: real groups on simulated machines,
 * clients, faults and checkers. In the first phase anything may fail, but no response may be wrong.
 * In the second phase, enough machines work again and the cluster must make progress in bounded
 * time.
 *
 * ```text
 *   0 ───────── safety ─────────▶ heal ── progress ──▶ clients stop ── replicas equal ──▶ end
 *   faults, clients, checkers      no faults             watches complete
 * ```
 *
 * @module
 */

import type { JoinRequest } from "../../group/join.ts";
import type { Settings } from "../../base/config.ts";
import { ReplicaStorage } from "../../disk/replica_storage.ts";
import { isInvited, isRejoined, nodeOfMember } from "../../peer/identity.ts";
import {
  futureMembersOf,
  hasQuorum,
  simpleConfiguration,
} from "../../replicate/members.ts";
import type {
  Configuration,
  MemberId,
  Message,
  Term,
} from "../../replicate/message.ts";
import { checkBounds } from "./checks/bounds.ts";
import { LeaseTimes } from "./checks/leases.ts";
import { Administrator } from "./administrator.ts";
import { Client, WatchClient } from "./clients.ts";
import { Clock } from "./clock.ts";
import { Connections } from "./connections.ts";
import { SimDisk } from "./disk.ts";
import { emptyDisk, Faults } from "./faults.ts";
import { GroupChecks } from "./group_checks.ts";
import { Crashed, isCorruption, Machine, simSettings } from "./machine.ts";
import { Network } from "./network.ts";
import type { Plan } from "./plan.ts";
import { TRUSTED } from "../../store/caller.ts";
import { GUEST, WEB } from "../store/permission_model.ts";
import { Random } from "./random.ts";
import { Trace } from "./trace.ts";
import { must } from "./violation.ts";

/** After healing, every client must have written again within this time. */
const PROGRESS_MS_MAX = 20_000;
/** After the last write, all replicas must be equal within this time. */
const CONVERGE_MS_MAX = 20_000;
/** How often the full contents are compared. */
const CONTENTS_EVERY_TURNS = 500;
const FASTEST_PER_MILLE = 1050;

/** A simulated cluster. */
export class Cluster {
  readonly plan: Plan;
  readonly clock = new Clock();
  readonly trace = new Trace();
  readonly settings: Settings;
  readonly machines: readonly Machine[];
  readonly founderNames: readonly string[];
  readonly network: Network;
  readonly isReachable:
    | ((from: Machine, member: MemberId) => boolean)
    | null;
  readonly checks: GroupChecks;
  readonly faults: Faults;
  readonly leaseTimes: LeaseTimes;
  readonly #random: Random;
  readonly #clients: Client[];
  readonly #administrator: Administrator;
  readonly #watches: WatchClient[];
  readonly #shipping = new Set<string>();
  #turns = 0;
  isHealed = false;
  snapshots = 0;

  constructor(plan: Plan) {
    this.plan = plan;
    this.#random = new Random(plan.seed, "cluster");
    this.settings = simSettings(plan.settings);
    const names = Array.from({ length: plan.machines }, (_, i) => `n${i + 1}`);
    this.founderNames = names.slice(0, plan.founders);
    this.checks = new GroupChecks(simpleConfiguration(this.founderNames));
    this.machines = names.map((name, i) => this.#makeMachine(name, i));
    this.network = new Network(plan.network, {
      clock: this.clock,
      random: new Random(plan.seed, "network"),
    });
    const { idle } = plan;
    const connections = new Connections(this, idle?.noticeMs ?? 0);
    this.isReachable = idle === null
      ? null
      : (from, member) => connections.isOpen(from.name, nodeOfMember(member));
    this.leaseTimes = new LeaseTimes(this, {
      fastestPerMille: FASTEST_PER_MILLE,
      tickMs: this.settings.tickMs,
    });
    this.oracle.onApplied = (applied) => this.leaseTimes.applied(applied);
    this.oracle.onExpiry = (expiry) => this.leaseTimes.expired(expiry);
    this.faults = new Faults(this);
    this.#clients = this.#makeClients();
    this.#administrator = new Administrator(
      this,
      new Random(plan.seed, "administrator"),
    );
    this.#watches = this.#makeWatches();
  }

  get oracle() {
    return this.checks.oracle;
  }

  get history() {
    return this.checks.history;
  }

  get turns(): number {
    return this.#turns;
  }

  get idleMs(): number {
    const { idle } = this.plan;
    if (idle === null || this.isHealed) return 0;
    const sinceMs = this.clock.nowMs % idle.periodMs;
    return sinceMs < idle.busyMs ? 0 : idle.periodMs - sinceMs;
  }

  /** Runs both phases. Throws the first violation. */
  run(): void {
    for (const machine of this.machines) machine.start();
    for (const client of this.#clients) client.start();
    if (this.plan.hasAdministrator) this.#administrator.start();
    for (const watch of this.#watches) watch.start();
    this.faults.start();
    this.#runUntil(this.plan.safetyMs, () => false);
    this.#heal();
    this.#progress();
    this.#converge();
    this.history.finish();
  }

  #runUntil(endMs: number, isDone: () => boolean): boolean {
    while (this.clock.step(endMs)) {
      if (isDone()) return true;
    }
    return isDone();
  }

  // Setup.

  #makeMachine(name: string, i: number): Machine {
    const machine = new Machine({
      name,
      member: name,
      disk: new SimDisk({ bootstrap: simpleConfiguration(this.founderNames) }),
      random: new Random(this.plan.seed, name),
      ratePerMille: this.plan.clockRates[i]!,
    }, this);
    this.checks.watch(machine);
    return machine;
  }

  #makeClients(): Client[] {
    const { plan } = this;
    const make = (name: string, usesDenoKv: boolean) => {
      const random = new Random(plan.seed, name);
      // Every other client is a user whose permissions the administrator changes.
      const isUser = plan.hasAdministrator && Number(name.slice(1)) % 2 === 1;
      const caller = !isUser ? TRUSTED : usesDenoKv ? WEB : GUEST;
      const options = { name, plan: plan.client, random, usesDenoKv, caller };
      return new Client(options, this);
    };
    return [
      ...Array.from(
        { length: plan.clients },
        (_, i) => make(`c${i + 1}`, false),
      ),
      ...Array.from(
        { length: plan.denoKvClients },
        (_, i) => make(`d${i + 1}`, true),
      ),
    ];
  }

  #makeWatches(): WatchClient[] {
    return Array.from({ length: this.plan.watches }, (_, i) => {
      const name = `w${i + 1}`;
      const random = new Random(this.plan.seed, name);
      const range = random.pick([
        { start: "", end: null },
        { start: "k", end: "l" },
        { start: "l", end: null },
        { start: "c", end: "c\0" },
      ]);
      return new WatchClient({ name, range, random }, this);
    });
  }

  // Called by machines.

  send(from: Machine, message: Message, delayMs: number): void {
    from.toldPosition = from.disk.position;
    this.checks.sent(from, message);
    this.trace.add(this.clock.nowMs + delayMs, {
      who: from.name,
      what: "send",
      detail: message,
    });
    const to = nodeOfMember(message.to);
    const target = this.machines.find(({ name }) => name === to);
    if (target === undefined) return;
    this.network.send(from.name, to, {
      delayMs,
      message,
      arrive: (copy) => {
        if (target.isUp) target.receive(copy, null);
      },
    });
  }

  ship(from: Machine, to: MemberId, term: Term): void {
    const { generation, member } = from;
    const name = `${member} ${generation} ${to}`;
    if (this.#shipping.has(name)) return;
    this.#shipping.add(name);
    const image = from.disk.copy();
    const { appliedIndex: index, appliedTerm } = from.disk.storeState;
    const { configuration } = from.disk.configuration;
    const meta = { index, term: appliedTerm, configuration };
    const target = this.machines.find((machine) => machine.member === to);
    this.clock.after(this.#random.between(10, 400), () => {
      this.#shipping.delete(name);
      if (generation !== from.generation) return;
      if (from.isDamaged && !this.#isIntact(from, image)) return;
      const message = from.group?.snapshotMessage(to, { term, meta }) ?? null;
      const ok = message !== null && target !== undefined && target.isUp &&
        target.member === to &&
        this.network.isOpen(from.name, target.name) &&
        this.network.isOpen(target.name, from.name);
      if (ok) {
        this.snapshots++;
        target.receive(message, image);
      }
      this.#note(from.name, "snapshot", `to ${to} at ${index}, ok ${ok}`);
      from.whenAvailable((live) => live.snapshotSent(to, { ok, index }));
    });
  }

  /** Verifies a copy as the snapshot worker does, and stops the machine if it is damaged. */
  #isIntact(machine: Machine, image: Uint8Array): boolean {
    const { configuration: bootstrap } = machine.disk.configuration;
    machine.guard(() =>
      new ReplicaStorage({ path: ":memory:", bootstrap, image, isCopy: true })
        .verify()
    );
    return machine.isUp;
  }

  joiners(machine: Machine): JoinRequest[] {
    return this.machines
      .filter(({ name, member, isUp }) =>
        isUp && isRejoined(member) && this.network.isOpen(machine.name, name)
      )
      .map(({ member, address }) => ({ member, address, isListed: false }));
  }

  beforeTurn(machine: Machine): void {
    this.checks.beforeTurn(machine);
  }

  afterTurn(machine: Machine): void {
    this.#turns++;
    // A leader also relies on what it has on disk when it responds to clients.
    if (machine.group!.core.role === "leader") machine.copy = null;
    this.checks.afterTurn(machine);
    for (const watch of this.#watches) watch.afterTurn(machine);
    checkBounds(machine, {
      nowMs: this.clock.nowMs,
      clients: this.plan.clients + this.plan.denoKvClients,
      timeoutMs: this.plan.client.timeoutMs,
    });
    if (this.#turns % CONTENTS_EVERY_TURNS === 0) {
      this.checks.compareContents(machine);
    }
  }

  failed(machine: Machine, error: unknown): void {
    if (error instanceof Crashed) {
      this.checks.updateOracle(machine);
      this.crash(machine, error.message);
      this.faults.restartAfter(machine, this.#random.between(0, 3000));
      return;
    }
    if (isCorruption(error) && machine.isDamaged) {
      this.loseDisk(machine, (error as Error).message);
      return;
    }
    this.#note(machine.name, "fails", String(error));
    throw error;
  }

  // Called by faults.

  crash(machine: Machine, why: string): void {
    if (!machine.isUp) return;
    machine.kill(why);
    machine.disk.reopen();
  }

  mayLoseDisk(machine: Machine): boolean {
    if (machine.isLost || machine.isDamaged) return false;
    // The only founder can't rejoin; a node refuses that.
    if (this.founderNames.every((name) => name === machine.name)) return false;
    if (this.#isMembershipChanging()) return false;
    const { voters, learners } = this.checks.configuration;
    // A learner may be promoted before its loss is noticed.
    const members = [...voters, ...learners];
    const lost = members.filter((member) => !this.#isGood(member));
    const more = members.includes(machine.member) ? 1 : 0;
    return lost.length + more <= (voters.length - 1) >> 1;
  }

  /** True if a member has lost its disk and is not replaced yet. */
  get hasLostDisk(): boolean {
    const { voters, learners } = this.checks.configuration;
    return [...voters, ...learners].some((member) => !this.#isGood(member));
  }

  #isGood(member: MemberId): boolean {
    // An invited member has no disk yet, and can't vote before it joins.
    return isInvited(member) ||
      this.machines.some((machine) =>
        machine.member === member && !machine.isLost && !machine.isDamaged
      );
  }

  /** True while a membership change is in progress. */
  #isMembershipChanging(): boolean {
    if (this.checks.configuration.votersOutgoing.length > 0) return true;
    return this.machines.some(({ disk }) =>
      disk.written.entries.some(({ type, index }) =>
        type === "configuration" && index > this.oracle.index
      )
    );
  }

  loseDisk(machine: Machine, why: string): void {
    this.#note(machine.name, "loses", why);
    machine.kill("its disk is lost");
    this.checks.retire(machine);
    machine.isLost = true;
    this.clock.after(this.#random.between(100, 3000), () => {
      const suffix = this.#random.next().toString(16).padStart(8, "0");
      machine.member = `${machine.name}/${suffix}`;
      machine.disk = emptyDisk(this.founderNames, machine.name);
      machine.copy = null;
      machine.toldPosition = 0;
      machine.isLost = false;
      machine.isDamaged = false;
      machine.damagedImage = null;
      this.checks.watch(machine);
      machine.start();
    });
  }

  // The second phase.

  #heal(): void {
    this.#note("phase", "heal", "");
    this.faults.stop();
    this.network.heal();
    const dead = this.#chooseDead();
    this.isHealed = true;
    for (const machine of this.machines) {
      machine.commitMsMax = 0;
      machine.commitsUntilCrash = null;
      machine.writeRefusal = null;
      machine.diskExhausted = false;
      if (machine.isLost) continue;
      if (machine.isDamaged) this.loseDisk(machine, "healed");
      else if (dead.includes(machine)) this.crash(machine, "stays dead");
      else if (!machine.isUp) machine.start();
    }
  }

  /** Chooses some machines so that every configuration that may be in effect keeps a majority. */
  #chooseDead(): Machine[] {
    const count = this.#random.below(((this.plan.founders - 1) >> 1) + 1);
    const dead = this.#random.sample(this.machines, count);
    const configurations = this.machines.flatMap(({ disk }) => [
      disk.configuration.configuration,
      ...disk.written.entries.flatMap((entry) =>
        entry.type === "configuration" ? [entry.configuration] : []
      ),
    ]);
    const isAlive = (member: MemberId) =>
      this.#isGood(member) && !dead.some((one) => one.member === member);
    // A learner may be promoted before its death is noticed.
    const withDeadLearners = (one: Configuration): Configuration => ({
      ...one,
      voters: futureMembersOf(one).filter((member) =>
        one.voters.includes(member) || !isAlive(member)
      ),
    });
    const keepMajority = configurations.every((one) =>
      hasQuorum(withDeadLearners(one), isAlive)
    );
    return keepMajority ? dead : [];
  }

  #progress(): void {
    // Paused machines must be running first.
    const asleepMs = Math.max(...this.machines.map((one) => one.availableMs));
    this.#runUntil(asleepMs, () => false);
    const before = this.#clients.map(({ writes }) => writes);
    // New clients may have to wait until they can replace a session.
    const { sessionIdleMsMin = 0 } = this.plan.limits;
    const endMs = this.clock.nowMs + PROGRESS_MS_MAX + sessionIdleMsMin;
    const isDone = this.#runUntil(
      endMs,
      () => this.#clients.every(({ writes }, i) => writes > before[i]!),
    );
    must(
      isDone,
      "progress after healing",
      () =>
        `not every client has written by ${endMs} ms: ` +
        this.#describe(),
    );
  }

  #converge(): void {
    for (const client of this.#clients) client.stop();
    this.#administrator.stop();
    for (const watch of this.#watches) watch.stabilize();
    const startMs = this.clock.nowMs;
    // Let pending calls complete or time out.
    this.#runUntil(startMs + this.plan.client.timeoutMs + 1000, () => false);
    const isAlike = () =>
      this.members().every(({ group }) =>
        group!.store.appliedIndex === this.oracle.index &&
        // A leader appends entries of its own from time to time.
        group!.pending.proposals === 0 && group!.pending.reads === 0
      );
    const isDone = this.#runUntil(startMs + CONVERGE_MS_MAX, isAlike);
    must(isDone, "replicas converge", () => this.#describe());
    for (const machine of this.members()) this.checks.compareContents(machine);
    // Watches reconnect only from time to time. Events of leases that expire meanwhile may still be
    // missing, so only wait for this revision.
    const { revision } = this.oracle.model;
    for (let i = 0; i < 20; i++) {
      this.#runUntil(this.clock.nowMs + 100, () => false);
    }
    for (const watch of this.#watches) watch.complete(revision);
  }

  clientTargets(): readonly Machine[] {
    const members = this.isHealed ? this.members() : [];
    return members.length === 0 ? this.machines : members;
  }

  /** The running machines that are members of the cluster. */
  members(): Machine[] {
    const { voters, learners } = this.checks.configuration;
    return this.machines.filter(({ isUp, member }) =>
      isUp && (voters.includes(member) || learners.includes(member))
    );
  }

  #describe(): string {
    return this.machines.map(({ name, group, member }) => {
      if (group === null) return `${name} down`;
      const { role, term, commit, lastIndex, leader } = group.core;
      const { proposals, reads } = group.pending;
      return `${member} ${role} t${term} leader ${leader} commit ${commit} applied ` +
        `${group.store.appliedIndex} last ${lastIndex} writes ${proposals} reads ${reads}`;
    }).join("; ") + ` (committed ${this.oracle.index})`;
  }

  #note(who: string, what: string, detail: string): void {
    this.trace.add(this.clock.nowMs, { who, what, detail });
  }
}
