/**
 * The quota of keys of the database that splits. The real `QuotaCheck` of each replica decides on
 * puts, and this module compares each decision with the rules: a shard gets the part of the quota
 * that its range is of all positions, but keeps its earlier part while it holds foreign keys.
 *
 * @module
 */

import { hasCode } from "../../../base/errors.ts";
import type { Group } from "../../../cluster/group/group.ts";
import {
  INITIAL_WIDTH,
  type ShardRange,
} from "../../../proto/formats/shard_layout.ts";
import type { Quota } from "../../../proto/generated/kvstore.ts";
import { QuotaCheck } from "../../../service/quota.ts";
import { UNLIMITED } from "../../../store/catalogue.ts";
import { commandOf } from "../../../store/operations/table.ts";
import type { ShardState } from "../../../store/rows.ts";
import { put, type PutOperation } from "../../store/requests.ts";
import type { Cluster } from "../cluster.ts";
import { SPLIT_DATABASE } from "../plan.ts";
import type { Random } from "../random.ts";
import type { SimReplica } from "../replica.ts";
import { must } from "../violation.ts";
import type { DatabaseModel } from "./database_model.ts";
import { isIn, owns, RECORDS } from "./keys.ts";
import type { Shard } from "./routing.ts";
import type { ShardOracle } from "./shard_oracle.ts";

/** No quota, or a quota that a shard has nearly used up. */
export function drawQuota(
  random: Random,
  { store, range }: ShardOracle,
): Quota {
  if (random.chance(400)) return UNLIMITED;
  const shardKeys = Math.max(1, store.quotaKeys + random.between(0, 30));
  return { ...UNLIMITED, keys: Math.ceil(shardKeys / fractionOf(range)) };
}

/** The part of all positions that is in a range. */
function fractionOf({ base, start, end }: ShardRange): number {
  return (end - start) / INITIAL_WIDTH / base;
}

export class Quotas {
  readonly #cluster: Cluster;
  readonly #model: DatabaseModel;
  /** Each running replica has one check, which must notice the splits of its shard. */
  readonly #checks = new WeakMap<Group, QuotaCheck>();
  /** The state of the shard in which each running replica was last tried. */
  readonly #tried = new WeakMap<Group, ShardState | null>();

  constructor(cluster: Cluster, model: DatabaseModel) {
    this.#cluster = cluster;
    this.#model = model;
  }

  /** Tries a put after each step of a split, because few puts of clients arrive just then. */
  afterCycle(replica: SimReplica, shard: Shard): void {
    const group = replica.group!;
    const state = group.store.ownership.shard;
    if (this.#tried.get(group) === state) return;
    this.#tried.set(group, state);
    this.admits(put("a new key"), { replica, shard });
  }

  /** True if a running replica has room for a put. Throws a violation if its decision is wrong. */
  admits(
    request: PutOperation,
    { replica, shard }: { replica: SimReplica; shard: Shard },
  ): boolean {
    const { store } = replica.group!;
    const isAccepted = this.#decide(request, replica);
    const { groups = [], quota = UNLIMITED } =
      replica.catalogue.database(SPLIT_DATABASE) ?? {};
    const isComparable = groups.includes(shard.group.id) && !store.isPaused &&
      store.appliedIndex > 0;
    if (!isComparable) return isAccepted;
    const ranges = shard.oracle.ranges
      .filter(({ index }) => index <= store.appliedIndex)
      .map(({ range }) => range);
    const own = ranges.at(-1)!;
    const partOf = (range: ShardRange) =>
      Math.ceil(quota.keys * fractionOf(range)) || Infinity;
    const holdsForeignKeys = this.#model.revisions.keys()
      .some((key) => store.has(key) && !owns(own, key));
    const isTrimming = store.ownership.shard!.trimCursor !== null;
    const limitMin = partOf(holdsForeignKeys ? ranges.at(-2)! : own);
    const limitMax = partOf(isTrimming ? ranges[0]! : own);
    // A record may also add an entry to an index.
    const addedMin = Number(!store.has(request.key));
    const addedMax = addedMin + Number(isIn(RECORDS, request.key));
    must(
      isAccepted
        ? addedMin === 0 || store.quotaKeys + addedMin <= limitMax
        : addedMax > 0 && store.quotaKeys + addedMax > limitMin,
      "each shard has its part of the quota",
      () =>
        `${replica.member} with ${store.quotaKeys} keys ${
          isAccepted ? "accepts" : "refuses"
        } ${request.key}; its limit is from ${limitMin} to ${limitMax}`,
    );
    if (!isAccepted) this.#cluster.count("splits: puts over the quota");
    return isAccepted;
  }

  #decide(request: PutOperation, replica: SimReplica): boolean {
    const check = this.#checks.get(replica.group!) ?? this.#addCheck(replica);
    try {
      check.checkWrite(commandOf(request).footprint(request))?.();
      return true;
    } catch (error) {
      if (hasCode(error, "QUOTA_EXCEEDED")) return false;
      throw error;
    }
  }

  #addCheck(replica: SimReplica): QuotaCheck {
    const cluster = this.#cluster;
    const group = replica.group!;
    const check = new QuotaCheck({
      database: SPLIT_DATABASE,
      catalogue: () => replica.catalogue,
      store: () => group.store,
      bytes: () => 0,
      nowMs: () => cluster.clock.nowMs,
    });
    this.#checks.set(group, check);
    // A full quota stops schedules and the builds of indexes, which must go on after the faults.
    group.useQuota({
      get isUsedUp() {
        return !cluster.isHealed && check.isUsedUp;
      },
    });
    return check;
  }
}
