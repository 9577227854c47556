/**
 * Lists the databases of a cluster and their shards, as far as the caller may know them. The
 * handlers of the APIs reach it through `AdminService`. Numbers of keys and bytes are shown only to
 * a caller who may _count_ a database, which takes the permission to read all its keys.
 *
 * @module
 */

import { LIMITS } from "../base/limits.ts";
import { nodeOfMember } from "../cluster/peer/identity.ts";
import {
  type CatalogueReader,
  type Database,
  DEFAULT,
  type GroupPlacement,
  isMoving,
} from "../store/catalogue/catalogue.ts";
import { addContents, type Contents } from "../store/key_index/key_census.ts";
import type {
  ListDatabasesResponse,
  Shard,
} from "../proto/generated/kvstore.ts";
import type { Admission, AdmissionOptions, CallOptions } from "./admission.ts";
import { fatalZonesOf } from "../cluster/placement/placement.ts";
import type {
  BalancerGroup,
  ClusterState,
} from "../cluster/placement/planned_cluster.ts";
import type { GroupHealth } from "../cluster/placement/redundancy.ts";
import {
  adviceText,
  type SplitAdvice,
} from "../cluster/placement/split_advice.ts";
import { recentSplitError } from "../store/catalogue/catalogue_splits.ts";
import { printableKey } from "../store/validate.ts";
import type { Caller } from "../store/users/caller.ts";
import type { Privileges } from "../store/users/privileges.ts";
import type { Footprint } from "../store/users/footprint.ts";
import { extentOf } from "../cluster/replicas/replica_counts.ts";
import type { GroupHistory } from "../proto/generated/peer.ts";
import type { Store } from "../store.ts";
import type { Membership } from "./membership.ts";
import type { WaitingReader } from "../cluster/group/read_gate.ts";
import { awaitSplitCounts, type GroupFacts } from "./split_counts.ts";

/** What {@linkcode DatabaseList} needs from the admin service, which explains each member. */
interface ListingAdmin {
  readonly admission: Pick<Admission, "isAllowed" | "timeoutOf">;
  readonly membership: Pick<Membership, "list">;
  readonly catalogue: CatalogueReader;
  admit(access: Footprint, options: WaitingReader): Promise<void>;
  mayCount(caller: Caller, name: string): boolean;
  privilegesOf(caller: Caller): Privileges | null;
}

/** What the list needs from the replica of `default`. */
interface ListedReplica {
  readonly store: Pick<Store, "catalogue" | "restore">;
  readonly clock: { readonly wallMs: number };
}

/** What the list needs from its node. */
export interface DatabaseListOptions
  extends Pick<AdmissionOptions, "settings">, GroupFacts {
  /** The `quotaKeys` of a group's store, which the quota checks. The number may be a little old. */
  readonly quotaKeysOf: (group: string) => number;
  /** What is known about the past revisions that a group keeps, and about their holds. */
  readonly historyOf: (group: string) => GroupHistory | undefined;
  /** What a quota of bytes counts in this node's replica of `default`. */
  readonly defaultBytes: () => number;
  /** Whether a shard should be split. */
  readonly splitAdviceOn: (group: string) => SplitAdvice | null;
  /** All nodes and groups, as far as this node knows. */
  readonly state: () => ClusterState;
}

export class DatabaseList {
  readonly #admin: ListingAdmin;
  readonly #group: ListedReplica;
  readonly #options: DatabaseListOptions;

  constructor(
    admin: ListingAdmin,
    { group, options }: { group: ListedReplica; options: DatabaseListOptions },
  ) {
    this.#admin = admin;
    this.#group = group;
    this.#options = options;
  }

  /** `default`, and the databases for which the caller has a permission. */
  async list(options: CallOptions): Promise<ListDatabasesResponse> {
    await this.#admin.admit({ type: "look" }, options);
    const timeoutMs = this.#admin.admission.timeoutOf(options);
    // Right after a split, the shards' counts could have the child's keys twice, or not at all.
    await awaitSplitCounts(() => this.#admin.catalogue, {
      ...this.#options,
      timeoutMs,
    });
    const { catalogue } = this.#group.store;
    const privileges = this.#admin.privilegesOf(options.caller);
    const mayKnow = (name: string) =>
      name === DEFAULT || privileges?.mayUse(name);
    const restoring = this.#group.store.restore.hiddenDatabases.filter(mayKnow);
    const { groups, nodes, timeMs } = this.#options.state();
    const loads = new Map(groups.map((group) => [group.id, group]));
    const visible = catalogue.databases().filter((database) =>
      !database.isRestoring && mayKnow(database.name)
    );
    // Every node has a replica of `default`, so the catalogue has no placement for that group. The
    // list therefore has no shards for `default`, and shows the use of its quota with the database.
    const databases = visible.map((database) => ({
      ...database,
      replicas: database.name === DEFAULT ? undefined : database.replicas,
      ...this.#contentsOf(database, options.caller),
      history: this.#historyOf(database, options.caller),
      ...database.name === DEFAULT &&
        this.#admin.mayCount(options.caller, DEFAULT) &&
        {
          ...database.quota.keys > 0 &&
            { quotaKeys: this.#options.quotaKeysOf(DEFAULT) },
          quotaBytes: this.#options.defaultBytes(),
        },
      splitError: this.#splitErrorOf(database, {
        timeMs,
        caller: options.caller,
      }),
      splittingShard: database.splitting &&
        database.groups.indexOf(database.splitting.parent),
      shards: database.groups
        .map((id) => catalogue.group(id))
        .filter((group) => group !== null)
        .map((group, shard) => ({
          ...this.#adviceOn(group, { shard, caller: options.caller }),
          ...shardInfo(group, {
            load: loads.get(group.id),
            health: this.#options.healthOf(group),
          }),
          ...database.quota.keys > 0 &&
            { quotaKeys: this.#options.quotaKeysOf(group.id) },
          ...!this.#admin.mayCount(options.caller, database.name) &&
            { bytes: 0, quotaKeys: undefined },
        })),
    }));
    // Removed nodes stay draining in the catalogue, so that they can't join again by themselves.
    const drainingNodes = this.#admin.membership.list()
      .filter(({ nodeId, isStarted }) =>
        isStarted && catalogue.isDraining(nodeId)
      )
      .map(({ nodeId }) => nodeId);
    const fatalZones = fatalZonesOf(nodes, LIMITS.replicasMax);
    return { databases, drainingNodes, restoring, fatalZones };
  }

  #historyOf({ name, groups }: Database, caller: Caller) {
    if (!this.#admin.mayCount(caller, name)) return undefined;
    const ids = name === DEFAULT ? [DEFAULT] : groups;
    const known = ids.flatMap((id) => this.#options.historyOf(id) ?? []);
    if (known.length < ids.length) return undefined;
    const extent = extentOf(known, this.#group.clock.wallMs);
    const access = { type: "administer", action: "see the holds" } as const;
    if (this.#admin.admission.isAllowed(access, caller)) return extent;
    return { ...extent, oldestHold: undefined };
  }

  /**
   * Why the last split was refused. The message can state how much data the database has, so a
   * caller who may not count the keys gets only the error code.
   */
  #splitErrorOf(
    database: Database,
    { timeMs, caller }: { timeMs: number; caller: Caller },
  ): Database["splitError"] {
    const error = recentSplitError(database, timeMs);
    if (!error || this.#admin.mayCount(caller, database.name)) return error;
    const message =
      `The reason is ${error.code}; the details take the permission to read all keys`;
    return { ...error, message };
  }

  /** The advice about splitting a shard, as far as the caller may know its size and its keys. */
  #adviceOn(
    { id, database }: GroupPlacement,
    { shard, caller }: { shard: number; caller: Caller },
  ): Pick<Shard, "splitAdvice" | "hotShardKey"> {
    const advice = this.#options.splitAdviceOn(id);
    if (!advice) return {};
    // The keys with a shard key such as `{ann}` can be anywhere, so naming the shard key takes the
    // permission to read all keys.
    const mayRead = this.#admin.mayCount(caller, database);
    if (!mayRead && advice.reason === "large") return {};
    const { settings } = this.#options;
    const key = mayRead ? advice.hotShardKey : null;
    return {
      splitAdvice: adviceText(advice, { database, shard, settings }),
      hotShardKey: key === null ? undefined : printableKey(key),
    };
  }

  /** What all shards of a database hold; nothing if the caller may not count that. */
  #contentsOf(
    { name, groups }: { name: string; groups: readonly string[] },
    caller: CallOptions["caller"],
  ): Contents {
    const empty = { keys: 0, messages: 0 };
    if (!this.#admin.mayCount(caller, name)) return empty;
    return (name === DEFAULT ? [DEFAULT] : groups)
      .map((id) => this.#options.contentsOf(id))
      .reduce(addContents, empty);
  }
}

function shardInfo(
  group: GroupPlacement,
  { load, health }: { load: BalancerGroup | undefined; health: GroupHealth },
): Shard {
  const { leader = null, leaderLoad = 0, bytes = 0 } = load ?? {};
  // During a move, `former` has the replicas that the group is leaving, which still have the data.
  // `incoming` is the id of the new replica, which may not be a voter yet.
  const { id, replicas, former, incoming } = group;
  const present = [...replicas, ...former].filter(({ id, host }) =>
    id !== incoming && !health.unavailable.includes(nodeOfMember(host))
  );
  return {
    group: id,
    replicas: replicas.map(({ host }) => nodeOfMember(host)),
    leaving: former.map(({ host }) => nodeOfMember(host)),
    presentReplicas: present.length,
    isMoving: isMoving(group),
    ...health,
    leader: leader === null || health.lacksMajority ? "" : nodeOfMember(leader),
    loadPercent: Math.round(leaderLoad * 100),
    bytes,
  };
}
