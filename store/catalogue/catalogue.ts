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
 * A split adds a group to a database, in the steps that `catalogue_splits.ts` describes. A group
 * never moves and splits at the same time.
 *
 * While `default` has no majority, the other databases work, but none can be created or moved.
 *
 * @see docs/decisions.md#a-database-is-the-unit-of-ordering
 * @module
 */

import {
  encode,
  type Mutable,
  NO_BYTES,
} from "../../base/encoding/protobuf.ts";
import { decodeRow } from "../decode_row.ts";
import {
  type CatalogueChange,
  type NewDatabase,
  type PlacedReplica,
  type PlaceGroup,
  readStoredDatabase,
  readStoredPlacement,
  type SettleGroup,
  type SplitStep,
  type Splitting,
  type StoredDatabase,
  type StoredPlacement,
  writeStoredDatabase,
  writeStoredPlacement,
} from "../../proto/generated/entry.ts";
import type {
  PlaceLeaders,
  Quota,
  SetQuota,
  SetReplicas,
  SetShardsMax,
  SplitShard,
} from "../../proto/generated/kvstore.ts";
import { layoutOf } from "../../proto/formats/shard_layout.ts";
import {
  afterSplitStep,
  areValidCuts,
  groupToCut,
  hasCut,
  isInSplit,
  layoutOfDatabase,
  shardFieldsOf,
  withoutSplitError,
} from "./catalogue_splits.ts";
import { isName } from "../../base/limits.ts";
import {
  type ErrorResult,
  errorResult,
  isErrorResult,
  type Result,
} from "../result.ts";
import type { CatalogueRow, Rows, StoreState } from "../rows.ts";
import type { Digest } from "../verification/digest.ts";
import type { StoreLimits } from "../limits.ts";

/** A replica of the group `default`, and so a node with a certain disk: `node1` or `node1/7f3a`. */
export type HostId = string;

/** `default`, or `g` and a number. Never used again, not even after the group is deleted. */
export type GroupId = string;

/**
 * Where a group has its replicas.
 *
 * A _move_ changes the replicas of a group. It begins with the change `placeGroup`, from the
 * balancer or from a node that drops its damaged replica. The group's leader then changes the
 * members (`cluster/replicas/moves.ts`), and ends the move with `settleGroup`, which empties the
 * fields `former` and `incoming`. For a group that had the replicas a, b and c:
 *
 * ```text
 *   state              replicas   former   incoming   another `placeGroup` may
 *   settled            a b c                          add one replica, drop one, or do both
 *   replaces c by d    a b d      c        d          drop or replace d
 *   adds d             a b c d             d          drop d
 *   drops c            a b        c                   change nothing
 * ```
 */
export interface GroupPlacement extends StoredPlacement {
  readonly id: GroupId;
}

export interface Database extends StoredDatabase {
  readonly name: string;
}

/** A database with a split that has begun, and is neither finished nor given up. */
export interface SplittingDatabase extends Database {
  readonly splitting: Splitting;
}

/** Read access to the catalogue. The objects are replaced when they change, never modified. */
export type CatalogueReader = Omit<
  Catalogue,
  "apply" | "createHidden" | "show"
>;

/** The database and the group that every node belongs to. */
export const DEFAULT = "default";

/** Why writes are refused while the catalogue has an alarm. */
export const ALARM_TEXT =
  "An administrator has raised the alarm NOSPACE. End it with: etcdctl alarm disarm";

export const UNLIMITED: Quota = { bytes: 0, keys: 0, requestsPerSecond: 0 };

const DONE: Result = { type: "done" };
/**
 * The fields of a group that isn't moving: no replica is leaving (`former`) or joining
 * (`incoming`).
 */
const SETTLED = { former: [], incoming: "" } as const;
/** The maximum number of raised alarms. etcd's clients raise one alarm per member. */
const ALARMS_MAX = 1000;
/** The words in error messages for alarms and draining nodes, whose rows consist of a name only. */
const FLAGS = {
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
    & Pick<StoreState, "hosts" | "timeMs">;
}

export class Catalogue {
  readonly #store: CatalogueNeeds;
  readonly #databases = new Map<string, Database>();
  /** The databases with a running split. Nodes ask for them on every tick. */
  readonly #splitting = new Map<string, SplittingDatabase>();
  /** The names of the databases with `isRestoring`. The check of readiness asks in every tick. */
  readonly #restoring = new Set<string>();
  /** All groups but `default`. */
  readonly #groups = new Map<GroupId, GroupPlacement>();
  /**
   * The groups that have a replica on each host. Without this index, a node would search all groups
   * after each change of the catalogue, which takes 10 ms with 10,000 groups.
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
        this.#setDatabase({ ...decodeRow(readStoredDatabase, data), name });
      } else if (kind === "group") {
        groups.push({ ...decodeRow(readStoredPlacement, data), id: name });
      } else if (kind === "alarm") this.#alarms.add(name);
      else this.#drainingNodes.add(name);
    }
    groups.sort((a, b) => compareGroups(a.id, b.id));
    for (const group of groups) this.#setGroup(group);
  }

  /** The number of changes to the catalogue so far. */
  get epoch(): number {
    return this.#store.state.catalogueEpoch;
  }

  /** The database with this name; null if it doesn't exist. `default` always exists. */
  database(name: string): Database | null {
    return this.#databases.get(name) ?? null;
  }

  /** All databases, sorted by name. */
  databases(): Database[] {
    return [...this.#databases.values()].sort(compareNames);
  }

  /** The databases with a running split, sorted by name. */
  splittingDatabases(): SplittingDatabase[] {
    return [...this.#splitting.values()].sort(compareNames);
  }

  /** The running split that creates this group; null if there is none. */
  splittingOf(child: GroupId): Splitting | null {
    const found = this.#splitting.values()
      .find(({ splitting }) => splitting.split.group === child);
    return found?.splitting ?? null;
  }

  /** The names of the databases that an unfinished restore hides, sorted. */
  restoring(): string[] {
    return [...this.#restoring].sort();
  }

  /**
   * Where a group has its replicas. Null if the group doesn't exist, and for `default`, which has a
   * replica on every node.
   */
  group(id: GroupId): GroupPlacement | null {
    return this.#groups.get(id) ?? null;
  }

  /** All groups except `default`, in the order of their creation. */
  groups(): GroupPlacement[] {
    // A split numbers its new group before it lists the group, so the map can be out of order.
    return [...this.#groups.values()].sort((a, b) => compareGroups(a.id, b.id));
  }

  /**
   * The groups whose data a host must keep: it has a replica of them, or a replica that is still
   * leaving.
   */
  groupsOf(host: HostId): GroupPlacement[] {
    const ids = this.#groupsByHost.get(host) ?? [];
    return [...ids].sort(compareGroups).map((id) => this.#groups.get(id)!);
  }

  /** True if an administrator has asked to move all replicas away from this node. */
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
      case "createDatabase": {
        const { createdAtMs } = change;
        return this.#create(change, createdAtMs ? { createdAtMs } : {});
      }
      case "deleteDatabase":
        return this.#delete(change.name);
      case "setQuota":
        return this.#setQuota(change);
      case "placeLeaders":
        return this.#placeLeaders(change);
      case "setAlarm":
        return this.#setFlag("alarm", change.name, change.isRaised);
      case "placeGroup":
        return this.#place(change);
      case "settleGroup":
        return this.#settle(change);
      case "drainNode":
        return this.#setFlag("drainingNode", change.node, change.isDraining);
      case "beginSplit":
        return this.#beginSplit(change);
      case "advanceSplit":
        return this.#advanceSplit(change);
      case "setShardsMax":
        return this.#setShardsMax(change);
      case "setReplicas":
        return this.#setReplicas(change);
    }
  }

  /** Creates a database for a restore. Clients can use it after {@linkcode Catalogue.show}. */
  createHidden(database: NewDatabase, restoreId: string): Result {
    const { shardsMax } = database;
    const settings = shardsMax ? { shardsMax } : {};
    return this.#create(database, {
      ...settings,
      restoreId,
      isRestoring: true,
    });
  }

  /** Lets clients use a database that a restore has created hidden. The database must exist. */
  show(name: string): void {
    this.#putDatabase({ ...this.#databases.get(name)!, isRestoring: false });
    this.#changed();
  }

  #create(
    { name, isSharded, replicas, shards, quota, cuts = [] }: NewDatabase,
    origin: Pick<
      Database,
      "shardsMax" | "restoreId" | "isRestoring" | "createdAtMs"
    >,
  ): Result {
    const hosts = shards.map(({ hosts }) => hosts);
    const { databasesMax, shardsMax } = this.#store.limits;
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
    const wrongCount = this.#checkReplicaCount(name, replicas);
    if (wrongCount !== null) return wrongCount;
    const layout = layoutOf(hosts.length, cuts);
    if (!areValidCuts(layout)) {
      return invalid(`The cuts of database ${name} don't fit its shards`);
    }
    const error = checkQuota(quota) ?? this.#checkHosts(hosts) ??
      this.#checkMembers(hosts.flat());
    if (error !== null) return error;
    if (this.#databases.size >= databasesMax) {
      return errorResult(
        "DATABASE_LIMIT",
        `Too many databases: at most ${databasesMax} (databasesMax)`,
      );
    }
    const excess = this.#checkRoomFor(hosts.length);
    if (excess !== null) return excess;
    const groups = hosts.map((shardHosts, shard) => {
      const { group: id, founders } = this.#reserveGroup(shardHosts);
      const shardFields = isSharded && shardFieldsOf(layout, shard);
      this.#addGroup({ id, database: name, founders, ...shardFields });
      return id;
    });
    const database = { name, groups, isSharded, replicas, quota, ...origin };
    this.#putDatabase(cuts.length > 0 ? { ...database, cuts } : database);
    return this.#changed();
  }

  #checkReplicaCount(name: string, replicas: number): ErrorResult | null {
    const { replicasMax } = this.#store.limits;
    if (replicas >= 1 && replicas <= replicasMax) return null;
    return invalid(
      `Database ${name} can't have ${replicas} replicas, only 1 to ${replicasMax}`,
    );
  }

  /** Checks that the cluster may have this many more groups. */
  #checkRoomFor(groups: number): ErrorResult | null {
    const { groupsMax } = this.#store.limits;
    if (this.#groups.size + groups <= groupsMax) return null;
    return errorResult(
      "DATABASE_LIMIT",
      `Too many shards in all databases: ${this.#groups.size} and ${groups} more, ` +
        `at most ${groupsMax}`,
    );
  }

  /** Chooses the ids of a new group and of its _founders_: its first replicas, on these hosts. */
  #reserveGroup(hosts: readonly HostId[]) {
    const group = `g${++this.#store.state.lastGroup}`;
    const founders = hosts.map((host) => newReplica(host, this.epoch + 1));
    return { group, founders };
  }

  #addGroup(
    group: Omit<GroupPlacement, "replicas" | "epoch" | keyof typeof SETTLED>,
  ): void {
    const epoch = this.epoch + 1;
    this.#putGroup({ ...group, replicas: group.founders, epoch, ...SETTLED });
  }

  /**
   * Reserves a new shard on the hosts of the shard that contains the cut. MEMBERSHIP_REFUSED means
   * that the split can begin later.
   */
  #beginSplit({ name, cut }: SplitShard): Result {
    const found = this.#sharded(name);
    if (isErrorResult(found)) return found;
    if (hasCut(found, cut)) return DONE;
    const database = withoutSplitError(found);
    const parent = groupToCut(database, cut);
    if (parent === null) {
      return invalid(`No shard of database ${name} can be cut at ${cut}`);
    }
    if (database.splitting !== undefined) {
      return refused(`Another split of database ${name} is running`);
    }
    const child = database.groups.length;
    const excess = this.#checkShardCount(name, child + 1) ??
      this.#checkRoomFor(1);
    if (excess !== null) return excess;
    const placement = this.#groups.get(parent)!;
    if (isMoving(placement)) {
      const shard = database.groups.indexOf(parent);
      return refused(`Shard ${name}#${shard} can't split while it moves`);
    }
    const hosts = hostsOf(placement);
    const refusal = this.#checkMembers(hosts);
    if (refusal !== null) return refusal;
    const split = { cut, child, ...this.#reserveGroup(hosts) };
    const splitting = { split, parent, ready: [], isDecided: false };
    this.#putDatabase({ ...database, splitting });
    return this.#changed();
  }

  /**
   * Takes a step of a split. The step that lists the new shard checks no limit and no membership:
   * the old shard has already given up the keys, which would otherwise have no owner.
   */
  #advanceSplit(step: SplitStep): Result {
    const before = this.#databases.get(step.database);
    if (before === undefined) return unknownDatabase(step.database);
    const after = afterSplitStep(before, step, this.#store.state.timeMs);
    if (isErrorResult(after)) return after;
    if (after === before) return DONE;
    if (step.step === "commit") {
      const { split, parent } = after.splitting!;
      this.#addGroup({
        id: split.group,
        database: after.name,
        founders: split.founders,
        ...shardFieldsOf(layoutOfDatabase(after), split.child),
        parent,
        splitIndex: step.index ?? 0,
      });
    }
    this.#putDatabase(after);
    return this.#changed();
  }

  #setShardsMax({ name, shardsMax }: SetShardsMax): Result {
    const database = this.#sharded(name);
    if (isErrorResult(database)) return database;
    if (shardsMax < 0) return invalid("A number of shards can't be negative");
    const excess = this.#checkShardCount(name, shardsMax);
    if (excess !== null) return excess;
    const { shardsMax: before = 0, ...rest } = database;
    if (shardsMax === before) return DONE;
    this.#putDatabase(shardsMax === 0 ? rest : { ...rest, shardsMax });
    return this.#changed();
  }

  /** The database with this name, or an error if its shards can't be split. */
  #sharded(name: string): Database | ErrorResult {
    const database = this.#databases.get(name);
    if (database === undefined) return unknownDatabase(name);
    if (!database.isSharded) {
      return invalid(
        `Database ${name} isn't sharded, so it can't be split: only a database created with shards can`,
      );
    }
    if (!database.isRestoring) return database;
    return invalid(`Database ${name} can't be split while it is restored`);
  }

  #checkShardCount(name: string, shards: number): ErrorResult | null {
    const { shardsMax } = this.#store.limits;
    if (shards <= shardsMax) return null;
    return errorResult(
      "DATABASE_LIMIT",
      `Database ${name} can't have ${shards} shards, at most ${shardsMax}`,
    );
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
    this.#restoring.delete(name);
    this.#splitting.delete(name);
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

  /** Only records the number. The balancer then adds or drops replicas, one at a time. */
  #setReplicas({ name, replicas }: SetReplicas): Result {
    const database = this.#databases.get(name);
    if (database === undefined) return unknownDatabase(name);
    if (name === DEFAULT) {
      return invalid(
        `The replicas of database ${DEFAULT} can't be set: every node has one. Add or remove nodes instead`,
      );
    }
    const error = this.#checkReplicaCount(name, replicas);
    if (error !== null) return error;
    if (replicas === database.replicas) return DONE;
    this.#putDatabase({ ...database, replicas });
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

  /**
   * Begins to move a group: records the hosts that should have its replicas. Replicas that are no
   * longer wanted stay listed as `former` until the move is complete.
   */
  #place(change: PlaceGroup): Result {
    const group = this.#unchanged(change);
    if (isErrorResult(group)) return group;
    if (isInSplit(this.#databases.get(group.database)!, group.id)) {
      return refused(`Group ${group.id} can't move during its split`);
    }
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
    // Each change of an unfinished move's target lists the previous target as `former`, too.
    const formerMax = 2 * this.#store.limits.replicasMax;
    if (former.length > formerMax) {
      return refused(
        `Group ${group.id} still has ${former.length} former replicas, at most ${formerMax}`,
      );
    }
    const incoming = added[0]?.id ?? "";
    // `vacated` is the host whose replica was last dropped without a replacement, as after damage.
    // The balancer falls back on that host's node if no other node can take a new replica.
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

  /**
   * Completes the move of a group, if its leader reports that its members are exactly the wanted
   * replicas.
   */
  #settle(change: SettleGroup): Result {
    const group = this.#unchanged(change);
    if (isErrorResult(group)) return group;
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

  /**
   * Returns the group that a change is about. Returns an error if the group was placed anew after
   * `change.epoch`, because the sender then decided on outdated information.
   */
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

  /**
   * Raises or clears an alarm, or marks a node as draining or not. Both are rows with only a name.
   */
  #setFlag(kind: keyof typeof FLAGS, name: string, isSet: boolean): Result {
    const names = kind === "alarm" ? this.#alarms : this.#drainingNodes;
    const { drainingNodesMax } = this.#store.limits;
    const max = kind === "alarm" ? ALARMS_MAX : drainingNodesMax;
    if (isSet === names.has(name)) return DONE;
    if (!isSet) {
      names.delete(name);
      this.#remove(kind, name);
      return this.#changed();
    }
    if (!isName(name)) return refused(`The ${FLAGS[kind].name} is invalid`);
    if (names.size >= max) {
      return refused(`Too many ${FLAGS[kind].many}: at most ${max}`);
    }
    names.add(name);
    this.#put({ kind, name, data: NO_BYTES });
    return this.#changed();
  }

  /**
   * Checks that each shard has between 1 and `replicasMax` hosts, with valid ids and on different
   * nodes.
   */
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

  /**
   * Only members of `default` get replicas. The log orders each placement before or after the
   * removal of a host, so either the removal or the placement is refused. Nodes rely on that when
   * they count a group's majority from the catalogue.
   */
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
    this.#setDatabase(database);
    const data = encode(writeStoredDatabase, database);
    this.#put({ kind: "database", name: database.name, data });
  }

  #setDatabase(database: Database): void {
    const { name, splitting } = database;
    this.#databases.set(name, database);
    if (database.isRestoring) this.#restoring.add(name);
    else this.#restoring.delete(name);
    if (splitting === undefined) this.#splitting.delete(name);
    else this.#splitting.set(name, { ...database, splitting });
  }

  #putGroup(group: GroupPlacement): void {
    this.#setGroup(group);
    const data = encode(writeStoredPlacement, group);
    this.#put({ kind: "group", name: group.id, data });
  }

  #setGroup(group: GroupPlacement): void {
    this.#unlist(group.id);
    this.#groups.set(group.id, group);
    for (const host of hostsOf(group)) {
      this.#groupsByHost.getOrInsert(host, new Set()).add(group.id);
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
    this.#store.digest.row(row.kind, row);
  }

  #remove(kind: CatalogueRow["kind"], name: string): void {
    this.#store.rows.removeSetting({ kind, name });
    this.#store.digest.row(kind, { name });
  }
}

/**
 * True while a group changes its replicas: until its leader reports that the wanted replicas vote,
 * and are the only members.
 */
export function isMoving({ former, incoming }: GroupPlacement): boolean {
  return former.length > 0 || incoming !== "";
}

/**
 * Allows a group to add one replica and drop one replica at a time. While that move is unfinished,
 * only its _target_, the incoming replica, may be dropped or replaced. With other changes, nodes
 * couldn't tell from the catalogue how many voters the group has
 * (`cluster/placement/redundancy.ts`).
 */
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
  // The group is adding a replica without replacing any. If the new replica were exchanged in one
  // change, it would be listed as `former`. Nodes would take it for a voter that is being replaced,
  // and count one voter too many.
  if (former.length === 0 && added.length > 0) {
    return refused(
      `Group ${id} must drop its new replica before it gets another one`,
    );
  }
  return null;
}

/**
 * A replica's id consists of the node and the epoch in which the replica was placed there. So a
 * replica that has lost its disk, or was removed and deleted, never returns under the same id, and
 * can't vote twice.
 */
function newReplica(host: HostId, epoch: number): PlacedReplica {
  const [node] = host.split("/", 1);
  return { id: `${node}/${epoch}`, host };
}

/** The epoch in which a replica was placed on its host. */
export function epochOf({ id }: PlacedReplica): number {
  return Number(id.slice(id.indexOf("/") + 1));
}

function compareNames(a: Database, b: Database): number {
  return a.name < b.name ? -1 : 1;
}

/** Orders group ids by their numbers, which is the order in which the groups were created. */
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

/**
 * The error for a database that doesn't exist. It repeats the name only if the name is valid, so
 * that the message is short and in ASCII whatever the client sent.
 */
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
