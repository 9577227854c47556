/**
 * Finds the service for a database. Every node accepts requests for every database, but has the
 * data of only some: it passes the other requests on to a node that has it.
 *
 * A replica that the catalogue places on a node may be absent there: it is still loading, or was
 * set aside as damaged. A replica whose link to the leader is broken counts as absent, too. The
 * node that serves in its place is a _detour_ (`cluster/group/detours.ts`).
 *
 * When a replica gets a detour, its open pipelines, streams of renewals and etcd's waits for locks
 * move to that node. Watches and pending requests end, and their clients call again. Only etcd's
 * watches that don't require a leader stay, and may have to wait for the link.
 *
 * While a replica moves from one node to another, both nodes pass new calls on to the group's
 * replicas that stay. Such a call carries the epoch of the catalogue in which the receiving replica
 * was placed.
 *
 * @module
 */

import { DkvError, hasCode } from "../base/errors.ts";
import { counted } from "../base/encoding/text.ts";
import { nodeOfMember } from "../cluster/peer/identity.ts";
import {
  type CatalogueReader,
  type Database,
  DEFAULT,
  epochOf,
  type GroupId,
  type HostId,
} from "../store/catalogue/catalogue.ts";
import type { PlacedReplica } from "../proto/generated/entry.ts";
import {
  INITIAL_WIDTH,
  parseShardName,
  rangeOfShard,
  type ShardName,
} from "../proto/formats/shard_layout.ts";
import { layoutOfDatabase } from "../store/catalogue/catalogue_splits.ts";
import { idOfDatabase, refusalOfDatabaseId } from "./database_id.ts";
import type { Readiness } from "../base/monitoring/readiness.ts";
import type { KeyValueService } from "./key_value_service.ts";
import { printableKey } from "../store/validate.ts";
import type { CallLimits } from "../base/call.ts";

/** How often a request checks whether a replica can serve it. */
const POLL_MS = 20;

/** What a request carries when one node passes it on to another. */
export interface Hop {
  /** The version of the catalogue that the receiver needs at least, to know of its replica. */
  readonly epoch: number;
  /**
   * The nodes that have passed the request on. So a request never travels in a loop, although each
   * node asks its own router.
   */
  readonly via: readonly string[];
}

/** The node to which a request is passed on. */
export interface ProxyTarget extends Hop {
  readonly nodeId: string;
  readonly address: string;
  /**
   * True if, as far as this node knows, the client may do nothing in the database. The request is
   * passed on anyway, because the user may be new, and the other node decides.
   */
  readonly isUnverified?: boolean;
  /**
   * Returns a token with the client's extended expiry time (`Authentication.renew`). The other node
   * doesn't know when the client last used its token, and could take it for expired.
   */
  readonly renewToken?: () => string | undefined;
}

type RoutingCatalogue = Pick<CatalogueReader, "epoch" | "database" | "group">;

/** What the router needs to know about the service of a replica. */
export interface RoutedService extends
  Pick<
    KeyValueService,
    | "database"
    | "databaseId"
    | "leader"
    | "isLeader"
    | "isVoter"
    | "detours"
    | "isDiverged"
    | "isDiskExhausted"
    | "catchUp"
  > {
  readonly quota: { readonly reads: number };
}

export interface DatabaseRouterOptions {
  readonly nodeId: string;
  /** The longest wait for a replica. The client's retry may go to another node. */
  readonly requestTimeoutMs: number;
  readonly catalogue: () => RoutingCatalogue;
  /** True if the node of a member is connected, and still has that member's data directory. */
  readonly isConnected: (host: HostId) => boolean;
  readonly addressOf: (nodeId: string) => string | undefined;
  /** Whether this node is ready. Until it is, its catalogue may lack the newest databases. */
  readonly readiness: () => Readiness;
}

export class DatabaseRouter<Service extends RoutedService = KeyValueService> {
  readonly #options: DatabaseRouterOptions;
  /** The services of the replicas that are open on this node. */
  readonly #services = new Map<GroupId, Service>();

  constructor(options: DatabaseRouterOptions) {
    this.#options = options;
  }

  /** Call when this node has opened a replica. */
  add(group: GroupId, service: Service): void {
    this.#services.set(group, service);
  }

  /** Call when this node has closed a replica. Returns the name of the replica's database. */
  remove(group: GroupId): string {
    const { database = "" } = this.#services.get(group) ?? {};
    this.#services.delete(group);
    return database;
  }

  /** The service of this node's replica of a group; undefined if the node has none. */
  find(group: GroupId): Service | undefined {
    return this.#services.get(group);
  }

  /** How many reads of clients a replica has served. */
  readsOf(group: GroupId): number {
    return this.#services.get(group)?.quota.reads ?? 0;
  }

  /**
   * Resolves when this node may answer a question about a database or shard. If the node doesn't
   * know the name, it first learns of all databases that were created before this call.
   *
   * It also does so for a client that `isConnecting`, because that client keeps the database's id
   * for good. A node that is behind could give it the id of a database that has just been replaced,
   * and all its calls would fail. While `default` has no leader, the node answers from what it
   * knows, so that the other databases stay available. A database that is being restored is the
   * exception: only the restore connects to it, and may just have replaced it.
   *
   * @throws {DkvError} NO_LEADER; DATABASE_INVALID for a name from a split that hasn't happened
   */
  async learnOf(
    name: string,
    { isConnecting }: { isConnecting: boolean },
  ): Promise<void> {
    const main = this.serviceOf(DEFAULT);
    const isKnown = this.#knownGroup(name) !== null || this.shardsOf(name) > 0;
    if (!isKnown) {
      await main.catchUp();
      return checkSplitsExist(name, this.#databaseOf(name));
    }
    if (!isConnecting) return;
    if (this.#databaseOf(name)?.isRestoring) return await main.catchUp();
    if (main.leader === "") return;
    await main.catchUp().catch((error) => {
      if (!(error instanceof DkvError)) throw error;
    });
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
      `This node may not know database ${printableKey(name)} yet: ${reason}`,
    );
  }

  /**
   * The service of this node's replica. Throws the reason if there is none.
   *
   * @throws {DkvError} DATABASE_NOT_FOUND, DATABASE_INVALID, NO_LEADER, UNREACHABLE
   */
  serviceOf(name: string): Service {
    const group = this.groupOf(name);
    const service = this.#services.get(group);
    if (service !== undefined) return service;
    const database = printableKey(name);
    const isPlacedHere = this.#isPlacedHere(group);
    const lack = isPlacedHere ? "hasn't opened its replica" : "has no replica";
    throw new DkvError(
      isPlacedHere ? "NO_LEADER" : "UNREACHABLE",
      `This node ${lack} of database ${database}, and has no connection to a node that has one`,
    );
  }

  /** The group of a database or shard; null if this node knows none. */
  #knownGroup(name: string): GroupId | null {
    const group = groupOf(name, this.#options.catalogue());
    return group instanceof DkvError ? null : group;
  }

  /** True if this node has an open replica of the database or shard. */
  hasReplica(name: string): boolean {
    return this.#services.has(this.#knownGroup(name) ?? "");
  }

  /**
   * Waits while a request has no replica to go to, as after a restart of this node. Without the
   * wait, the request would fail, and etcd's clients don't repeat a write. Returns early if the
   * call ends, and after `requestTimeoutMs` at the latest. `hasTarget` tells whether the request
   * can be passed on to another node now. Only etcd's calls that require a leader don't wait, and
   * fail at once.
   */
  async waitForReplica(
    name: string,
    { timeoutMs, reader, hasTarget }: CallLimits & { hasTarget(): boolean },
  ): Promise<void> {
    const endMs = performance.now() +
      Math.min(timeoutMs ?? Infinity, this.#options.requestTimeoutMs);
    while (!reader?.cancelled && performance.now() + POLL_MS < endMs) {
      if (!this.expectsReplica(name) || hasTarget()) return;
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }

  /**
   * True if this node can't serve a database yet: it hasn't opened its replica, has no connection
   * to a node with a replica, or may not have learned of the database.
   */
  expectsReplica(name: string): boolean {
    const group = this.#knownGroup(name);
    if (group === null) {
      return this.#databaseOf(name) === null &&
        !this.#options.readiness().isReady;
    }
    if (this.#services.has(group)) return false;
    return this.#isPlacedHere(group) ||
      this.#betterReplica(group) === undefined;
  }

  #isPlacedHere(group: GroupId): boolean {
    const { catalogue, nodeId } = this.#options;
    const { replicas = [] } = catalogue().group(group) ?? {};
    return replicas.some(({ host }) => nodeOfMember(host) === nodeId);
  }

  /**
   * The node to which a request for a database must be passed on. Null if this node serves the
   * request, or if no other node can; {@linkcode serviceOf} then throws the reason. `hop` is null
   * for a request that comes directly from its client. The first rule that applies decides:
   *
   * 1. A request that needs a newer epoch than this node has is refused. An older catalogue may
   *    lack a new database, or have a deleted database with the same name.
   * 2. A request for an unknown database or shard stays here.
   * 3. If this node's replica has a detour, the request goes there.
   * 4. If the replica has wrong data, or its disk takes no more log entries, the request goes to
   *    the leader.
   * 5. A voter has the data, so it serves the request. The exception is a request directly from a
   *    client while the voter is moving away.
   * 6. The request goes to the best replica on a connected node (`#betterReplica`).
   *
   * No rule chooses a node that has already passed the request on.
   *
   * @throws {DkvError} NO_LEADER, after which clients retry, if the request needs a newer catalogue
   */
  proxyTo(name: string, hop: Hop | null): ProxyTarget | null {
    const { nodeId, catalogue } = this.#options;
    const { epoch } = catalogue();
    if (hop !== null && hop.epoch > epoch) {
      const text =
        `The catalogue of ${nodeId} is stale: it has epoch ${epoch}, and the request needs ${hop.epoch}`;
      throw new DkvError("NO_LEADER", text);
    }
    const group = this.#knownGroup(name);
    if (group === null) return null;
    const service = this.#services.get(group);
    const detour = this.#detourOf(group, hop?.via);
    if (detour !== undefined) return this.#target(detour, { group, hop });
    if (service?.isDiverged || service?.isDiskExhausted()) {
      return this.proxyToLeader(group, hop);
    }
    if (hop !== null && service?.isVoter) return null;
    const replica = this.#betterReplica(group, hop?.via);
    return replica
      ? this.#target(nodeOfMember(replica.host), { group, hop })
      : null;
  }

  /** The node that serves in place of this node's cut-off replica, apart from those in `via`. */
  #detourOf(group: GroupId, via: readonly string[] = []): string | undefined {
    return this.#services.get(group)?.detours.map(nodeOfMember)
      .find((node) => !via.includes(node));
  }

  /** The leader of a group; null if it is this node, is unknown, or has passed the request on. */
  proxyToLeader(group: GroupId, hop: Hop | null = null): ProxyTarget | null {
    const { leader = "", isLeader } = this.#services.get(group) ?? {};
    return leader === "" || isLeader || hop?.via.includes(leader)
      ? null
      : this.#target(leader, { group, hop });
  }

  /**
   * A node that the client has named; null if it is this node.
   *
   * @throws {DkvError} UNREACHABLE if the cluster has no such node, or if another node has passed
   *   the request on to an address that now belongs to this node
   */
  proxyToNode(nodeId: string, hop: Hop | null): ProxyTarget | null {
    const { nodeId: ownId } = this.#options;
    if (nodeId === ownId) return null;
    if (hop !== null) {
      const text = `${ownId} responds at the address of ${
        printableKey(nodeId)
      }`;
      throw new DkvError("UNREACHABLE", text);
    }
    const target = this.#target(nodeId, { group: DEFAULT, hop: null });
    if (target !== null) return target;
    throw new DkvError(
      "UNREACHABLE",
      `The cluster has no node ${printableKey(nodeId)}`,
      { advice: "pass the id of a member, as `dkv status` shows it" },
    );
  }

  #target(
    node: string,
    { group, hop }: { group: GroupId; hop: Hop | null },
  ): ProxyTarget | null {
    const { catalogue, addressOf, nodeId } = this.#options;
    const address = addressOf(node);
    if (address === undefined) return null;
    // The receiver's catalogue must be new enough to list its replica. The catalogue lists no
    // replicas for `default`, which every node has, so any epoch will do there.
    const { replicas = [], former = [] } = catalogue().group(group) ?? {};
    const replica = [...replicas, ...former].find(({ host }) =>
      nodeOfMember(host) === node
    );
    // A client can forge `via`. Keep only the ids of known nodes, or the client could get arbitrary
    // text into a connection between nodes.
    const via = [...new Set(hop?.via)].filter((id) =>
      addressOf(id) !== undefined
    );
    const epoch = replica ? epochOf(replica) : 0;
    return { nodeId: node, address, epoch, via: [...via, nodeId] };
  }

  /**
   * Which node leads the group of a database, for clients that look for the leader. If this node
   * has no replica or uses a detour, it names the node that gets its requests instead. `proxies`
   * is true if this node passes the requests for the database on.
   */
  leadership(
    name: string,
  ): { role: "leader" | "follower"; leader: string; proxies: boolean } {
    const group = this.groupOf(name);
    const detour = this.#detourOf(group);
    if (detour !== undefined) {
      return { role: "follower", leader: detour, proxies: true };
    }
    const better = this.#betterReplica(group);
    const { leader, isLeader } = this.#services.get(group) ??
      { leader: better ? nodeOfMember(better.host) : "", isLeader: false };
    const role = isLeader ? "leader" : "follower";
    return { role, leader, proxies: better !== undefined };
  }

  /**
   * The id (`database_id.ts`) of a database, or of the database of a shard. Empty if this node
   * doesn't know the database.
   */
  idOf(name: string): string {
    const database = this.#databaseOf(name);
    if (database?.name === DEFAULT) return this.serviceOf(DEFAULT).databaseId;
    return database === null ? "" : idOfDatabase(database);
  }

  /**
   * The error to report if the search for a database or shard has thrown `error`. After NO_LEADER
   * and WRONG_SHARD, a client tries again. It would do so in vain if the name of its shard doesn't
   * fit because its database, which has the id `wantedId`, has been replaced. A replacement also
   * explains a name from a split that the database hasn't had.
   */
  errorFor(
    error: unknown,
    name: string,
    wantedId: string | undefined,
  ): unknown {
    const isMisfit = hasCode(error, "NO_LEADER", "WRONG_SHARD") ||
      error instanceof UnknownSplitError;
    if (!isMisfit) return error;
    const databaseId = this.idOf(name);
    if (databaseId === "") return error;
    return refusalOfDatabaseId(wantedId, { databaseId }) ?? error;
  }

  /** The database with that name, or with that shard; null if this node knows none. */
  #databaseOf(name: string): Database | null {
    return this.#options.catalogue().database(name.split("#", 1)[0]!);
  }

  /** The number of shards of a database; 0 if it isn't sharded. */
  shardsOf(name: string): number {
    const database = this.#options.catalogue().database(name);
    return database?.isSharded ? database.groups.length : 0;
  }

  /** Where the shards of a database have been split, oldest first. */
  cutsOf(name: string): readonly number[] {
    return this.#options.catalogue().database(name)?.cuts ?? [];
  }

  /**
   * The group whose history a group of a database continues: the shard that was created with the
   * database, and from which splits have made `group`. For all other groups, it is `group` itself.
   */
  originOf(name: string, group: GroupId): GroupId {
    const database = this.#databaseOf(name);
    const shard = database?.groups.indexOf(group) ?? -1;
    if (database === null || shard < 0) return group;
    const { start } = rangeOfShard(layoutOfDatabase(database), shard);
    return database.groups[Math.floor(start / INITIAL_WIDTH)]!;
  }

  /**
   * A replica on another node that should serve new calls; undefined if this node should, or if no
   * other node can. While a group moves, the replicas that stay are best: the new replica has no
   * data yet, and the leaving replica never learns the results of its last writes. The placement
   * lists the leaving replicas as `former`. They still have data, so they rank above a new replica.
   */
  #betterReplica(
    group: GroupId,
    via: readonly string[] = [],
  ): PlacedReplica | undefined {
    const { catalogue, isConnected, nodeId } = this.#options;
    const placement = catalogue().group(group);
    if (placement === null) return undefined;
    const { replicas, former, epoch } = placement;
    const isOwn = ({ host }: PlacedReplica) => nodeOfMember(host) === nodeId;
    const hasData = this.#services.get(group)?.isVoter ?? false;
    if (hasData && replicas.some(isOwn)) return undefined;
    // `epoch` is from the last change of the group's placement. A replica with a lower epoch was
    // placed before that change, and so isn't the new replica of a move that the change began.
    const staying = replicas.filter((replica) => epochOf(replica) < epoch);
    const ranked = hasData ? staying : [...staying, ...former, ...replicas];
    return ranked.find((replica) =>
      !isOwn(replica) && isConnected(replica.host) &&
      !via.includes(nodeOfMember(replica.host))
    );
  }
}

/**
 * The group of a database, or of a shard with a name such as `events#12` or `events#12/20/4`
 * (`proto/formats/shard_layout.ts`). A name from before a split is accepted: the shard itself
 * decides what such a client may still do.
 */
function groupOf(
  name: string,
  catalogue: RoutingCatalogue,
): GroupId | DkvError {
  if (name === DEFAULT) return DEFAULT;
  const shardName = parseShardName(name);
  const database = catalogue.database(shardName.database);
  if (database === null) {
    const text = `Database not found: ${printableKey(shardName.database)}`;
    return new DkvError("DATABASE_NOT_FOUND", text);
  }
  return refusalOfShardName(database, shardName) ??
    database.groups[shardName.number ?? 0]!;
}

/** The error of {@linkcode checkSplitsExist}. */
class UnknownSplitError extends DkvError {}

/**
 * Throws if the name of a shard counts more shards than a current catalogue has, as in the token of
 * a watch from a database that was replaced. Otherwise, the client would wait for ever for the node
 * to learn of them.
 */
function checkSplitsExist(name: string, database: Database | null): void {
  const { known = 0, base } = parseShardName(name);
  if (!database?.isSharded || base !== layoutOfDatabase(database).base) return;
  const shards = database.groups.length;
  // Errors name the new shard of a split before the catalogue lists that shard.
  if (known <= shards + Number(database.splitting?.isDecided ?? false)) return;
  const text = `Database ${database.name} has ${
    counted(shards, "shard")
  }, not ${known}`;
  throw new UnknownSplitError("DATABASE_INVALID", text);
}

/** The error if the numbers in a name don't select a group of the database; otherwise null. */
function refusalOfShardName(
  { name, groups, isSharded, cuts, splitting }: Database,
  { number, known, base }: Partial<ShardName>,
): DkvError | null {
  const shards = groups.length;
  if (number === undefined) {
    if (!isSharded) return null;
    return new DkvError(
      "DATABASE_INVALID",
      `Database ${name} has ${shards} shards: connect with dkv's client, or name ` +
        `one of them, such as ${name}#0`,
    );
  }
  const ownBase = shards - (cuts?.length ?? 0);
  if (base !== undefined && base !== ownBase) {
    if (ownBase === shards) {
      const text =
        `Database ${name} has ${
          counted(shards, "shard")
        }, not ${base}: correct the number, or ` +
        "connect again if the database was replaced";
      return new DkvError("DATABASE_INVALID", text);
    }
    const text =
      `Database ${name} has been split from ${ownBase} into ${shards} shards: ` +
      `use names such as ${name}#0/${shards}/${ownBase}`;
    return new DkvError("WRONG_SHARD", text);
  }
  if (known !== undefined && known < ownBase) {
    const text = `Database ${name} has never had fewer than ${ownBase} shards`;
    return new DkvError("DATABASE_INVALID", text);
  }
  // The client may have learned of a split from a node with a newer catalogue.
  const isAhead = known === undefined
    ? number === shards && splitting?.split.child === number
    : isSharded && known > shards && number < known;
  if (isAhead) {
    const text =
      `This node knows only ${shards} shards of database ${name} so far`;
    return new DkvError("NO_LEADER", text);
  }
  const count = Math.min(known ?? shards, shards);
  if (number < count) return null;
  return new DkvError(
    "DATABASE_INVALID",
    `Database ${name} has no shard ${number}, only 0 to ${count - 1}`,
  );
}
