/**
 * Finds the service for a database. Every node accepts requests for every database, but has the data
 * of only some: it passes the other requests on to a node that has it.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { nodeOfMember } from "../peer/identity.ts";
import {
  type CatalogueReader,
  DEFAULT,
  epochOf,
  type GroupId,
  type HostId,
  type Replica,
} from "../store/catalogue.ts";
import type { Credentials } from "./authentication.ts";
import type { Readiness } from "../node/readiness.ts";
import type { Service } from "./key_value_service.ts";
import { printable } from "../group/validate.ts";
import type { Shard } from "./written_entries.ts";

/** Clients wait a second for the status of a node. */
const CATCH_UP_MS = 800;

/** The node to which a request is passed on. */
export interface ProxyTarget {
  readonly address: string;
  /** The request carries it, so that the node notices if its catalogue is older. */
  readonly epoch: number;
  /** True if this node knows no permission of the client. The other node decides: the user may be new. */
  readonly isUnverified?: boolean;
}

export interface DatabasesOptions {
  readonly nodeId: string;
  /** The service for `default`. */
  readonly main: Service;
  /** The address to which this node passes requests for `default` on; null if it serves them. */
  readonly proxyMainTo: () => string | null;
  readonly catalogue: () => CatalogueReader;
  /** False also if the node has lost the disk of this host. */
  readonly isConnected: (host: HostId) => boolean;
  readonly addressOf: (nodeId: string) => string | undefined;
  /** Until the node is ready, its catalogue may lack databases. */
  readonly readiness: () => Readiness;
}

export class Databases {
  readonly #options: DatabasesOptions;
  /** For the groups that this node has replicas of. */
  readonly #services = new Map<GroupId, Service>();
  #catchingUp: Promise<void> | null = null;

  constructor(options: DatabasesOptions) {
    this.#options = options;
    this.#services.set(DEFAULT, options.main);
  }

  /** The service for `default`. */
  get main(): Service {
    return this.#options.main;
  }

  /** Call when this node has opened a replica. */
  add(group: GroupId, service: Service): void {
    this.#services.set(group, service);
  }

  /** Call when it has closed the replica. */
  remove(group: GroupId): void {
    this.#services.delete(group);
  }

  /** The database for calls that don't name one; undefined for `default`. */
  ofUser(credentials: Credentials): string | undefined {
    return this.#options.main.authentication.databaseOf(credentials);
  }

  /**
   * The error for a stranger, or for a token whose user has been deleted or has a new password. Null for
   * a user whom this node may not know yet.
   */
  refusalOfLogin(credentials: Credentials): DkvError | null {
    const { main } = this.#options;
    try {
      const caller = main.authentication.callerOf(credentials);
      main.authentication.checkNotRevoked(caller);
      return main.refusalOfUnauthenticated(caller);
    } catch (error) {
      if (error instanceof DkvError) return error;
      throw error;
    }
  }

  /** How many reads of clients a replica has served. */
  readsOf(group: GroupId): number {
    return this.#services.get(group)?.quota.reads ?? 0;
  }

  /**
   * Resolves at once if this node knows the database or shard. Otherwise, it resolves when the node knows all
   * databases that were created before this call.
   *
   * @throws {DkvError} NO_LEADER
   */
  async learnOf(name: string): Promise<void> {
    const { catalogue, main } = this.#options;
    const isKnown = typeof groupOf(name, catalogue()) === "string";
    if (isKnown || this.shardsOf(name) > 0) return;
    // Callers share a read, because strangers call this, too. One that has already begun is too old.
    await this.#catchingUp;
    const read = async () =>
      await main.ready({ timeoutMs: CATCH_UP_MS, serializable: false });
    await (this.#catchingUp ??= read().finally(() => this.#catchingUp = null));
  }

  /** @throws {DkvError} DATABASE_NOT_FOUND, DATABASE_INVALID, NO_LEADER */
  groupOf(name: string): GroupId {
    const { catalogue, readiness } = this.#options;
    const group = groupOf(name, catalogue());
    if (!(group instanceof DkvError)) return group;
    const { isReady, reason } = readiness();
    if (isReady) throw group;
    throw new DkvError(
      "NO_LEADER",
      `This node may not know database ${printable(name)} yet: ${reason}`,
    );
  }

  /** @throws {DkvError} DATABASE_NOT_FOUND, DATABASE_INVALID, NO_LEADER, UNREACHABLE */
  serviceOf(name: string): Service {
    const service = this.#services.get(this.groupOf(name));
    if (service !== undefined) return service;
    throw new DkvError(
      "UNREACHABLE",
      `This node has no replica of database ${
        printable(name)
      }, and no connection to a node that ` +
        "has one",
    );
  }

  /** The node that serves requests for a database; null for this one, or if {@linkcode serviceOf} throws. */
  proxyTo(name: string): ProxyTarget | null {
    const { catalogue, addressOf, proxyMainTo } = this.#options;
    if (name === DEFAULT) return targetForDefault(proxyMainTo());
    const group = groupOf(name, catalogue());
    const replica = typeof group === "string" && this.#betterReplica(group);
    if (!replica) return null;
    const address = addressOf(nodeOfMember(replica.host));
    return address === undefined ? null : { address, epoch: epochOf(replica) };
  }

  /**
   * Call for a request that another node has passed on. With an older catalogue, this node would report
   * that a new database doesn't exist, or serve a deleted one with the same name.
   *
   * @throws {DkvError} NO_LEADER, after which clients retry
   */
  checkEpoch(epoch: number): void {
    const { nodeId, catalogue } = this.#options;
    const { epoch: own } = catalogue();
    if (epoch > own) {
      throw new DkvError(
        "NO_LEADER",
        `The catalogue of ${nodeId} is stale: it has epoch ${own}, and the request needs ${epoch}`,
      );
    }
  }

  /**
   * Which node leads the group of a database, for clients that look for it. If this node has no
   * replica, it names one that has.
   */
  leadership(
    name: string,
  ): { role: "leader" | "follower"; leader: string; proxies: boolean } {
    const group = this.groupOf(name);
    const better = this.#betterReplica(group);
    const { leader, isLeader } = this.#services.get(group) ??
      { leader: better ? nodeOfMember(better.host) : "", isLeader: false };
    const role = isLeader ? "leader" : "follower";
    return { role, leader, proxies: better !== undefined };
  }

  /** The databases whose groups this node leads, except `default`. */
  *led(): Generator<{ readonly name: string; readonly service: Service }> {
    for (const [id, service] of this.#services) {
      const group = this.#options.catalogue().group(id);
      if (group === null || !service.isLeader) continue;
      yield { name: group.database, service };
    }
  }

  /** The number of shards of a database; 0 if it isn't sharded. */
  shardsOf(name: string): number {
    const database = this.#options.catalogue().database(name);
    return database?.isSharded ? database.groups.length : 0;
  }

  /**
   * A replica on another node that should serve new calls. During a move, the replicas that stay are
   * best: the new one has no data yet, and the old one never learns the results of its last writes.
   */
  #betterReplica(group: GroupId): Replica | undefined {
    const { catalogue, isConnected, nodeId } = this.#options;
    const placement = catalogue().group(group);
    if (placement === null) return undefined;
    const { replicas, former, epoch } = placement;
    const isOwn = ({ host }: Replica) => nodeOfMember(host) === nodeId;
    const hasData = this.#services.get(group)?.isVoter ?? false;
    if (hasData && replicas.some(isOwn)) return undefined;
    const staying = replicas.filter((one) => epochOf(one) < epoch);
    const ranked = hasData ? staying : [...staying, ...former, ...replicas];
    return ranked.find((one) => !isOwn(one) && isConnected(one.host));
  }
}

/** Every node has `default`, whatever its epoch. */
export function targetForDefault(address: string | null): ProxyTarget | null {
  return address === null ? null : { address, epoch: 0 };
}

/** Null if the database of the group has no shards. */
export function shardOfGroup(
  id: GroupId,
  catalogue: CatalogueReader,
): Shard | null {
  const database = catalogue.database(catalogue.group(id)?.database ?? DEFAULT);
  if (!database?.isSharded) return null;
  return { number: database.groups.indexOf(id), count: database.groups.length };
}

/**
 * The group of a database. That of a shard has a number after its name: `events#12`. With `events#12/64`,
 * the client also says how many shards it expects.
 */
function groupOf(
  name: string,
  catalogue: CatalogueReader,
): GroupId | DkvError {
  const [, databaseName = name, shard, count] =
    name.match(/^(.*)#(\d{1,4})(?:\/(\d{1,4}))?$/) ?? [];
  const database = catalogue.database(databaseName);
  if (database === null) {
    const text = `Database not found: ${printable(databaseName)}`;
    return new DkvError("DATABASE_NOT_FOUND", text);
  }
  const { groups, isSharded } = database;
  if (shard === undefined && isSharded) {
    return new DkvError(
      "DATABASE_INVALID",
      `Database ${databaseName} has ${groups.length} shards: connect with dkv's client, or name ` +
        `one of them, such as ${databaseName}#0`,
    );
  }
  if (count !== undefined && Number(count) !== groups.length) {
    return new DkvError(
      "DATABASE_INVALID",
      `Database ${databaseName} was created again, with ${groups.length} shards instead of ${count}: connect again`,
    );
  }
  return groups[Number(shard ?? 0)] ?? new DkvError(
    "DATABASE_INVALID",
    `Database ${databaseName} has no shard ${shard}, only 0 to ${
      groups.length - 1
    }`,
  );
}
