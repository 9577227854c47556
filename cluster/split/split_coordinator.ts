/**
 * Decides whether a split that has begun will happen. It runs on the leader of `default`, and waits
 * for the *founders*: the hosts that each prepare a replica of the new shard. The catalogue records
 * the decision (`store/catalogue/catalogue_splits.ts`), so a new leader only has to start its
 * timers again.
 *
 * @module
 */

import type {
  CatalogueChange,
  SplitStep,
  Splitting,
} from "../../proto/generated/entry.ts";
import type {
  CatalogueReader,
  GroupId,
  HostId,
} from "../../store/catalogue/catalogue.ts";
import { isMajorityOfFounders } from "../../store/catalogue/catalogue_splits.ts";
import { nodeOfMember } from "../peer/identity.ts";

/**
 * How long a majority that is ready waits for the other running founders. A founder that isn't
 * ready at the split stalls its replica of the old shard until it has made its copy.
 */
const STRAGGLER_WAIT_MS = 30_000;
/** A split is given up when no majority of its founders has been running for this long. */
const NO_MAJORITY_MS = 10_000;
/**
 * A split is given up when no majority of its founders is ready after this many minutes, and as
 * many again for each full gibibyte of the shard. Copying a gibibyte takes less than a minute.
 */
const PREPARATION_MINUTES = 30;
/** A proposal may get lost, so it is repeated this often until the catalogue shows its effect. */
const REPEAT_MS = 500;

/** What the coordinator needs from the group `default`. */
export interface CoordinatingGroup {
  readonly logTimeMs: number;
  readonly catalogue: Pick<CatalogueReader, "splittingDatabases">;
  /** Proposes a change once. It may fail. */
  changeCatalogue(change: CatalogueChange): void;
}

/** What the coordinator knows about the nodes and their shards. */
export interface CoordinatedCluster {
  isUp(host: HostId): boolean;
  /** The size of one replica of a group. */
  bytesOf(group: GroupId): number;
}

/** The log times at which this leader has seen an undecided split in certain states. */
interface SplitTimes {
  readonly firstSeenMs: number;
  /** The last time at which a majority of the founders was running. */
  majorityUpMs: number;
  /** The first time at which a majority of the founders was ready. */
  majorityReadyMs: number | null;
  /** When this leader last proposed to decide or to give up the split. */
  proposedMs: number;
}

/** Make a new coordinator whenever the node becomes the leader of `default`. */
export class SplitCoordinator {
  readonly #main: CoordinatingGroup;
  readonly #cluster: CoordinatedCluster;
  /** By the group of the new shard. */
  #times = new Map<GroupId, SplitTimes>();

  constructor(main: CoordinatingGroup, cluster: CoordinatedCluster) {
    this.#main = main;
    this.#cluster = cluster;
  }

  /** Call on every tick. */
  tick(): void {
    const { catalogue, logTimeMs: nowMs } = this.#main;
    const earlier = this.#times;
    this.#times = new Map();
    for (const { name, splitting } of catalogue.splittingDatabases()) {
      if (splitting.isDecided) continue;
      const { group } = splitting.split;
      const times = earlier.get(group) ?? {
        firstSeenMs: nowMs,
        majorityUpMs: nowMs,
        majorityReadyMs: null,
        proposedMs: -Infinity,
      };
      this.#times.set(group, times);
      const verdict = this.#verdictOn(splitting, times);
      if (verdict === null || nowMs - times.proposedMs < REPEAT_MS) continue;
      times.proposedMs = nowMs;
      const step = { database: name, group, ...verdict };
      this.#main.changeCatalogue({ type: "advanceSplit", ...step });
    }
  }

  /** Updates the times of a split, and returns the step to propose; null to go on waiting. */
  #verdictOn(
    splitting: Splitting,
    times: SplitTimes,
  ): Pick<SplitStep, "step" | "error"> | null {
    const nowMs = this.#main.logTimeMs;
    const isUp = (host: HostId) => this.#cluster.isUp(host);
    const hosts = splitting.split.founders.map(({ host }) => host);
    const isReady = (host: HostId) => splitting.ready.includes(host);
    if (!isMajorityOfFounders(splitting, isUp)) {
      if (nowMs - times.majorityUpMs < NO_MAJORITY_MS) return null;
      const down = hosts.filter((host) => !isUp(host));
      return abort(
        "NO_LEADER",
        `A split needs a majority of the shard's ${hosts.length} replicas, ` +
          `but these nodes are down: ${nodesText(down)}`,
      );
    }
    times.majorityUpMs = nowMs;
    const awaited = hosts.filter((host) => isUp(host) && !isReady(host));
    if (isMajorityOfFounders(splitting, isReady)) {
      times.majorityReadyMs ??= nowMs;
      const isDue = awaited.length === 0 ||
        nowMs - times.majorityReadyMs >= STRAGGLER_WAIT_MS;
      return isDue ? { step: "decide" } : null;
    }
    const gibibytes = this.#cluster.bytesOf(splitting.parent) / 2 ** 30;
    const minutes = PREPARATION_MINUTES * (1 + Math.floor(gibibytes));
    if (nowMs - times.firstSeenMs < minutes * 60_000) return null;
    return abort(
      "DEADLINE_EXCEEDED",
      `These nodes have not copied the shard within ${minutes} minutes: ${
        nodesText(awaited)
      }`,
    );
  }
}

function abort(
  code: "NO_LEADER" | "DEADLINE_EXCEEDED",
  message: string,
): Pick<SplitStep, "step" | "error"> {
  return { step: "abort", error: { code, message } };
}

function nodesText(hosts: readonly HostId[]): string {
  return hosts.map(nodeOfMember).join(", ");
}
