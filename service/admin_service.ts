/**
 * Lists, creates and deletes databases for clients.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import { nodeOfMember } from "../peer/identity.ts";
import {
  type CatalogueReader,
  type Database,
  DEFAULT,
  type GroupPlacement,
} from "../store/catalogue.ts";
import type {
  CatalogueChange,
  HostId,
  Quota,
} from "../store/catalogue_change.ts";
import type { Admission } from "./admission.ts";
import type { Audit } from "./audit.ts";
import { placeNewGroups } from "../placement/new_groups.ts";
import type { BalancerGroup } from "../placement/node_usage.ts";
import type { ClusterState } from "../placement/planned_cluster.ts";
import type { CallOptions } from "./service_types.ts";
import { printable } from "../group/validate.ts";

const LIST = { type: "look" } as const;
const REPLICAS = 3;

/** A new database. */
export interface DatabaseOptions {
  /** Null for a database without shard keys, which has all data in one group. */
  readonly shards: number | null;
  /** Copies of the data; 0 for the default. */
  readonly replicas: number;
  readonly quota: Quota;
}

/** A shard of a database, or all of it, and where it is. */
export interface ShardInfo {
  readonly group: string;
  /** Nodes. */
  readonly replicas: readonly string[];
  /** Nodes that keep their replica until the move is complete. */
  readonly leaving: readonly string[];
  readonly isMoving: boolean;
  /** A node; empty if none leads, or if this node doesn't know. */
  readonly leader: string;
  /** What the group needs on the node of its leader, estimated, in percent of a CPU core. */
  readonly loadPercent: number;
  /** The size of one replica. */
  readonly bytes: number;
}

export interface DatabaseInfo extends Pick<Database, "name" | "isSharded"> {
  readonly quota: Quota;
  /** Empty for `default`, which every node has. */
  readonly shards: readonly ShardInfo[];
}

export interface DatabaseServiceOptions {
  readonly admission: Admission;
  readonly audit: Audit;
  readonly catalogue: () => CatalogueReader;
  /** The names of the Deno KV databases in the configuration file. */
  readonly denoKvDatabases: readonly string[];
  readonly state: () => ClusterState;
  readonly change: (
    change: CatalogueChange,
    options: CallOptions,
  ) => Promise<unknown>;
}

export class DatabaseService {
  readonly #options: DatabaseServiceOptions;

  constructor(options: DatabaseServiceOptions) {
    this.#options = options;
  }

  async list(
    options: CallOptions,
  ): Promise<{ databases: DatabaseInfo[]; drainingNodes: string[] }> {
    await this.#options.admission.checkNow(LIST, options);
    const catalogue = this.#options.catalogue();
    const loads = new Map(
      this.#options.state().groups.map((group) => [group.id, group]),
    );
    const databases = catalogue.databases().map((database) => ({
      ...database,
      shards: database.groups
        .map((id) => catalogue.group(id))
        .filter((group) => group !== null)
        .map((group) => shardInfo(group, loads.get(group.id))),
    }));
    return { databases, drainingNodes: catalogue.drainingNodes() };
  }

  /** Resolves when the database exists. Its groups then elect their leaders. */
  async create(
    name: string,
    { shards, replicas, quota }: DatabaseOptions,
    options: CallOptions,
  ): Promise<void> {
    this.#checkLayout({ shards, replicas });
    const wanted = replicas === 0 ? REPLICAS : replicas;
    await this.#change(`create database ${printable(name)}`, options, () => {
      this.#checkUnlisted(name);
      return {
        type: "createDatabase",
        name,
        isSharded: shards !== null,
        replicas: wanted,
        hosts: this.#place(shards ?? 1, wanted),
        quota,
      };
    });
  }

  /**
   * Where a new user of Deno KV finds a database: true for the catalogue, false for the configuration
   * file, whose databases have their data in `default`. Check the permission of the caller first.
   *
   * @throws {DkvError} DATABASE_NOT_FOUND, DATABASE_EXISTS, DATABASE_INVALID
   */
  isInCatalogue(name: string): boolean {
    if (name === DEFAULT) return false;
    const { catalogue, denoKvDatabases } = this.#options;
    const database = catalogue().database(name);
    if (database === null) {
      if (denoKvDatabases.includes(name)) return false;
      throw new DkvError(
        "DATABASE_NOT_FOUND",
        `Database not found: ${printable(name)}. Create it with: ` +
          "dkv database create NAME",
      );
    }
    // It was added to the file later.
    this.#checkUnlisted(name);
    if (!database.isSharded) return true;
    throw new DkvError(
      "DATABASE_INVALID",
      `Deno KV can't use the database ${name}, because it has shards`,
    );
  }

  /** With two databases of the same name, programs could get the wrong one. */
  #checkUnlisted(name: string): void {
    const { denoKvDatabases } = this.#options;
    if (name === DEFAULT || !denoKvDatabases.includes(name)) return;
    throw new DkvError(
      "DATABASE_EXISTS",
      `The configuration file lists another database ${name}, for Deno KV, with its data in ${DEFAULT}`,
    );
  }

  async delete(name: string, options: CallOptions): Promise<void> {
    const change = { type: "deleteDatabase", name } as const;
    const action = `delete database ${printable(name)}`;
    await this.#change(action, options, () => change);
  }

  async setQuota(
    name: string,
    quota: Quota,
    options: CallOptions,
  ): Promise<void> {
    const change = { type: "setQuota", name, quota } as const;
    const action = `change the quota of database ${printable(name)}`;
    await this.#change(action, options, () => change);
  }

  /**
   * Moves all replicas away from a node, or ends that. `default` stays on every node.
   *
   * @throws {DkvError} MEMBERSHIP_REFUSED if the node to drain isn't a member.
   */
  async drain(
    node: string,
    isDraining: boolean,
    options: CallOptions,
  ): Promise<void> {
    const change = { type: "drainNode", node, isDraining } as const;
    const action = `${isDraining ? "drain" : "use"} node ${printable(node)}`;
    await this.#change(action, options, () => {
      if (isDraining) this.#checkMember(node);
      return change;
    });
  }

  #checkMember(node: string): void {
    const { nodes } = this.#options.state();
    if (nodes.some(({ host }) => nodeOfMember(host) === node)) return;
    throw new DkvError(
      "MEMBERSHIP_REFUSED",
      `The cluster has no node ${printable(node)}`,
    );
  }

  /**
   * Checks a number from a client before anything depends on it.
   *
   * @throws {DkvError} DATABASE_INVALID
   */
  #checkLayout({ shards, replicas }: Omit<DatabaseOptions, "quota">): void {
    const { shardsMax, replicasMax } = LIMITS;
    if (shards !== null && (shards < 1 || shards > shardsMax)) {
      const text = `A database has 1 to ${shardsMax} shards, not ${shards}`;
      throw new DkvError("DATABASE_INVALID", text);
    }
    if (replicas < 0 || replicas > replicasMax) {
      const text =
        `A database has 1 to ${replicasMax} replicas, not ${replicas}`;
      throw new DkvError("DATABASE_INVALID", text);
    }
  }

  async #change(
    action: string,
    options: CallOptions,
    plan: () => CatalogueChange,
  ): Promise<void> {
    const { admission, audit, change } = this.#options;
    const access = { type: "administer", action: "change databases" } as const;
    await audit.run(action, options, async () => {
      await admission.checkNow(access, options);
      await change(plan(), options);
    });
  }

  #place(groups: number, replicas: number): HostId[][] {
    const hosts = placeNewGroups(this.#options.state(), { groups, replicas });
    if (hosts[0]?.length === 0) {
      const text =
        "No node can have another database: all are draining, have a full disk, or are down";
      throw new DkvError("MEMBERSHIP_REFUSED", text);
    }
    return hosts;
  }
}

function shardInfo(
  { id, replicas, former }: GroupPlacement,
  load: BalancerGroup | undefined,
): ShardInfo {
  const { leader = null, leaderLoad = 0, bytes = 0 } = load ?? {};
  return {
    group: id,
    replicas: replicas.map(({ host }) => nodeOfMember(host)),
    leaving: former.map(({ host }) => nodeOfMember(host)),
    isMoving: former.length > 0,
    leader: leader === null ? "" : nodeOfMember(leader),
    loadPercent: Math.round(leaderLoad * 100),
    bytes,
  };
}
