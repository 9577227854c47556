/**
 * Creates, changes and restores databases: plans where their replicas go, and writes that plan to
 * the catalogue. The handlers of the APIs reach it through `AdminService`.
 *
 * @module
 */

import { DkvError, hasCode } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import { HISTORY_ADVICE } from "../base/space_advice.ts";
import { hasVersion17 } from "../base/version.ts";
import { nodeOfMember } from "../cluster/peer/identity.ts";
import type {
  CatalogueChange,
  Hosts,
  NewDatabase,
  RestoreStep,
} from "../proto/generated/entry.ts";
import type { CatalogueReader } from "../store/catalogue/catalogue.ts";
import { groupToCut, hasCut } from "../store/catalogue/catalogue_splits.ts";
import type {
  ChangeDatabasesRequest,
  CreateDatabase,
  SplitShard,
} from "../proto/generated/kvstore.ts";
import type { CallOptions } from "./admission.ts";
import type { Audit } from "./audit.ts";
import { hostsAt, placeNewGroups } from "../cluster/placement/placement.ts";
import type { ClusterState } from "../cluster/placement/planned_cluster.ts";
import { printableKey } from "../store/validate.ts";
import type { Request } from "../store/command.ts";
import type { Footprint } from "../store/users/footprint.ts";
import { commandOf } from "../store/operations/table.ts";
import { refusalError } from "../cluster/group/forwarded_proposals.ts";
import type { Configuration } from "../replicate/message.ts";
import type { Store } from "../store.ts";
import { refuse } from "./membership.ts";
import type { WaitingReader } from "../cluster/group/read_gate.ts";
import type { GroupFacts } from "./split_counts.ts";

/** The number of replicas of a database whose creator has chosen none. */
const REPLICAS = 3;

/** What {@linkcode DatabaseChanges} needs from the admin service, which explains each member. */
interface ChangingAdmin {
  readonly catalogue: CatalogueReader;
  /** Waits like a read of `default`, and then throws unless the caller has the permission. */
  admit(access: Footprint, options: WaitingReader): Promise<void>;
  write(request: Request, options: CallOptions): Promise<void>;
}

/** What the changes need from the replica of `default`. */
interface ChangedReplica {
  readonly store: Pick<Store, "restore" | "clusterVersion">;
  readonly clock: { readonly wallMs: number };
  readonly configuration: Configuration;
}

/** What the changes need from their node. */
export interface DatabaseChangesOptions extends Pick<GroupFacts, "healthOf"> {
  readonly audit: Audit;
  /** False if this node's disk has no room for a new replica. */
  readonly hasDiskHeadroom: () => boolean;
  /** All nodes and groups, as far as this node knows. */
  readonly state: () => ClusterState;
}

export class DatabaseChanges {
  readonly #admin: ChangingAdmin;
  readonly #group: ChangedReplica;
  readonly #options: DatabaseChangesOptions;

  constructor(
    admin: ChangingAdmin,
    { group, options }: {
      group: ChangedReplica;
      options: DatabaseChangesOptions;
    },
  ) {
    this.#admin = admin;
    this.#group = group;
    this.#options = options;
  }

  /**
   * Resolves when the catalogue has changed. The groups of a new database then elect their leaders.
   *
   * @throws {DkvError} the errors of `store/catalogue/catalogue.ts`; MEMBERSHIP_REFUSED if a node
   *   to drain isn't a member
   */
  async change(
    request: ChangeDatabasesRequest,
    options: CallOptions,
  ): Promise<void> {
    const name = request.type === "delete"
      ? request.value
      : request.type === "drain"
      ? request.node
      : request.name;
    const change = (action: string, plan: () => CatalogueChange) =>
      this.changeCatalogue(`${action} ${printableKey(name)}`, options, plan);
    const nodes = () => this.#options.state().nodes;
    switch (request.type) {
      case "create":
        checkLayout(request.shards || 1, request.replicas);
        return await change("create database", () => this.#creation(request));
      case "delete": {
        const deletion = { type: "deleteDatabase", name } as const;
        return await change("delete database", () => deletion);
      }
      case "setQuota":
        return await change("change the quota of database", () => request);
      case "placeLeaders":
        return await change("place the leaders of database", () => {
          const { place } = request;
          if (place === "" || hostsAt(place, nodes()).length > 0) {
            return request;
          }
          refuse(`The cluster has no node or zone ${printableKey(place)}`);
        });
      case "split":
        return await change("split database", () => this.#split(request))
          .catch(asOverloaded);
      case "setShardsMax":
        return await change("limit the splits of database", () => request);
      case "setReplicas":
        return await change(
          `set ${request.replicas} replicas for database`,
          () => request,
        );
      case "drain": {
        const { isDraining } = request;
        return await change(isDraining ? "drain node" : "use node", () => {
          const ids = nodes().map(({ host }) => nodeOfMember(host));
          if (isDraining && !ids.includes(name)) {
            refuse(`The cluster has no node ${printableKey(name)}`);
          }
          return { ...request, type: "drainNode" };
        });
      }
    }
  }

  #creation(
    { name, shards, replicas, quota }: CreateDatabase,
  ): CatalogueChange {
    replicas ||= REPLICAS;
    const hosts = this.#place(shards || 1, replicas);
    const layout = { isSharded: shards > 0, shards: hosts };
    const { store, clock } = this.#group;
    const time = hasVersion17(store) &&
      { createdAtMs: Math.floor(clock.wallMs) };
    return {
      type: "createDatabase",
      name,
      replicas,
      quota,
      ...layout,
      ...time,
    };
  }

  /** @throws {DkvError} NO_LEADER if the shard to split has no majority */
  #split({ name, cut }: SplitShard): CatalogueChange {
    const database = this.#admin.catalogue.database(name);
    // The catalogue accepts a cut that exists already as done, so a repeat needs no majority.
    const isNew = database?.isSharded && !hasCut(database, cut);
    const parent = isNew &&
      this.#admin.catalogue.group(groupToCut(database, cut) ?? "");
    const health = parent ? this.#options.healthOf(parent) : null;
    if (!health?.lacksMajority) return { type: "beginSplit", name, cut };
    throw new DkvError(
      "NO_LEADER",
      `A split needs a majority of the shard's replicas, but they are missing on ${
        health.unavailable.join(", ")
      }`,
    );
  }

  /**
   * Runs a step of a restore in the group `default`: see `store/restore/restore.ts`.
   *
   * @throws {DkvError} RESTORE_REFUSED, and the errors of creating a database
   */
  async restore(step: RestoreStep, options: CallOptions): Promise<void> {
    const run = async () => {
      const request = { type: "restore", step } as const;
      // The steps that load blocks of data don't wait here: they must reach the log in the order of
      // their arrival, which a wait could change.
      if (step.type !== "load") {
        const footprint = commandOf(request).footprint(request);
        await this.#admin.admit(footprint, options);
      }
      if (step.type !== "begin") {
        return await this.#admin.write(request, options);
      }
      if (step.databases.length > 0) this.#checkRoomForRestore();
      await this.#writePlanned(() => {
        const databases = this.#placeRestored(step.databases);
        return { ...request, step: { ...step, databases } };
      }, options);
    };
    if (step.type === "load") return await run();
    await this.#options.audit.run(
      `restore a backup (${step.type})`,
      options,
      run,
    );
  }

  /**
   * Refuses a restore whose replicas couldn't even be created, and which would wait for them until
   * its timeout. If another restore is unfinished, replacing that restore may free the space.
   */
  #checkRoomForRestore(): void {
    // An unfinished restore hides its databases.
    if (this.#group.store.restore.hiddenDatabases.length > 0) return;
    if (!this.#options.hasDiskHeadroom()) {
      throw refusalError("noDiskHeadroom");
    }
  }

  /** Places databases with equally many replicas together, so that they spread over the nodes. */
  #placeRestored(databases: readonly NewDatabase[]): NewDatabase[] {
    const shardsOf = (some: readonly NewDatabase[]) =>
      some.reduce((sum, { shards }) => sum + shards.length, 0);
    for (const { shards, replicas } of databases) {
      checkLayout(shards.length, replicas);
    }
    const total = shardsOf(databases);
    if (total > LIMITS.groupsMax) {
      const text = `Too many shards: ${total}, at most ${LIMITS.groupsMax}`;
      throw new DkvError("DATABASE_LIMIT", text);
    }
    const byReplicas = Map.groupBy(
      databases,
      (database) => database.replicas || REPLICAS,
    );
    return [...byReplicas].flatMap(([replicas, some]) => {
      const hosts = this.#place(shardsOf(some), replicas);
      return some.map((database) => {
        return {
          ...database,
          // A restored database has never been empty.
          createdAtMs: undefined,
          replicas,
          shards: hosts.splice(0, database.shards.length),
        };
      });
    });
  }

  /** Checks the permission, audits the `action`, and writes the change that `plan` returns. */
  async changeCatalogue(
    action: string,
    options: CallOptions,
    plan: () => CatalogueChange,
  ): Promise<void> {
    const access = { type: "administer", action: "change databases" } as const;
    await this.#options.audit.run(action, options, async () => {
      await this.#admin.admit(access, options);
      const type = "changeCatalogue";
      await this.#writePlanned(() => ({ type, change: plan() }), options);
    });
  }

  /**
   * Writes the request that `plan` makes from the current members. If a member is removed before
   * the request is applied, the catalogue refuses to place replicas on it. This method then plans
   * again, with the remaining members.
   */
  async #writePlanned(
    plan: () => Request,
    options: CallOptions,
  ): Promise<void> {
    const { configuration } = this.#group;
    try {
      await this.#admin.write(plan(), options);
    } catch (error) {
      const isOutdated = hasCode(error, "MEMBERSHIP_REFUSED") &&
        this.#group.configuration !== configuration;
      if (!isOutdated) throw error;
      await this.#writePlanned(plan, options);
    }
  }

  #place(groups: number, replicas: number): Hosts[] {
    const state = this.#options.state();
    const hosts = placeNewGroups(state, { groups, replicas });
    if (hosts[0]?.length === 0) throw noHostError(state);
    return hosts.map((hosts) => ({ hosts }));
  }
}

/**
 * Rethrows the error of a split that didn't begin. The catalogue refuses a split while the shard
 * moves or another split runs. That passes, so the client gets an error after which it tries again.
 */
function asOverloaded(error: unknown): never {
  if (!hasCode(error, "MEMBERSHIP_REFUSED")) throw error;
  throw new DkvError("OVERLOADED", error.message);
}

/** The error if no node can take a replica. It is DISK_FULL if free space would help. */
function noHostError({ nodes }: ClusterState): DkvError {
  const full = nodes.filter((node) =>
    node.isDiskFull && !node.isDraining && node.downSinceMs === null
  );
  const text = "No node can have another database";
  if (full.length === 0) {
    const reason = "all are draining or down";
    return new DkvError("MEMBERSHIP_REFUSED", `${text}: ${reason}`);
  }
  const others = full.length < nodes.length
    ? " that aren't draining or down"
    : "";
  return new DkvError(
    "DISK_FULL",
    `${text}: the disks of all nodes${others} are full or nearly full. ${HISTORY_ADVICE}`,
  );
}

/**
 * Checks the numbers of shards and replicas from a client, before the placement loops over them.
 *
 * @throws {DkvError} DATABASE_INVALID
 */
function checkLayout(shards: number, replicas: number): void {
  const { shardsMax, replicasMax } = LIMITS;
  if (shards < 1 || shards > shardsMax) {
    const text = `A database has 1 to ${shardsMax} shards, not ${shards}`;
    throw new DkvError("DATABASE_INVALID", text);
  }
  if (replicas < 0 || replicas > replicasMax) {
    const text = `A database has 1 to ${replicasMax} replicas, not ${replicas}`;
    throw new DkvError("DATABASE_INVALID", text);
  }
}
