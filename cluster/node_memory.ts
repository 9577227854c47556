/**
 * Keeps a node within its memory: the key indexes of all its replicas, and the whole process.
 * Beyond either limit, the node refuses the writes of its clients that would add keys or versions.
 * It still applies the log, so it never falls behind.
 *
 * The kernel would kill the node without warning, and the other replicas with it, because they have
 * the same data.
 *
 * @module
 */

import type { Settings } from "../base/config.ts";
import { LIMITS, MIB } from "../base/limits.ts";
import type { Logger } from "../base/log.ts";
import type { IndexWork } from "../store/indexes/lifecycle.ts";
import type { DormantTotals } from "./dormancy.ts";

/**
 * The key indexes may take this share of V8's heap limit. An index keeps long keys on the heap, so
 * with such keys, nearly all of its memory counts toward that limit.
 */
const HEAP_PART = 3 / 4;
/**
 * Once the indexes take this share of their limit, replicas remove compacted versions sooner: as
 * soon as they have `TIGHT_ROWS_PER_KEY` of them for each key. Otherwise, versions that nobody can
 * read any more could make the node refuse writes.
 */
const TIGHT_PART = 3 / 4;
const TIGHT_ROWS_PER_KEY = 1 / 8;
/**
 * The headroom: the memory for keys that bulk work, such as a restore or the build of a secondary
 * index, leaves to programs. It is `part` of the limit. All replicas may take a step at the same
 * time, so it is at least `stepBytes` for each replica that takes steps, up to `partMax` of the
 * limit.
 */
const HEADROOM = { part: 1 / 10, stepBytes: 1 * MIB, partMax: 1 / 2 } as const;
/** About how much memory a busy node takes without any keys. */
const RUNTIME_BYTES = 192 * MIB;
/** Shares of the memory of the process. */
const PROCESS_PARTS = {
  /**
   * The share for the key indexes, after `RUNTIME_BYTES` is subtracted. The rest is for buffers,
   * garbage, and the copies that hash tables need while they grow.
   */
  index: 1 / 4,
  /**
   * Above this share, the node starts garbage collections itself. V8 would start them too late,
   * because it sizes its heap by the memory of the machine, not by the limit of the container.
   */
  collect: 3 / 4,
  /** How much the heap may grow between two such collections. */
  garbage: 1 / 16,
  /**
   * Above this share, the node refuses writes, unless its data takes less than the share `used`.
   */
  refuse: 7 / 8,
  /**
   * If the heap and the caches take less than this share, the process only looks large: the C
   * library is keeping memory that was freed. New writes reuse that memory, so they are accepted.
   */
  used: 1 / 3,
} as const;
/** A node that refuses writes collects garbage this often, even if its heap doesn't grow. */
const RECOVERY_TICKS = 200;
/**
 * A process grows by less than this in one tick. Measuring its size takes six system calls, so the
 * node leaves out the ticks in which it can't have reached a threshold.
 */
const GROWTH_BYTES_MAX = 128 * MIB;

/** The memory of the process, in bytes. */
export interface ProcessMemory {
  /** The process is killed when it reaches this size. */
  readonly bytesMax: number;
  /** The process ends when its heap reaches this size. */
  readonly heapBytesMax: number;
  /** As `Deno.memoryUsage`. */
  usage(): { rss: number; heapUsed: number; external: number };
  collectGarbage(): void;
}

/** The budget for the memtables and the cached pages of all key indexes of a process. */
export function keyIndexBytesMax(
  { bytesMax, heapBytesMax }: ProcessMemory,
): number {
  return Math.floor(
    Math.min(PROCESS_PARTS.index * (bytesMax - RUNTIME_BYTES), heapBytesMax),
  );
}

/** A replica, as far as the memory of its key index goes. */
export interface IndexedReplica {
  /** About how much memory the keys and their history take. */
  readonly indexBytes: number;
  /** The builds and drops of secondary indexes. */
  readonly indexWork: Pick<IndexWork, "isUnfinished" | "dropBytes">;
  /** Makes the replica remove compacted versions as soon as it has this many for each key. */
  removeRowsFrom(rowsPerKey: number): void;
}

interface NodeMemoryOptions {
  readonly settings: Pick<Settings, "indexBytesMax">;
  /**
   * The current sums over the dormant replicas, which no method gets as an argument. Default: none.
   */
  readonly dormant?: DormantTotals;
  /** Default: no limits. */
  readonly process?: ProcessMemory | undefined;
  readonly logger: Logger;
}

export class NodeMemory {
  readonly indexBytesMax: number;
  /** The memory of all key indexes at the last measurement. */
  indexBytes = 0;
  /** Why the node refuses to add keys or versions; null if it has memory for them. */
  refusal: string | null = null;
  /** The process has at most this size, judging from its last measurement. */
  #rssBytesMax = Infinity;
  /** True if even the margin for listeners and their commits is used up. */
  isMarginUsedUp = false;
  readonly #options: NodeMemoryOptions;
  /** Tells an operator how to raise `indexBytesMax`. That depends on which limit is the lowest. */
  readonly #remedy: string;
  /**
   * The smallest size of the heap and its buffers since this node last started a collection, which
   * estimates the live data. Also the number of ticks with short memory since then.
   */
  #collected = { bytes: 0, ticks: 0 };

  constructor(options: NodeMemoryOptions) {
    const { heapBytesMax = Infinity, bytesMax = Infinity } = options.process ??
      {};
    const limits = [
      [options.settings.indexBytesMax, "raise the setting indexBytesMax"],
      [HEAP_PART * heapBytesMax, "raise the heap limit of V8"],
      [
        PROCESS_PARTS.index * (bytesMax - RUNTIME_BYTES),
        "give the node more memory",
      ],
    ] as const;
    const [bytes, remedy] = limits.reduce((a, b) => b[0] < a[0] ? b : a);
    this.indexBytesMax = Math.floor(bytes);
    this.#remedy = remedy;
    this.#options = options;
  }

  /** In how many ticks the process may be so large that it must collect garbage. */
  get ticksUntilDue(): number {
    const { process } = this.#options;
    if (process === undefined) return Infinity;
    const collectBytes = PROCESS_PARTS.collect * process.bytesMax;
    return Math.ceil((collectBytes - this.#rssBytesMax) / GROWTH_BYTES_MAX);
  }

  /** Collects garbage if memory is short. Call in every tick: large values make garbage fast. */
  tick(): void {
    const { process } = this.#options;
    if (process === undefined) return;
    const collectBytes = PROCESS_PARTS.collect * process.bytesMax;
    this.#rssBytesMax += GROWTH_BYTES_MAX;
    if (this.#rssBytesMax < collectBytes) return;
    const { rss, heapUsed, external } = process.usage();
    this.#rssBytesMax = rss;
    const collected = this.#collected;
    collected.bytes = Math.min(collected.bytes, heapUsed + external);
    if (rss < collectBytes) return;
    const grownBytes = heapUsed + external - collected.bytes;
    const isDue = grownBytes >= PROCESS_PARTS.garbage * process.bytesMax ||
      ++collected.ticks >= RECOVERY_TICKS && this.refusal !== null;
    if (!isDue) return;
    process.collectGarbage();
    this.#collected = { bytes: Infinity, ticks: 0 };
  }

  /**
   * Measures the indexes, decides whether the node refuses writes, and tells the replicas how soon
   * to remove compacted versions. Call it about twice a second.
   */
  measure(replicas: readonly IndexedReplica[]): void {
    const wasFull = this.refusal !== null;
    this.indexBytes = this.#indexBytesWith(replicas);
    const refusalWith = (marginBytes: number) =>
      this.#indexRefusal(marginBytes) ??
        this.#processRefusal(
          replicas.length + (this.#options.dormant?.count ?? 0),
          marginBytes,
        );
    const refusal = refusalWith(0);
    this.refusal = refusal;
    this.isMarginUsedUp = refusal !== null &&
      refusalWith(LIMITS.listenerMarginBytes) !== null;
    const { logger } = this.#options;
    if (refusal !== null && !wasFull) {
      logger.warn("refusing writes", { reason: refusal });
    } else if (refusal === null && wasFull) {
      logger.info("the keys fit in memory again: accepting writes");
    }
    const isTight = this.indexBytes >= TIGHT_PART * this.indexBytesMax;
    const rowsPerKey = refusal !== null ? 0 : isTight ? TIGHT_ROWS_PER_KEY : 1;
    for (const replica of replicas) replica.removeRowsFrom(rowsPerKey);
  }

  /**
   * True if the node is still some way from refusing writes. It measures anew, because bulk work
   * can fill the memory between two regular measurements.
   */
  hasHeadroom(replicas: readonly IndexedReplica[]): boolean {
    const { part, stepBytes, partMax } = HEADROOM;
    const bytesMax = this.indexBytesMax;
    const unfinished = replicas.map(({ indexWork }) => indexWork).filter((
      { isUnfinished },
    ) => isUnfinished);
    // An index that doesn't fit will be dropped, and a deleted entry first takes more memory.
    const dropBytes = unfinished.reduce(
      (sum, { dropBytes }) => sum + dropBytes,
      0,
    );
    const stepsBytes = Math.min(
      unfinished.length * stepBytes,
      partMax * bytesMax,
    );
    const headroomBytes = Math.max(part * bytesMax, stepsBytes);
    return this.refusal === null &&
      this.#indexBytesWith(replicas) + dropBytes + headroomBytes < bytesMax;
  }

  #indexBytesWith(awake: readonly IndexedReplica[]): number {
    return awake.reduce(
      (sum, { indexBytes }) => sum + indexBytes,
      this.#options.dormant?.indexBytes ?? 0,
    );
  }

  #indexRefusal(marginBytes: number): string | null {
    if (this.indexBytes < this.indexBytesMax + marginBytes) return null;
    return `The keys and their history take ${this.indexBytes} bytes of memory on this node, at most ` +
      `${this.indexBytesMax}. Delete keys and compact the history, or ${this.#remedy}`;
  }

  /**
   * Why the process as a whole has no memory for writes; null if it has. The limit of the indexes
   * isn't enough, because leases, sessions, watches and the caches of replicas take memory, too.
   */
  #processRefusal(replicas: number, marginBytes: number): string | null {
    const { process } = this.#options;
    if (process === undefined) return null;
    const { bytesMax } = process;
    const refusedBytes = Math.floor(PROCESS_PARTS.refuse * bytesMax);
    const { rss, heapUsed, external } = process.usage();
    const usedBytes = Math.min(this.#collected.bytes, heapUsed + external) +
      replicas * LIMITS.groupCacheBytes;
    if (
      rss < refusedBytes + marginBytes ||
      usedBytes < PROCESS_PARTS.used * bytesMax
    ) {
      return null;
    }
    return `The process takes ${rss} bytes of memory on this node, at most ${refusedBytes} of its ` +
      `${bytesMax}. Delete keys, leases or databases, or give the node more memory`;
  }
}
