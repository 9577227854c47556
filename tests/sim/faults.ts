/**
 * The faults of a run: what each kind does, and to which machines.
 *
 * - Network: messages are lost, duplicated, delayed or reordered. Links are slow or cut, in one or
 *   both directions. Partitions isolate the leader or everyone, or form two halves, overlapping
 *   groups or a ring.
 * - Machines: one, some or all crash, also before or after any write. They pause, sleep, and have
 *   fast, slow or jumping clocks. In a fifth of the runs, whole zones crash or are cut off.
 * - Disks: slow, failing, full, lost, or an older copy. Full disks may lack the room for deletes. A
 *   crash during a sync tears the journal's last frame, and clients store pieces of journals as
 *   values. Files are damaged, also while their nodes run, or a replica gets another state hash. A
 *   majority keeps intact copies, except in a `disaster`, which spares only one disk. The replicas
 *   on a node that is being removed count as lost.
 * - Operations: membership changes, leadership transfers, compactions and snapshots. Groups move,
 *   nodes are drained or stay down, and databases are deleted, created again, or get another number
 *   of replicas.
 * - An operator empties one directory after the other as soon as the previous node reports ready
 *   (`rollout`), or starts nodes on a wrong directory (`wrongDirectory`). Only dkv's own guards
 *   protect the data then.
 * - Clients: responses are lost, and writes are sent twice, changes of users also late. In some
 *   runs, the clients pause together, so that groups quiesce.
 *
 * @module
 */

import { nodeOf } from "../../base/config.ts";
import {
  invitedMember,
  isInvited,
  nodeOfMember,
} from "../../cluster/peer/identity.ts";
import { membersOf } from "../../replicate/members.ts";
import type { ConfigurationChange } from "../../replicate/message.ts";
import type { Cluster } from "./cluster.ts";
import { damageJournal, damageRows, withOtherHash } from "./disk.ts";
import type { SimGroup } from "./group.ts";
import { type Machine, type Process, SYNC_KINDS } from "./machine.ts";
import type { Route } from "./network.ts";
import type { Fault } from "./plan.ts";
import { Random } from "./random.ts";

/** What a fault may hit: a running machine with its process, and a group. */
interface Target {
  readonly cluster: Cluster;
  readonly machine: Machine;
  readonly process: Process;
  readonly group: SimGroup;
  readonly random: Random;
}

/** Causes the faults of the plan, until the cluster is healed. */
export function startFaults(cluster: Cluster): void {
  for (const [fault, meanMs] of cluster.plan.faults) {
    const random = new Random(cluster.plan.seed, fault);
    const wait = () =>
      cluster.clock.after(
        random.between(meanMs >> 1, meanMs * 3 >> 1),
        strikeAny,
      );
    const strikeAny = () => {
      if (cluster.isHealed) return;
      wait();
      const machine = random.pick(
        cluster.machines.filter((one) => one.process),
      );
      if (!machine?.process) return;
      const group = random.pick(cluster.liveGroups);
      const { process } = machine;
      strike(fault, { cluster, machine, process, group, random });
    };
    wait();
  }
}

/** Causes one fault now. Returns false if the fault doesn't apply to the target. */
export function strike(fault: Fault, target: Target): boolean {
  const { cluster, machine, group } = target;
  const detail = STRIKES[fault](target);
  if (detail === null) return false;
  cluster.count(fault);
  cluster.note("fault", fault, `${machine.name} ${group.id} ${detail ?? ""}`);
  return true;
}

/** Each returns null if the fault doesn't apply now; otherwise any details for the trace. */
const STRIKES: Record<Fault, (target: Target) => unknown> = {
  crash: ({ machine }) => machine.crash("crash"),
  crashSome: (target) => some(target).forEach((one) => one.crash("crash")),
  crashAll: ({ cluster }) =>
    cluster.machines.forEach((one) => one.crash("crash")),
  crashInWrite({ process, random }) {
    const phase = random.pick(["before", "after"] as const);
    process.writesUntilCrash = { count: random.below(12), phase };
  },
  failedWrite({ process }) {
    process.writesUntilCrash = { count: 0, phase: "before" };
  },
  outage: ({ cluster, machine }) =>
    cluster.machines.every((one) => one.process)
      ? machine.crash("outage", 15_000)
      : null,
  zoneOutage({ cluster, machine: { zone }, random }) {
    const lost = cluster.machines.filter((one) => one.zone === zone);
    const names = lost.map(({ name }) => name);
    const ms = random.between(500, 10_000);
    if (random.chance(500)) {
      const others = namesOf(cluster).filter((name) => !names.includes(name));
      return cluster.network.cut(both(names, others), ms);
    }
    for (const one of lost) one.crash("its zone is lost", ms);
    return names.join();
  },
  pause: ({ machine, random }) => pause(machine, random.between(500, 10_000)),
  suspend({ cluster, machine, group, random }) {
    const victim = group.leader?.machine ?? machine;
    const ms = random.between(1000, 4000);
    pause(victim, ms);
    return cluster.network.cut(
      both([victim.name], namesOf(cluster)),
      ms + random.below(1000),
    );
  },
  clockJump({ cluster, machine, process, random }) {
    if (cluster.plan.setsAllClocks) {
      const errorMs = random.pick([-1, 1]) * random.between(600_000, 7_200_000);
      return cluster.wallErrorMs = cluster.wallErrorMs === 0 ? errorMs : 0;
    }
    // Only one machine has the wrong time of day.
    if (machine === cluster.machines[0]) {
      machine.wallErrorMs = random.between(0, 7_200_000) - 3_600_000;
    }
    for (const { leaseTimes } of cluster.groups.values()) leaseTimes.jumped();
    return process.jumpedMs += random.between(100, 3_600_000);
  },
  partition({ cluster, group, random }) {
    const leader = group.leader?.machine.name;
    const routes = partition(namesOf(cluster), { random, leader });
    return cluster.network.cut(routes, random.between(500, 6000));
  },
  oneWay: ({ cluster, random }) =>
    cluster.network.cut(
      oneWay(namesOf(cluster), random),
      random.between(500, 6000),
    ),
  clog({ cluster, machine, random }) {
    const to = random.pick(
      namesOf(cluster).filter((one) => one !== machine.name),
    );
    cluster.network.clog(machine.name, to, random.between(500, 6000));
    return to;
  },
  unreachable({ machine, group, random }) {
    const { member } = random.pick(group.replicas);
    group.on(machine).whenAvailable((own) => own.unreachable(member));
  },
  slowDisk({ cluster, machine, random }) {
    const ms = random.between(1000, 6000);
    cluster.clock.after(ms, () => machine.writeMsMax = 0);
    return machine.writeMsMax = random.pick([10, 50, 200, 1000]);
  },
  hungDisk({ cluster, machine, group, random }) {
    const victim = random.pick([machine, group.leader?.machine ?? machine]);
    const ms = random.between(500, 10_000);
    cluster.clock.after(ms, () => victim.hungSyncs = []);
    victim.hungSyncs = random.sample(SYNC_KINDS, random.between(1, 2));
    return `${victim.hungSyncs} of ${victim.name}`;
  },
  fullDisk({ cluster, machine, random }) {
    const ms = random.between(1000, 6000);
    const space = random.pick(["full", "noDeleteRoom", "exhausted"] as const);
    // A leader without room hands over, so the expiry only pauses if most disks lack room.
    const hit = space === "noDeleteRoom" && random.chance(800)
      ? cluster.machines
      : [machine];
    for (const one of hit) {
      one.space = space;
      cluster.clock.after(ms, () => one.space = "enough");
    }
    return `${space} on ${hit.length}`;
  },
  damage,
  rot(target) {
    const { cluster, machine, group } = target;
    if (!mayLoseFile(target)) return null;
    const { disk, member } = group.on(machine);
    disk.isRotten = true;
    machine.backup = null;
    group.damaged.add(member);
    if (group === cluster.main) machine.directory.isDamaged = true;
  },
  diverge(target) {
    const { machine, group } = target;
    // Several replicas with wrong data could outvote the others.
    if (!group.members.every(({ member }) => group.isIntact(member))) {
      return null;
    }
    const file = closeFile(target);
    if (file === null) return null;
    const rows = withOtherHash(file.rows);
    machine.directory.files.set(group.id, { ...file, rows });
    group.states.diverge(group.on(machine).member);
  },
  wipe: ({ cluster, machine }) =>
    cluster.mayLose(machine) ? machine.replaceDirectory("wiped") : null,
  restore,
  disaster(target) {
    const { cluster, random } = target;
    const survivor = random.pick(cluster.machines.filter((one) => one.member));
    if (random.chance(500)) survivor?.crash("it is down during a disaster");
    for (const one of some(target)) {
      if (one !== survivor && cluster.canRejoin(one)) {
        one.replaceDirectory("wiped");
      }
    }
  },
  rollout: ({ cluster, machine }) => cluster.operator.continueRollout(machine),
  wrongDirectory: ({ cluster, machine }) =>
    cluster.operator.useWrongDirectory(machine),
  membership(target) {
    const { cluster, cluster: { main } } = target;
    const change = main.leader && changeOfMembers(target);
    if (!change) return null;
    main.leader!.whenAvailable((group) => {
      // After healing, the machines that stay dead are already chosen, so a late change could leave
      // no majority.
      if (cluster.isHealed) return;
      // The leader can't know of a disk that was lost a moment ago.
      const { promote = [], demote = [], remove = [] } = change;
      const voters = [...group.core.configuration.voters, ...promote]
        .filter((one) => ![...demote, ...remove].includes(one));
      const isSafe = 2 * voters.filter((one) => !main.isIntact(one)).length <
          voters.length &&
        cluster.liveGroups.every((one) => one.mayRemove(remove));
      if (isSafe) group.membership.request(change);
    });
    return JSON.stringify(change);
  },
  transfer({ machine, group, random }) {
    const to = random.chance(500) ? null : random.pick(group.replicas).member;
    group.on(machine).whenAvailable((own) => own.leadership.request(to));
  },
  move({ cluster: { catalogue, operator }, group: { id: group }, random }) {
    const before = catalogue?.group(group)?.replicas.map(({ host }) => host);
    if (before === undefined) return null;
    // Most moves replace one replica, as the balancer does. The catalogue must refuse the others.
    const count = before.length;
    const staying = random.sample(before, random.chance(800) ? count - 1 : 0);
    const hosts = [...new Set([...staying, ...operator.hosts(count)])]
      .slice(0, count);
    if (hosts.length < count) return null;
    const { epoch } = catalogue!;
    return operator.change({ type: "placeGroup", group, hosts, epoch });
  },
  drain({ cluster: { catalogue, operator }, machine }) {
    if (catalogue === null) return null;
    const [node = machine.name] = catalogue.drainingNodes();
    const isDraining = !catalogue.isDraining(node);
    return operator.change({ type: "drainNode", node, isDraining });
  },
  deleteDatabase({ cluster: { catalogue, operator }, group }) {
    const name = catalogue?.group(group.id)?.database;
    return name ? operator.change({ type: "deleteDatabase", name }) : null;
  },
};

function namesOf({ machines }: Cluster): string[] {
  return machines.map(({ name }) => name);
}

function some({ cluster: { machines }, random }: Target): Machine[] {
  return random.sample(machines, random.between(1, machines.length));
}

function pause({ cluster, process }: Machine, ms: number): number {
  const untilMs = cluster.clock.nowMs + ms;
  return process!.pausedUntilMs = Math.max(process!.pausedUntilMs, untilMs);
}

/** True if a replica runs, and the cluster can do without its file. */
function mayLoseFile({ cluster, machine, group }: Target): boolean {
  // The node runs for a while before it loses its directory, and might receive an only replica.
  const isSafe = group === cluster.main
    ? cluster.canRejoin(machine) &&
      cluster.liveGroups.every((one) =>
        one.mayLose([machine], { isLater: true })
      ) &&
      cluster.plan.databases.every(({ replicas }) => replicas > 1)
    : group.mayLose([machine]);
  const { isUp, member } = group.on(machine);
  return isSafe && isUp && group.isIntact(member);
}

/** Stops the node and returns the file of its replica, if the cluster can do without it. */
function closeFile(target: Target) {
  const { machine, group } = target;
  if (!mayLoseFile(target)) return null;
  machine.crash(`the file of ${group.id} changes`);
  machine.backup = null;
  return machine.directory.files.get(group.id)!;
}

function damage(target: Target): string | null {
  const { cluster, machine, machine: { directory }, group, random } = target;
  const file = closeFile(target);
  if (file === null) return null;
  group.damaged.add(group.on(machine).member);
  if (group === cluster.main) directory.isDamaged = true;
  if (random.chance(600)) {
    const rows = damageRows(file.rows, random);
    directory.files.set(group.id, { ...file, rows });
    return "rows";
  }
  if (group === cluster.main) return damageJournal(directory.segments, random);
  directory.files.delete(group.id);
  return "the file is deleted";
}

/**
 * Copies a directory, or goes back to the copy. That must be harmless, or the node must refuse it.
 */
function restore({ cluster, machine, random }: Target): string | null {
  const { backup, directory } = machine;
  if (machine.member === null) return null;
  if (backup === null || random.chance(300)) {
    machine.crash("its directory is copied", 0);
    const segments = directory.segments.copy();
    const files = new Map(directory.files);
    machine.backup = { ...directory, segments, files };
    return `is copied at ${directory.position}`;
  }
  if (backup.isOutdated && !(random.chance(200) && cluster.mayLose(machine))) {
    return null;
  }
  machine.replaceDirectory("it gets an older copy", backup);
  return `goes back from ${directory.position} to ${backup.position}`;
}

function changeOfMembers(
  { cluster, random }: Target,
): ConfigurationChange | null {
  const { configuration } = cluster.main.leader!.group!.core;
  const { voters, learnersHeld = [] } = configuration;
  const machine = random.pick(cluster.machines);
  const { id, address, host } = nodeOf(cluster.config, machine.name);
  const member = membersOf(configuration).find((one) =>
    [id, address].includes(nodeOfMember(one))
  );
  if (member === undefined) {
    const member = invitedMember(random.pick([id, address]));
    const hold = random.chance(300) ? [member] : [];
    return { addLearners: [member], places: [{ member, address }], hold };
  }
  if (isInvited(member)) return null;
  if (learnersHeld.includes(member)) return { promote: [member] };
  if (random.chance(200)) {
    // The simulated network ignores the address, but the nodes must preserve it.
    return {
      places: [{ member, address: `${host}:${random.between(10, 9999)}` }],
    };
  }
  if (voters.length > 2 && random.chance(400)) return { demote: [member] };
  const mayRemove = voters.length > 1 && cluster.canRejoin(machine);
  return mayRemove ? { remove: [member] } : null;
}

function both(a: readonly string[], b: readonly string[]): Route[] {
  return a.flatMap((from) =>
    b.flatMap((to): Route[] => from === to ? [] : [[from, to], [to, from]])
  );
}

/** Cuts one direction between a machine and some others. */
function oneWay(names: readonly string[], random: Random): Route[] {
  const [from, ...others] = random.sample(names, names.length);
  const to = random.sample(others, random.between(1, others.length));
  return random.chance(500)
    ? to.map((name): Route => [from!, name])
    : to.map((name): Route => [name, from!]);
}

/** Cuts links in both directions. */
function partition(
  names: readonly string[],
  { random, leader }: { random: Random; leader: string | undefined },
): Route[] {
  const mixed = random.sample(names, names.length);
  const half = random.between(1, names.length - 1);
  switch (random.below(5)) {
    case 0: // Two sides.
      return both(mixed.slice(0, half), mixed.slice(half));
    case 1: { // The leader alone.
      const alone = leader ?? mixed[0]!;
      return both([alone], names.filter((name) => name !== alone));
    }
    case 2: { // Two sides that share one machine.
      const [, ...rest] = mixed;
      return both(rest.slice(0, half - 1), rest.slice(half - 1));
    }
    case 3: // A ring: each machine reaches only its neighbors.
      return mixed.flatMap((a, i) =>
        mixed.flatMap((b, j): Route[] => {
          const distance = Math.abs(i - j);
          return distance > 1 && distance < mixed.length - 1 ? [[a, b]] : [];
        })
      );
    default: // Every machine alone. `both` yields each direction twice here.
      return both(mixed, mixed).filter((_, i) => i % 2 === 0);
  }
}
