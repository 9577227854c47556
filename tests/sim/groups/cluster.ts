/**
 * A cluster whose nodes have replicas of many groups, determined by one seed. The phases are those of
 * `tests/sim/cluster.ts`. At the end, the balancer must have moved all groups to where they belong.
 *
 * @module
 */

import type { Settings } from "../../../base/config.ts";
import type { JoinRequest } from "../../../group/join.ts";
import { conflictsAmong } from "../../../placement/placement.ts";
import { isRejoined, nodeOfMember } from "../../../peer/identity.ts";
import {
  hasQuorum,
  membersOf,
  simpleConfiguration,
} from "../../../replicate/members.ts";
import type {
  Configuration,
  MemberId,
  Message,
  Term,
} from "../../../replicate/message.ts";
import {
  type CatalogueReader,
  DEFAULT,
  type GroupId,
} from "../../../store/catalogue.ts";
import { Clock } from "../clock.ts";
import { Connections } from "../connections.ts";
import { SimDisk } from "../disk.ts";
import { bootstrapFor, Crashed, simSettings } from "../machine.ts";
import { Network } from "../network.ts";
import { Random } from "../random.ts";
import { Trace } from "../trace.ts";
import { must } from "../violation.ts";
import { CatalogueChecks } from "./catalogue_checks.ts";
import { GroupsFaults } from "./faults.ts";
import { type NodeHost, SimNode } from "./node.ts";
import { Operator } from "./operator.ts";
import type { GroupsPlan } from "./plan.ts";
import type { NodeReplica } from "./replica.ts";
import { GroupWorld } from "./world.ts";

/** After healing, every client must have written again within this time. */
const PROGRESS_MS_MAX = 60_000;
/** After the last write, all groups must be where they belong within this time. */
const SETTLE_MS_MAX = 300_000;
/** The balancer has converged if the catalogue hasn't changed for so long. */
const CALM_MS = 20_000;

/** Small, so that the groups of a node fill, release and reuse many segments. */
const SEGMENT_BYTES = 2 * 1024;

function newDisk(bootstrap: Configuration): SimDisk {
  return new SimDisk({ bootstrap, segmentBytes: SEGMENT_BYTES });
}

export class GroupsCluster implements NodeHost {
  readonly plan: GroupsPlan;
  readonly clock = new Clock();
  readonly trace = new Trace();
  readonly settings: Settings;
  readonly network: Network;
  readonly nodes: readonly SimNode[];
  readonly operator: Operator;
  readonly faults: GroupsFaults;
  readonly founderNames: readonly string[];
  readonly #connections: Connections;
  readonly #worlds = new Map<GroupId, GroupWorld>();
  readonly #catalogue = new CatalogueChecks();
  /** The epoch of each node's catalogue when it was last checked. */
  readonly #epochs = new Map<SimNode, number>();
  readonly #shipping = new Set<string>();
  readonly #random: Random;
  isHealed = false;
  /** The number of parts of turns. */
  turns = 0;
  snapshots = 0;
  /** The number of replicas that were deleted. */
  removals = 0;

  constructor(plan: GroupsPlan) {
    this.plan = plan;
    this.#random = new Random(plan.seed, "groups cluster");
    const { catchUpEntries } = plan;
    this.settings = simSettings({ catchUpEntries });
    this.network = new Network(plan.network, {
      clock: this.clock,
      random: new Random(plan.seed, "network"),
    });
    const names = Array.from({ length: plan.nodes }, (_, i) => `n${i + 1}`);
    this.founderNames = names.slice(0, plan.founders);
    this.#addWorld(DEFAULT, this.founderNames);
    this.nodes = names.map((name) => this.#makeNode(name));
    const { clock, network, nodes } = this;
    this.#connections = new Connections(
      { clock, network, machines: nodes },
      plan.idle.noticeMs,
    );
    this.operator = new Operator(this, new Random(plan.seed, "operator"));
    this.faults = new GroupsFaults(this);
  }

  get balancer() {
    return this.plan.balancer;
  }

  get tickMs(): number {
    return this.settings.tickMs;
  }

  get worlds(): Iterable<GroupWorld> {
    return this.#worlds.values();
  }

  get idleMs(): number {
    const { periodMs, busyMs } = this.plan.idle;
    const sinceMs = this.clock.nowMs % periodMs;
    return this.isHealed || sinceMs < busyMs ? 0 : periodMs - sinceMs;
  }

  /** Runs both phases. Throws the first violation. */
  run(): void {
    for (const node of this.nodes) node.start();
    this.#world(DEFAULT).startClients();
    this.operator.start();
    this.faults.start();
    this.#runUntil(this.plan.safetyMs, () => false);
    this.#heal();
    this.#progress();
    this.#settle();
    for (const world of this.worlds) world.finish();
  }

  #runUntil(endMs: number, isDone: () => boolean): boolean {
    while (this.clock.step(endMs)) {
      if (isDone()) return true;
    }
    return isDone();
  }

  #makeNode(name: string): SimNode {
    const random = new Random(this.plan.seed, name);
    const node = new SimNode({ name, random }, this);
    if (this.founderNames.includes(name)) {
      const bootstrap = simpleConfiguration(this.founderNames);
      node.replaceDisk(newDisk(bootstrap), name);
    } else node.replaceDisk(this.#emptyDisk(name), `${name}/0`);
    return node;
  }

  /** The disk of a node that joins. */
  #emptyDisk(name: string): SimDisk {
    return newDisk(bootstrapFor(this.founderNames, name));
  }

  // ---------------------------------------------------------------- groups

  #addWorld(id: GroupId, founders: readonly MemberId[]): GroupWorld {
    const world = new GroupWorld({ id, founders }, this);
    this.#worlds.set(id, world);
    if (id !== DEFAULT) return world;
    const { leaseTimes, oracle } = world;
    oracle.onApplied = (applied) => {
      leaseTimes.applied(applied);
      const { command: { request }, result } = applied;
      const isDeletion = request.type === "changeCatalogue" &&
        request.change.type === "deleteDatabase" && result.type !== "error";
      if (isDeletion) this.#deleted(request.change.name);
    };
    return world;
  }

  #world(id: GroupId): GroupWorld {
    return this.#worlds.get(id)!;
  }

  /** The groups of each database that exists, as far as the operator knows. */
  readonly #databases = new Map<string, readonly GroupId[]>();

  created(catalogue: CatalogueReader, name: string): void {
    const { groups } = catalogue.database(name)!;
    this.#databases.set(name, groups);
    for (const id of groups) {
      this.#ensureWorld(catalogue, id);
      if (!this.#world(id).hasClients) this.#world(id).startClients();
    }
  }

  #ensureWorld(catalogue: CatalogueReader, id: GroupId): void {
    if (this.#worlds.has(id)) return;
    const world = this.#addWorld(
      id,
      catalogue.group(id)!.founders.map((founder) => founder.id),
    );
    for (const node of this.nodes) world.replicaOn(node);
  }

  #deleted(name: string): void {
    for (const [id, part] of this.#catalogue.parts) {
      if (!part.startsWith(`${name}#`)) continue;
      this.#world(id).isDeleted = true;
      this.#world(id).stopClients();
    }
    this.operator.deleted(name);
  }

  replica(id: GroupId, node: SimNode): NodeReplica {
    const known = this.#worlds.get(id);
    if (known === undefined) {
      this.#ensureWorld(node.main.group!.store.catalogue, id);
    }
    return this.#world(id).replicaOn(node);
  }

  removed(replica: NodeReplica): void {
    this.removals++;
    this.note(replica.name, "deletes", `${replica.id} ${replica.member}`);
    const isDatabaseDeleted = this.#world(replica.id).isDeleted;
    this.#catalogue.removed(replica, { isDatabaseDeleted });
    this.#world(replica.id).checks.retire(replica);
  }

  opened(replica: NodeReplica): void {
    this.#catalogue.opened(replica);
  }

  ticked(node: SimNode): void {
    const { catalogue } = node.main.group!.store;
    if (this.#epochs.get(node) === catalogue.epoch) return;
    this.#epochs.set(node, catalogue.epoch);
    this.#catalogue.changed(catalogue);
  }

  // ---------------------------------------------------------------- messages

  machineOf(nodeId: string): string {
    const at = this.nodes.findIndex(({ name }) => name === nodeId);
    return `machine${at % this.plan.machines}`;
  }

  isConnected(from: SimNode, to: string): boolean {
    return this.#connections.isOpen(from.name, to);
  }

  send(from: NodeReplica, message: Message): void {
    from.checks.sent(from, message);
    this.#catalogue.sent(from);
    const { node, id, name } = from;
    const { host } = node;
    this.trace.add(this.clock.nowMs + node.turnMs, {
      who: `${name} ${id}`,
      what: "send",
      detail: message,
    });
    const to = nodeOfMember(message.to);
    const target = this.nodes.find((one) => one.name === to);
    if (target === undefined || target === node) return;
    this.network.send(name, to, {
      delayMs: node.turnMs,
      message,
      arrive: (copy) =>
        target.receive(id, { host, message: copy, snapshot: null }),
    });
  }

  ship(from: NodeReplica, to: MemberId, term: Term): void {
    const { generation, member, id, disk } = from;
    const name = `${id} ${member} ${generation} ${to}`;
    if (this.#shipping.has(name)) return;
    this.#shipping.add(name);
    const image = disk.copy();
    const { appliedIndex: index, appliedTerm } = disk.storeState;
    const { configuration } = disk.configuration;
    const meta = { index, term: appliedTerm, configuration };
    const { host } = from.node;
    const node = this.nodes.find((one) => one.name === nodeOfMember(to));
    this.clock.after(this.#random.between(10, 400), () => {
      this.#shipping.delete(name);
      if (generation !== from.generation) return;
      const message = from.group!.snapshotMessage(to, { term, meta });
      const target = node === undefined ? null : this.replica(id, node);
      const ok = message !== null && target !== null && target.isUp &&
        this.network.isOpen(from.name, target.name) &&
        this.network.isOpen(target.name, from.name);
      if (ok) {
        this.snapshots++;
        target.node.receive(id, { host, message, snapshot: image });
      }
      this.note(
        `${from.name} ${id}`,
        "snapshot",
        `to ${to} at ${index}: ${ok}`,
      );
      from.whenAvailable((group) => group.snapshotSent(to, { ok, index }));
    });
  }

  joiners(node: SimNode): JoinRequest[] {
    const { catalogue } = node.main.group!.store;
    return this.nodes
      .filter(({ name, host, isUp }) =>
        isUp && isRejoined(host) && this.network.isOpen(node.name, name)
      )
      .map(({ name, host }) => ({
        member: host,
        address: `${name}:1`,
        isListed: !catalogue.isDraining(name),
      }));
  }

  // ---------------------------------------------------------------- faults

  failed(node: SimNode, error: unknown): void {
    if (!(error instanceof Crashed)) {
      this.note(node.name, "fails", String(error));
      throw error;
    }
    node.crash(error.message);
    this.faults.restartAfter(node, this.#random.below(3000));
  }

  mayLoseDisk(node: SimNode): boolean {
    return !node.isLost && [...this.worlds].every((one) => one.mayLose(node));
  }

  loseDisk(node: SimNode): void {
    node.crash("its disk is lost");
    node.isLost = true;
    for (const world of this.worlds) {
      const replica = world.replicaOn(node);
      if (replica.member !== "") world.loses(replica);
    }
    this.clock.after(this.#random.between(100, 3000), () => {
      const suffix = this.#random.next().toString(16).padStart(8, "0");
      node.replaceDisk(this.#emptyDisk(node.name), `${node.name}/${suffix}`);
      node.isLost = false;
      node.start();
    });
  }

  // ---------------------------------------------------------------- the second phase

  #heal(): void {
    this.note("phase", "heal", "");
    this.faults.stop();
    this.operator.finish();
    this.network.heal();
    this.isHealed = true;
    for (const node of this.nodes) {
      node.commitMsMax = 0;
      node.writesUntilCrash = null;
      if (!node.isUp && !node.isLost) node.start();
    }
  }

  /** A node that every group can do without; null if all return. */
  #chooseDead(): SimNode | null {
    const node = this.#random.pick(this.nodes);
    if (this.#random.chance(500) || node.isLost) return null;
    const canMissIt = [...this.worlds].every((world) => {
      if (!world.mayLose(node)) return false;
      const own = world.replicaOn(node).member;
      const { configuration } = world.checks;
      return world.isDeleted || !membersOf(configuration).includes(own) ||
        hasQuorum(configuration, (member) => member !== own);
    });
    return canMissIt ? node : null;
  }

  get #live(): GroupWorld[] {
    return [...this.worlds].filter(({ isDeleted }) => !isDeleted);
  }

  #progress(): void {
    const asleepMs = Math.max(...this.nodes.map((one) => one.availableMs));
    this.#runUntil(asleepMs, () => false);
    // The last databases may be created only now, on any node.
    this.#runUntil(
      this.clock.nowMs + this.settings.requestTimeoutMs,
      () => false,
    );
    const endMs = this.clock.nowMs + PROGRESS_MS_MAX;
    let isDone = this.#runUntil(endMs, () => this.operator.isDone);
    this.#chooseDead()?.crash("stays dead");
    const before = new Map(this.#live.map((one) => [one, one.writes]));
    const hasWritten = (world: GroupWorld) =>
      world.writes.every((count, i) => count > (before.get(world)?.[i] ?? 0));
    isDone &&= this.#runUntil(endMs, () => this.#live.every(hasWritten));
    must(isDone, "progress after healing", () => {
      const stuck = this.#live.filter((world) => !hasWritten(world));
      return `by ${endMs} ms: ${stuck.map((one) => one.describe()).join("\n")}`;
    });
  }

  #settle(): void {
    for (const world of this.worlds) world.stopClients();
    const endMs = this.clock.nowMs + SETTLE_MS_MAX;
    let epoch = -1;
    let sinceMs = 0;
    const isCalm = () => {
      const { nowMs } = this.clock;
      const { catalogue } = this.#leader.main.group!.store;
      if (catalogue.epoch !== epoch) {
        epoch = catalogue.epoch;
        sinceMs = nowMs;
      }
      return nowMs - sinceMs >= CALM_MS;
    };
    const isDone = this.#runUntil(
      endMs,
      () =>
        this.operator.leader !== undefined && isCalm() &&
        this.#misplaced() === null &&
        this.#live.every(({ isAlike }) => isAlike),
    );
    must(isDone, "the balancer converges", () => {
      const different = this.#live.filter(({ isAlike }) => !isAlike);
      return `${this.#misplaced()}, epoch ${epoch} since ${sinceMs} ms\n` +
        different.map((one) => one.describe()).join("\n");
    });
  }

  get #leader(): SimNode {
    return this.operator.leader!;
  }

  /** Describes a group that is not where it belongs; null if there is none. */
  #misplaced(): string | null {
    const { catalogue } = this.#leader.main.group!.store;
    const available = this.nodes.filter(({ isUp, name }) =>
      isUp && !catalogue.isDraining(name)
    );
    const locationOf = (host: MemberId) => {
      const machine = this.machineOf(nodeOfMember(host));
      return { host, machine, zone: null };
    };
    for (const { id, database, replicas, former } of catalogue.groups()) {
      const hosts = replicas.map(({ host }) => host);
      const text = `${id} on ${hosts}`;
      const plan = this.plan.databases.find(({ name }) => name === database)!;
      const { replicas: wanted } = plan;
      // Otherwise, a replica stays on a node that is down or draining.
      if (available.length < wanted) continue;
      const machines = new Set(
        available.map(({ name }) => this.machineOf(name)),
      );
      const world = this.#world(id);
      const members = membersOf(world.checks.configuration);
      if (former.length > 0) return `${text} is still moving`;
      if (replicas.length !== wanted) return `${text} wants ${wanted} replicas`;
      if (replicas.some((one) => !members.includes(one.id))) {
        return `${text} has the members ${members}`;
      }
      const isAvailable = hosts.every((host) =>
        available.some((node) => node.host === host)
      );
      if (!isAvailable) return `${text} is on a node that is down or draining`;
      if (
        machines.size >= wanted && conflictsAmong(hosts.map(locationOf)) > 0
      ) return `${text} has two replicas on one machine`;
    }
    return this.#leftover(catalogue);
  }

  /** Describes data that a node should have deleted. */
  #leftover(catalogue: CatalogueReader): string | null {
    for (const { name, files, host, isUp } of this.nodes) {
      const wanted = catalogue.groupsOf(host).map(({ id }) => id);
      const left = files.ids.find((id) => !wanted.includes(id));
      if (isUp && left !== undefined) return `${name} still has ${left}`;
    }
    return null;
  }

  note(who: string, what: string, detail: string): void {
    this.trace.add(this.clock.nowMs, { who, what, detail });
  }
}
