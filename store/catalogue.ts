/**
 * The catalogue: which databases there are, the groups that hold their data, and the nodes that
 * should have replicas of each group. It is part of the group `default`, which every node belongs
 * to.
 *
 * ```text
 *   database   groups    replicas, as `id on host`
 *   default    default   (every node)
 *   orders     g1        node1/5 on node1, node2/5 on node2, node3/5 on node3/7f3a
 *   events     g2        …
 *              g3        …
 * ```
 *
 * A host is a member of `default`: a node with a certain disk. A replica's id consists of the node
 * and the epoch in which it was placed there. So a replica that has lost its disk, or was removed
 * and deleted, never returns under the same id, and can't vote twice.
 *
 * Two rules let every node count a group's majority from the catalogue
 * (`cluster/placement/redundancy.ts`):
 *
 * - Only members of `default` get replicas. The log orders each placement before or after the
 *   removal of a host, so either the removal or the placement is refused.
 * - A group changes one replica at a time. Until that move is complete, only its target can change.
 *
 * @module
 */

import { encode, type Mutable, NO_BYTES } from "../base/protobuf.ts";
import { decodeRow } from "./decode_row.ts";
import {
  type CatalogueChange,
  type Database as DatabaseRow,
  type GroupPlacement as PlacementRow,
  type NewDatabase,
  type PlaceGroup,
  readDatabase,
  readGroupPlacement,
  type Replica,
  type SettleGroup,
  writeDatabase,
  writeGroupPlacement,
} from "../proto/generated/entry.ts";
import type {
  PlaceLeaders,
  Quota,
  SetQuota,
} from "../proto/generated/kvstore.ts";
import { isName } from "../base/limits.ts";
import { type ErrorResult, errorResult, type Result } from "./result.ts";
import type { CatalogueRow, Rows, StoreState } from "./rows.ts";
import type { Digest } from "./digest.ts";
import type { StoreLimits } from "./limits.ts";

/** A replica of the group `default`, and so a node with a certain disk: `node1` or `node1/7f3a`. */
export type HostId = string;

/** `default`, or `g` and a number. Never used again, not even after the group is deleted. */
export type GroupId = string;

export type PlacedReplica = Replica;

export interface GroupPlacement extends PlacementRow {
  readonly id: GroupId;
}

export interface Database extends DatabaseRow {
  readonly name: string;
}

/** Read access to the catalogue. The objects are replaced when they change, never modified. */
export type CatalogueReader = Omit<
  Catalogue,
  "apply" | "createHidden" | "show"
>;

/** The database and the group that every node belongs to. */
export const DEFAULT = "default";

export const UNLIMITED: Quota = { bytes: 0, keys: 0, requestsPerSecond: 0 };

const DONE: Result = { type: "done" };
/** Marks changes of the catalogue in the digest. `store/users.ts` uses the lower numbers. */
const DIGEST_KIND = {
  database: 9,
  group: 10,
  drainingNode: 11,
  alarm: 20,
} as const;
/** The part of a placement that says that the group isn't moving. */
const SETTLED = { former: [], incoming: "" } as const;
/** etcd's clients raise one per member. */
const ALARMS_MAX = 1000;
/** What errors call the rows that have only a name. */
const MARKS = {
  alarm: { name: "name of the alarm", many: "alarms" },
  drainingNode: { name: "id of the node", many: "nodes are draining" },
} as const;
const HOST_REGEXP = /^([^/]+)(?:\/[a-z0-9]{1,64})?$/;

/** What {@linkcode Catalogue} needs from the store. */
export interface CatalogueNeeds {
  readonly rows: Pick<Rows, "catalogueRows" | "putSetting" | "removeSetting">;
  readonly limits: Pick<
    StoreLimits,
    | "databasesMax"
    | "shardsMax"
    | "groupsMax"
    | "replicasMax"
    | "drainingNodesMax"
  >;
  readonly digest: Digest;
  readonly state:
    & Mutable<Pick<StoreState, "catalogueEpoch" | "lastGroup">>
    & Pick<StoreState, "hosts">;
}

export class Catalogue {
  readonly #store: CatalogueNeeds;
  readonly #databases = new Map<string, Database>();
  /** In the order of their creation. */
  readonly #groups = new Map<GroupId, GroupPlacement>();
  /**
   * With 10,000 groups, searching them all would take a node 10 ms after each change of the
   * catalogue.
   */
  readonly #groupsByHost = new Map<HostId, Set<GroupId>>();
  readonly #drainingNodes = new Set<string>();
  readonly #alarms = new Set<string>();

  constructor(store: CatalogueNeeds) {
    this.#store = store;
    this.#databases.set(DEFAULT, {
      name: DEFAULT,
      groups: [DEFAULT],
      isSharded: false,
      replicas: 0,
      quota: UNLIMITED,
    });
    const groups: GroupPlacement[] = [];
    for (const { kind, name, data } of store.rows.catalogueRows()) {
      if (kind === "database") {
        this.#databases.set(name, { ...decodeRow(readDatabase, data), name });
      } else if (kind === "group") {
        groups.push({ ...decodeRow(readGroupPlacement, data), id: name });
      } else if (kind === "alarm") this.#alarms.add(name);
      else this.#drainingNodes.add(name);
    }
    groups.sort((a, b) => compareGroups(a.id, b.id));
    for (const group of groups) this.#setGroup(group);
  }

  /** Counts the changes. */
  get epoch(): number {
    return this.#store.state.catalogueEpoch;
  }

  /** Null if it doesn't exist. `default` always does. */
  database(name: string): Database | null {
    return this.#databases.get(name) ?? null;
  }

  /** Sorted by name. */
  databases(): Database[] {
    return [...this.#databases.values()]
      .sort((a, b) => a.name < b.name ? -1 : 1);
  }

  /** The names of the databases that an unfinished restore hides, sorted. */
  restoring(): string[] {
    return this.#databases.values().filter(({ isRestoring }) => isRestoring)
      .map(({ name }) => name).toArray().sort();
  }

  /** Null if it doesn't exist, and for `default`, which every node belongs to. */
  group(id: GroupId): GroupPlacement | null {
    return this.#groups.get(id) ?? null;
  }

  /** All groups except `default`, in the order of their creation. */
  groups(): GroupPlacement[] {
    return [...this.#groups.values()];
  }

  /** The groups whose data a host must keep, because of a replica or a former one. */
  groupsOf(host: HostId): GroupPlacement[] {
    const ids = this.#groupsByHost.get(host) ?? [];
    return [...ids].sort(compareGroups).map((id) => this.#groups.get(id)!);
  }

  /** True if the node should lose all of its replicas. */
  isDraining(node: string): boolean {
    return this.#drainingNodes.has(node);
  }

  drainingNodes(): string[] {
    return [...this.#drainingNodes].sort();
  }

  /** The alarms that administrators have raised, sorted. They stop all writes that need space. */
  alarms(): string[] {
    return [...this.#alarms].sort();
  }

  /** Makes a change, or returns an error. The epoch increases if the change has an effect. */
  apply(change: CatalogueChange): Result {
    switch (change.type) {
      case "createDatabase":
        return this.#create(change);
      case "deleteDatabase":
        return this.#delete(change.name);
      case "setQuota":
        return this.#setQuota(change);
      case "placeLeaders":
        return this.#placeLeaders(change);
      case "setAlarm":
        return this.#mark("alarm", change.name, change.isRaised);
      case "placeGroup":
        return this.#place(change);
      case "settleGroup":
        return this.#settle(change);
      case "drainNode":
        return this.#mark("drainingNode", change.node, change.isDraining);
    }
  }

  /** Creates a database for a restore. Clients can use it after {@linkcode Catalogue.show}. */
  createHidden(database: NewDatabase, restoreId: string): Result {
    return this.#create(database, { restoreId, isRestoring: true });
  }

  /** Completes the restore of a database, which must exist. */
  show(name: string): void {
    this.#putDatabase({ ...this.#databases.get(name)!, isRestoring: false });
    this.#changed();
  }

  #create(
    { name, isSharded, replicas, shards, quota }: NewDatabase,
    restore: Pick<Database, "restoreId" | "isRestoring"> = {},
  ): Result {
    const hosts = shards.map(({ hosts }) => hosts);
    const { databasesMax, groupsMax, replicasMax, shardsMax } =
      this.#store.limits;
    if (!isName(name)) {
      return invalid(
        "Database name is invalid: use 1 to 64 of a-z 0-9 . _ - and start with a letter or a digit",
      );
    }
    if (this.#databases.has(name)) {
      return errorResult("DATABASE_EXISTS", `Database already exists: ${name}`);
    }
    const limit = isSharded ? shardsMax : 1;
    if (hosts.length < 1 || hosts.length > limit) {
      return invalid(
        `Database ${name} can't have ${hosts.length} shards, only 1 to ${limit}`,
      );
    }
    if (replicas < 1 || replicas > replicasMax) {
      return invalid(
        `Database ${name} can't have ${replicas} replicas, only 1 to ${replicasMax}`,
      );
    }
    const error = checkQuota(quota) ?? this.#checkHosts(hosts) ??
      this.#checkMembers(hosts.flat());
    if (error !== null) return error;
    if (this.#databases.size >= databasesMax) {
      return errorResult(
        "DATABASE_LIMIT",
        `Too many databases: at most ${databasesMax}`,
      );
    }
    if (this.#groups.size + hosts.length > groupsMax) {
      return errorResult(
        "DATABASE_LIMIT",
        `Too many shards in all databases: ${this.#groups.size} and ${hosts.length} more, ` +
          `at most ${groupsMax}`,
      );
    }
    const groups = hosts.map((shard) => this.#addGroup(name, shard));
    this.#putDatabase({ name, groups, isSharded, replicas, quota, ...restore });
    return this.#changed();
  }

  #addGroup(database: string, hosts: readonly HostId[]): GroupId {
    const id = `g${++this.#store.state.lastGroup}`;
    const epoch = this.epoch + 1;
    const founders = hosts.map((host) => newReplica(host, epoch));
    this.#putGroup({
      id,
      database,
      founders,
      replicas: founders,
      epoch,
      ...SETTLED,
    });
    return id;
  }

  #delete(name: string): Result {
    const database = this.#databases.get(name);
    if (database === undefined) return unknownDatabase(name);
    if (name === DEFAULT) {
      return invalid(`Database ${DEFAULT} can't be deleted`);
    }
    for (const group of database.groups) {
      this.#unlist(group);
      this.#groups.delete(group);
      this.#remove("group", group);
    }
    this.#databases.delete(name);
    this.#remove("database", name);
    return this.#changed();
  }

  #setQuota(
    { name, quota }: SetQuota,
  ): Result {
    const database = this.#databases.get(name);
    if (database === undefined) return unknownDatabase(name);
    const error = checkQuota(quota);
    if (error !== null) return error;
    if (isSameQuota(quota, database.quota)) return DONE;
    this.#putDatabase({ ...database, quota });
    return this.#changed();
  }

  #placeLeaders({ name, place }: PlaceLeaders): Result {
    const database = this.#databases.get(name);
    if (database === undefined) return unknownDatabase(name);
    const { leaderPlace = "", ...rest } = database;
    if (place === leaderPlace) return DONE;
    this.#putDatabase(place === "" ? rest : { ...rest, leaderPlace: place });
    return this.#changed();
  }

  #place(change: PlaceGroup): Result {
    const group = this.#unchanged(change);
    if ("type" in group) return group;
    const error = this.#checkHosts([change.hosts]);
    if (error !== null) return error;
    const known = [...group.replicas, ...group.former];
    const epoch = this.epoch + 1;
    const replicas = change.hosts.map((host) =>
      known.find((replica) => replica.host === host) ?? newReplica(host, epoch)
    );
    const isSame = replicas.length === group.replicas.length &&
      replicas.every((replica, at) => replica === group.replicas[at]);
    if (isSame) return DONE;
    const added = replicas.filter((replica) =>
      !group.replicas.includes(replica)
    );
    const dropped = group.replicas.filter((replica) =>
      !replicas.includes(replica)
    );
    const refusal = checkMove(group, { added, dropped }) ??
      this.#checkMembers(added.map(({ host }) => host));
    if (refusal !== null) return refusal;
    const former = known.filter((replica) => !replicas.includes(replica));
    const formerMax = 2 * this.#store.limits.replicasMax;
    if (former.length > formerMax) {
      return refused(
        `Group ${group.id} still has ${former.length} former replicas, at most ${formerMax}`,
      );
    }
    const incoming = added[0]?.id ?? "";
    const { vacated: earlier, ...kept } = group;
    const vacated = added.length > 0 ? undefined : dropped[0]?.host ?? earlier;
    this.#putGroup({
      ...kept,
      ...vacated && { vacated },
      replicas,
      former,
      incoming,
      epoch,
    });
    return this.#changed();
  }

  #settle(change: SettleGroup): Result {
    const group = this.#unchanged(change);
    if ("type" in group) return group;
    const { members } = change;
    const isComplete = members.length === group.replicas.length &&
      group.replicas.every(({ id }) => members.includes(id));
    if (!isComplete) {
      return refused(`Group ${group.id} does not have the wanted replicas yet`);
    }
    if (!isMoving(group)) return DONE;
    this.#putGroup({ ...group, ...SETTLED, epoch: this.epoch + 1 });
    return this.#changed();
  }

  /** The group, or an error if it has changed since the epoch that a decision was based on. */
  #unchanged(
    change: { readonly group: GroupId; readonly epoch: number },
  ): GroupPlacement | ErrorResult {
    const group = this.#groups.get(change.group);
    if (group === undefined) return refused("The group does not exist");
    if (group.epoch <= change.epoch) return group;
    return refused(
      `Group ${group.id} was placed in epoch ${group.epoch}, after epoch ${change.epoch}`,
    );
  }

  /** Adds or removes a row that has only a name. */
  #mark(kind: keyof typeof MARKS, name: string, isSet: boolean): Result {
    const names = kind === "alarm" ? this.#alarms : this.#drainingNodes;
    const { drainingNodesMax } = this.#store.limits;
    const max = kind === "alarm" ? ALARMS_MAX : drainingNodesMax;
    if (isSet === names.has(name)) return DONE;
    if (!isSet) {
      names.delete(name);
      this.#remove(kind, name);
      return this.#changed();
    }
    if (!isName(name)) return refused(`The ${MARKS[kind].name} is invalid`);
    if (names.size >= max) {
      return refused(`Too many ${MARKS[kind].many}: at most ${max}`);
    }
    names.add(name);
    this.#put({ kind, name, data: NO_BYTES });
    return this.#changed();
  }

  /** Each shard needs a few hosts, which must be different nodes. */
  #checkHosts(shards: readonly (readonly HostId[])[]): ErrorResult | null {
    const { replicasMax } = this.#store.limits;
    for (const hosts of shards) {
      const nodes = new Set<string>();
      if (hosts.length < 1 || hosts.length > replicasMax) {
        return refused(
          `A group can't have ${hosts.length} replicas, only 1 to ${replicasMax}`,
        );
      }
      for (const host of hosts) {
        const node = host.match(HOST_REGEXP)?.[1] ?? "";
        if (!isName(node)) return refused("The id of a host is invalid");
        if (nodes.has(node)) {
          return refused(`Node ${node} can't have two replicas of a group`);
        }
        nodes.add(node);
      }
    }
    return null;
  }

  #checkMembers(hosts: readonly HostId[]): ErrorResult | null {
    const gone = hosts.find((host) =>
      this.#store.state.hosts?.includes(host) === false
    );
    if (gone === undefined) return null;
    return refused(
      `Host ${gone} can't get a replica: it is leaving the cluster, or is not a member`,
    );
  }

  #changed(): Result {
    this.#store.state.catalogueEpoch++;
    return DONE;
  }

  #putDatabase(database: Database): void {
    const { name } = database;
    this.#databases.set(name, database);
    const data = encode(writeDatabase, database);
    this.#put({ kind: "database", name, data });
  }

  #putGroup(group: GroupPlacement): void {
    this.#setGroup(group);
    const data = encode(writeGroupPlacement, group);
    this.#put({ kind: "group", name: group.id, data });
  }

  #setGroup(group: GroupPlacement): void {
    this.#unlist(group.id);
    this.#groups.set(group.id, group);
    for (const host of hostsOf(group)) {
      const ids = this.#groupsByHost.get(host) ?? new Set();
      this.#groupsByHost.set(host, ids.add(group.id));
    }
  }

  /** Removes a group from the lists of its hosts. */
  #unlist(id: GroupId): void {
    const group = this.#groups.get(id);
    if (group === undefined) return;
    for (const host of hostsOf(group)) {
      const ids = this.#groupsByHost.get(host)!;
      ids.delete(id);
      if (ids.size === 0) this.#groupsByHost.delete(host);
    }
  }

  #put(row: CatalogueRow): void {
    this.#store.rows.putSetting(row);
    this.#store.digest.row(DIGEST_KIND[row.kind], row);
  }

  #remove(kind: CatalogueRow["kind"], name: string): void {
    this.#store.rows.removeSetting({ kind, name });
    this.#store.digest.row(DIGEST_KIND[kind], { name });
  }
}

/**
 * True until the group's leader reports that the wanted replicas vote, and are the only members.
 */
export function isMoving({ former, incoming }: GroupPlacement): boolean {
  return former.length > 0 || incoming !== "";
}

/** Refuses the changes of a group's replicas that the balancer never makes. */
function checkMove(
  group: GroupPlacement,
  { added, dropped }: Record<"added" | "dropped", readonly PlacedReplica[]>,
): ErrorResult | null {
  const { id, former, incoming } = group;
  if (added.length > 1 || dropped.length > 1) {
    return refused(
      `Group ${id} can't gain ${added.length} replicas and lose ${dropped.length} at once, at most 1 each`,
    );
  }
  if (!isMoving(group)) return null;
  if (dropped[0]?.id !== incoming) {
    return refused(
      `Group ${id} is still moving: only the target of that move can change`,
    );
  }
  // With a former replica, the addition would look like a move, and the group like it had one more
  // voter.
  if (former.length === 0 && added.length > 0) {
    return refused(
      `Group ${id} must drop its new replica before it gets another one`,
    );
  }
  return null;
}

function newReplica(host: HostId, epoch: number): PlacedReplica {
  const [node] = host.split("/", 1);
  return { id: `${node}/${epoch}`, host };
}

/** The epoch in which a replica was placed on its host. */
export function epochOf({ id }: PlacedReplica): number {
  return Number(id.slice(id.indexOf("/") + 1));
}

/** Compares the numbers, which are in the order of the groups' creation. */
function compareGroups(a: GroupId, b: GroupId): number {
  return Number(a.slice(1)) - Number(b.slice(1));
}

/** The hosts that keep data of a group. */
function hostsOf({ replicas, former }: GroupPlacement): HostId[] {
  return [...replicas, ...former].map(({ host }) => host);
}

function checkQuota(quota: Quota): ErrorResult | null {
  const isValid = quota.bytes >= 0 && quota.keys >= 0 &&
    quota.requestsPerSecond >= 0;
  if (isValid) return null;
  return invalid("A quota can't be negative");
}

function isSameQuota(a: Quota, b: Quota): boolean {
  return a.bytes === b.bytes && a.keys === b.keys &&
    a.requestsPerSecond === b.requestsPerSecond;
}

/** The message is short and in ASCII, whatever the client sent. */
export function unknownDatabase(name: string): ErrorResult {
  return errorResult(
    "DATABASE_NOT_FOUND",
    `Database not found: ${isName(name) ? name : "its name is invalid"}`,
  );
}

function refused(message: string): ErrorResult {
  return errorResult("MEMBERSHIP_REFUSED", message);
}

function invalid(message: string): ErrorResult {
  return errorResult("DATABASE_INVALID", message);
}
