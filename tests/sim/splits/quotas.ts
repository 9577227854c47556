/**
 * The quota of keys of the database that splits. The real `QuotaCheck` of each replica decides on
 * puts, and this module compares each decision with the rule: each shard has the whole quota.
 *
 * @module
 */

import { hasCode } from "../../../base/errors.ts";
import type { Group } from "../../../cluster/group/group.ts";
import type { Quota } from "../../../proto/generated/kvstore.ts";
import { QuotaCheck } from "../../../service/quota.ts";
import { UNLIMITED } from "../../../store/catalogue/catalogue.ts";
import { commandOf } from "../../../store/operations/table.ts";
import { predicted, type PutOperation } from "../../store/requests.ts";
import type { Cluster } from "../cluster.ts";
import { SPLIT_DATABASE } from "../plan.ts";
import type { Random } from "../random.ts";
import type { SimReplica } from "../replica.ts";
import { must } from "../violation.ts";
import { entriesMaxOf } from "./keys.ts";
import type { Shard } from "./routing.ts";
import type { ShardOracle } from "./shard_oracle.ts";

/** No quota, or a quota that a shard has nearly used up. */
export function drawQuota(
  random: Random,
  { store }: ShardOracle,
): Quota {
  if (random.chance(400)) return UNLIMITED;
  const keys = Math.max(1, store.usage.quotaKeys + random.between(0, 30));
  return { ...UNLIMITED, keys };
}

export class Quotas {
  readonly #cluster: Cluster;
  /** Each running replica has one check. */
  readonly #checks = new WeakMap<Group, QuotaCheck>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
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
    const limit = quota.keys || Infinity;
    const addedMin = Number(!store.keys.has(request.key));
    const addedMax = addedMin + entriesMaxOf(request.key);
    must(
      isAccepted
        ? addedMin === 0 || store.usage.quotaKeys + addedMin <= limit
        : addedMax > 0 && store.usage.quotaKeys + addedMax > limit,
      "each shard has the whole quota",
      () =>
        `${replica.member} with ${store.usage.quotaKeys} keys ${
          isAccepted ? "accepts" : "refuses"
        } ${request.key}; its limit is ${limit}`,
    );
    if (!isAccepted) this.#cluster.count("splits: puts over the quota");
    return isAccepted;
  }

  #decide(request: PutOperation, replica: SimReplica): boolean {
    const check = this.#checks.get(replica.group!) ?? this.#addCheck(replica);
    try {
      const footprint = commandOf(request).footprint(request);
      const growthOf = predicted(check.predictionOf(footprint));
      check.checkWrite(footprint, { growthOf })?.();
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
