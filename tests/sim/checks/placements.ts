/**
 * What holds for the groups of all databases together: a key is served by one group, no group loses
 * its majority to a replaced node, and in the end every replica runs where it belongs.
 *
 * @module
 */

import { nodeOf } from "../../../base/config.ts";
import { hasQuorum } from "../../../replicate/members.ts";
import type {
  CatalogueReader,
  GroupId,
  GroupPlacement,
} from "../../../store/catalogue/catalogue.ts";
import type { Cluster } from "../cluster.ts";
import type { Machine } from "../machine.ts";
import { must } from "../violation.ts";

export class Placements {
  readonly #cluster: Cluster;
  /** The database and shard of each group. */
  readonly #served = new Map<GroupId, string>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  /** Checks a new version of the catalogue. */
  changed(catalogue: CatalogueReader): void {
    for (const { name, groups } of catalogue.databases()) {
      for (const [shard, id] of groups.entries()) {
        const part = `${name}#${shard}`;
        const known = this.#served.get(id) ?? part;
        this.#served.set(id, part);
        must(
          known === part,
          "one group per key",
          () => `${id}: ${known}, ${part}`,
        );
      }
    }
    for (const { id, founders, replicas, former } of catalogue.groups()) {
      const { hosts } = this.#cluster.groups.get(id)!;
      for (
        const { id: member, host } of [...founders, ...replicas, ...former]
      ) {
        must(
          (hosts.get(member) ?? host) === host,
          "a replica stays on its disk",
          () =>
            `${id} ${member} was on ${hosts.get(member)}, and now on ${host}`,
        );
        hosts.set(member, host);
      }
    }
    this.check();
  }

  /** Call at any time. */
  check(): void {
    const { liveGroups, groups, machines, main } = this.#cluster;
    for (const group of liveGroups) {
      must(
        hasQuorum(
          group.configuration,
          (id) => main.has(group.hosts.get(id) ?? id),
        ),
        "no replacement costs a majority",
        () => `${group}\n${main}`,
      );
    }
    for (const { host, directory, name } of machines) {
      for (const id of host?.replicas.unavailable.damaged ?? []) {
        must(
          directory.isDamaged ||
            groups.get(id)!.damaged.has(directory.list!.get(id)!),
          "only faults damage files",
          () => `${id} on ${name} is damaged`,
        );
      }
    }
  }

  /** Describes what keeps the cluster from being in order; undefined if nothing does. */
  get problem(): string | undefined {
    const { catalogue, machines, main, dead } = this.#cluster;
    const running = machines.filter((one) =>
      main.has(one.member) && !dead.includes(one)
    );
    const available = running.filter(({ name }) =>
      !catalogue?.isDraining(name)
    );
    return [
      ...catalogue?.groups().map((one) => this.#misplaced(one, available)) ??
        [],
      ...running.map((machine) => this.#unwell(machine)),
    ].find((text) => text !== undefined);
  }

  #misplaced(
    { id, database, replicas, former }: GroupPlacement,
    available: readonly Machine[],
  ): string | undefined {
    const { catalogue, config, groups } = this.#cluster;
    const wanted = catalogue!.database(database)!.replicas;
    // Otherwise, a replica stays on a node that is down or draining.
    if (available.length < wanted) return;
    const group = groups.get(id)!;
    const hosts = replicas.map(({ host }) => host);
    const used = available.filter(({ member }) => hosts.includes(member!));
    const hostNames = (machines: readonly Machine[]) =>
      new Set(machines.map(({ name }) => nodeOf(config, name).host)).size;
    const text = `${group}, placed on ${hosts},`;
    if (former.length > 0) return `${text} is still moving`;
    if (replicas.length !== wanted) return `${text} wants ${wanted} replicas`;
    if (!replicas.every(({ id }) => group.has(id))) {
      return `${text} has other members`;
    }
    if (used.length < wanted) {
      return `${text} is on a node that is down or draining`;
    }
    if (group.members.length < wanted) {
      return `${text} has a replica that doesn't run`;
    }
    if (hostNames(available) >= wanted && hostNames(used) < wanted) {
      return `${text} has two replicas on one machine`;
    }
  }

  #unwell(machine: Machine): string | undefined {
    const { catalogue, groups, main } = this.#cluster;
    const { name, member, host, process } = machine;
    if (!machine.isReady) {
      return `${name} isn't ready: ${host?.health.readiness.reason}`;
    }
    const wanted = [main, ...catalogue?.groupsOf(member!) ?? []].map(({ id }) =>
      id
    );
    for (const [id, group] of groups) {
      if (process!.files!.exists(id) && !wanted.includes(id)) {
        return `${name} still has ${id}`;
      }
      const replica = group.on(machine);
      const mustStay = host!.redundancy.failuresTolerated <= 0 &&
        host!.verification.state.damaged.includes(`${id}.db`);
      if (replica.isUp && replica.disk.isRotten && !mustStay) {
        return `${name} still uses its rotten file of ${id}`;
      }
      if (replica.isUp && group.states.differs(replica.member)) {
        return `${name} doesn't report that its replica of ${id} differs`;
      }
    }
  }
}
