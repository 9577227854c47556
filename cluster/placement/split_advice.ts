/**
 * Decides which shards should be split: shards that stay too large or too busy. The leader of
 * `default` splits such a shard if the operator has allowed that, and otherwise `dkv status` shows
 * the advice. This module is pure: it gets the time and the reports, and returns decisions.
 *
 * @module
 */

import type { Settings } from "../../base/config.ts";
import type { Key } from "../../base/encoding/latin1.ts";
import { formatCount } from "../../base/encoding/text.ts";
import { MIB } from "../../base/limits.ts";
import {
  INITIAL_WIDTH,
  rangeOfShard,
  type ShardRange,
} from "../../proto/formats/shard_layout.ts";
import type { SplitShard } from "../../proto/generated/kvstore.ts";
import type { Database, GroupId } from "../../store/catalogue/catalogue.ts";
import { layoutOfDatabase } from "../../store/catalogue/catalogue_splits.ts";

/** A split wouldn't help if one shard key has more than this share of the requests or the data. */
const DOMINANT_PERCENT = 80;
/**
 * After a split, both shards keep the deleted keys of the other half in their history. They shrink
 * when that history has been compacted, which takes up to this many times `historyMs`.
 */
const HISTORIES_UNTIL_SHRUNK = 2;
/** After a split has been refused, a database waits this long before the next attempt. */
const RETRY_MS = 10 * 60_000;

/** The settings that say when a shard should be split. */
export type SplitSettings = Pick<
  Settings,
  "largeShardBytes" | "busyShardPercent" | "busyShardMs" | "historyMs"
>;

/** The shard key with the most requests, and its share of the shard's requests. */
export interface HotShardKey {
  readonly hotShardKey: Key;
  readonly hotPercent: number;
}

/** What the leader of a shard has reported. */
export interface ShardUsage {
  /** The CPU seconds per second that the shard needs on the node of its leader. */
  readonly load: number;
  readonly bytes: number;
  readonly hotShardKey?: Key | undefined;
  readonly hotPercent?: number | undefined;
  readonly largestShardKey?: Key | undefined;
  readonly largestPercent?: number | undefined;
  /** False while the shard moves, or has no leader. */
  readonly canSplit: boolean;
}

/** Why a shard should be split, or which shard key makes a split useless. */
export interface SplitAdvice {
  /** Null if the shard is neither too busy nor too large. */
  readonly reason: "busy" | "large" | null;
  /**
   * The shard key with nearly all requests of a busy shard, or with nearly all data of a large
   * shard, so that a split wouldn't help. Null if there is no such key.
   */
  readonly hotShardKey: Key | null;
}

/** A split that the cluster should begin by itself. */
export interface AutomaticSplit extends SplitShard {
  readonly shard: number;
  readonly reason: "busy" | "large";
}

/** What the advisor remembers about a shard. */
interface ShardRecord {
  /** The end of the shard's range. When it changes, the shard has been split. */
  readonly end: number;
  /** Until this time, the shard's size may include what it has given to another shard. */
  readonly shrunkMs: number;
  readonly busySinceMs: number | null;
  readonly advice: SplitAdvice;
}

/** Make a new advisor whenever the node becomes the leader of `default`. */
export class SplitAdvisor {
  readonly #settings: SplitSettings;
  #records = new Map<GroupId, ShardRecord>();
  /** The last automatic split that this advisor has asked for in each database. */
  #attempts = new Map<string, { cut: number; timeMs: number }>();

  constructor(settings: SplitSettings) {
    this.#settings = settings;
  }

  /** The advice about a shard, as of the last call of {@linkcode decide}. */
  adviceOn(group: GroupId): SplitAdvice | null {
    return this.#records.get(group)?.advice ?? null;
  }

  /**
   * Updates the advice, and returns the split to begin, if any. Call it every few seconds. The
   * whole cluster runs one automatic split at a time, because each split copies a large or busy
   * shard.
   */
  decide(
    databases: readonly Database[],
    { timeMs, usageOf }: {
      timeMs: number;
      usageOf: (group: GroupId) => ShardUsage;
    },
  ): AutomaticSplit | null {
    const earlier = this.#records;
    this.#records = new Map();
    this.#attempts = new Map(
      [...this.#attempts].filter(([, last]) => timeMs - last.timeMs < RETRY_MS),
    );
    const candidates: (AutomaticSplit & { excess: number })[] = [];
    for (const database of databases) {
      if (!database.isSharded || database.isRestoring) continue;
      const layout = layoutOfDatabase(database);
      for (const [shard, group] of database.groups.entries()) {
        const range = rangeOfShard(layout, shard);
        const usage = usageOf(group);
        const record = this.#update(earlier.get(group), {
          range,
          usage,
          timeMs,
        });
        this.#records.set(group, record);
        const { reason, hotShardKey } = record.advice;
        const wouldHelp = reason !== null && hotShardKey === null &&
          range.end - range.start > 1;
        if (!wouldHelp || !usage.canSplit || !this.#maySplit(database)) {
          continue;
        }
        candidates.push({
          name: database.name,
          cut: Math.floor((range.start + range.end) / 2),
          shard,
          reason,
          excess: Math.max(
            100 * usage.load / this.#settings.busyShardPercent,
            usage.bytes / this.#settings.largeShardBytes,
          ),
        });
      }
    }
    if (databases.some(({ splitting }) => splitting !== undefined)) return null;
    const [worst] = candidates.sort((a, b) => b.excess - a.excess);
    if (worst === undefined) return null;
    this.#attempts.set(worst.name, { cut: worst.cut, timeMs });
    return worst;
  }

  /** True if the operator allows another shard, and no recent attempt has failed. */
  #maySplit(database: Database): boolean {
    const { name, groups, cuts = [], shardsMax = 0 } = database;
    const attempt = this.#attempts.get(name);
    return groups.length < shardsMax &&
      (attempt === undefined || cuts.includes(attempt.cut));
  }

  #update(
    before: ShardRecord | undefined,
    { range: { start, end }, usage, timeMs }: {
      range: ShardRange;
      usage: ShardUsage;
      timeMs: number;
    },
  ): ShardRecord {
    const { largeShardBytes, busyShardPercent, busyShardMs, historyMs } =
      this.#settings;
    const kept = before?.end === end ? before : undefined;
    // A range that is narrower than at the creation of a database comes from a split. An advisor
    // doesn't know when the splits before its start happened, and assumes that they are recent.
    const wasSplit = end - start < INITIAL_WIDTH;
    const shrunkMs = kept?.shrunkMs ??
      timeMs + (wasSplit ? HISTORIES_UNTIL_SHRUNK * historyMs : 0);
    const busySinceMs = 100 * usage.load > busyShardPercent
      ? kept?.busySinceMs ?? timeMs
      : null;
    const isBusy = busySinceMs !== null && timeMs - busySinceMs >= busyShardMs;
    const isLarge = usage.bytes > largeShardBytes && timeMs >= shrunkMs;
    const advice = adviceFor(usage, { isBusy, isLarge });
    return { end, shrunkMs, busySinceMs, advice };
  }
}

/** For a shard that is both busy and large, prefers the problem that a split would solve. */
function adviceFor(
  usage: ShardUsage,
  { isBusy, isLarge }: { isBusy: boolean; isLarge: boolean },
): SplitAdvice {
  const ifDominant = (shardKey: Key | null = null, percent = 0) =>
    percent > DOMINANT_PERCENT ? shardKey : null;
  const problems: SplitAdvice[] = [];
  if (isBusy) {
    const hotShardKey = ifDominant(usage.hotShardKey, usage.hotPercent);
    problems.push({ reason: "busy", hotShardKey });
  }
  if (isLarge) {
    const hotShardKey = ifDominant(usage.largestShardKey, usage.largestPercent);
    problems.push({ reason: "large", hotShardKey });
  }
  return problems.find(({ hotShardKey }) => hotShardKey === null) ??
    problems[0] ?? { reason: null, hotShardKey: null };
}

/**
 * The advice in words that follow "shard 2"; undefined if the shard needs no split. The text
 * doesn't name the hot shard key, which only some users may see.
 */
export function adviceText(
  { reason, hotShardKey }: SplitAdvice,
  { database, shard, settings }: {
    database: string;
    shard: number;
    settings: SplitSettings;
  },
): string | undefined {
  if (reason === null) return undefined;
  const problem = reason === "busy"
    ? `needs more than ${settings.busyShardPercent} % of a CPU core`
    : `is larger than ${
      formatCount(Math.floor(settings.largeShardBytes / MIB))
    } MiB`;
  const cause = reason === "busy"
    ? "most requests are for"
    : "most of its data has";
  return hotShardKey === null
    ? `${problem}; split it with dkv database split ${database} --shard ${shard}`
    : `${problem}, but ${cause} one shard key, which can't be split`;
}
