/**
 * Keeps a node within its memory. Keys and values are on disk, and their caches have a budget
 * (`store/lsm/memory.ts`). Two limits cover the rest:
 *
 * - Each message of a queue has a small part that stays in memory, its _head_
 *   (`store/queues/head.ts`). If the heads have taken their share, the node refuses new messages.
 * - If the whole process is nearly too large, the node first shrinks these caches, and collects
 *   garbage. If that isn't enough, it refuses all writes that add data.
 *
 * The node refuses only its own clients, and still applies the log, so it never falls behind.
 *
 * Without these limits, the kernel would kill the node without warning. The nodes of the other
 * replicas would die, too, because they have the same data.
 *
 * The node collects garbage sooner above three quarters of its memory, and refuses writes above
 * seven eighths. Messages also take at most half of V8's heap limit.
 *
 * @module
 */

import { LIMITS, MIB } from "../../base/limits.ts";
import type { Logger } from "../../base/monitoring/log.ts";
import type { IndexMemory } from "../../store/lsm/memory.ts";

/** The heads of messages may take this share of V8's heap limit. */
const HEADS_HEAP_PART = 1 / 2;
/** The headroom: the share of the memory for heads that a restore leaves to programs. */
const HEADROOM_PART = 1 / 10;
/** About how much memory a busy node takes without any keys. */
const RUNTIME_BYTES = 192 * MIB;
/** Shares of the memory of the process. */
const PROCESS_PARTS = {
  /** The share for the key indexes and cached values, after `RUNTIME_BYTES` is subtracted. */
  index: 1 / 4,
  /** Likewise for the heads of messages. The rest is for buffers, garbage and all other state. */
  heads: 1 / 4,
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
   * If the heap and SQLite's caches take less than this share, the process only looks large: the C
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

/** The budget for the memtables, the cached pages and the cached values of a process. */
export function keyIndexBytesMax(
  { bytesMax, heapBytesMax }: ProcessMemory,
): number {
  return Math.floor(
    Math.min(PROCESS_PARTS.index * (bytesMax - RUNTIME_BYTES), heapBytesMax),
  );
}

interface NodeMemoryOptions {
  /**
   * The memory that the heads of messages take now, in all replicas, and in the copies of shards
   * that are about to split.
   */
  readonly headBytes: () => number;
  readonly replicaCount: () => number;
  readonly keyIndexes: IndexMemory;
  /** Default: no limits. */
  readonly process?: ProcessMemory | undefined;
  readonly logger: Logger;
}

/** Why a node refuses some writes. */
export interface MemoryRefusal {
  readonly text: string;
  /**
   * Listeners and their commits may exceed the limit by a margin, so that a backlog of messages can
   * drain. True if even that margin is used up.
   */
  readonly isMarginUsedUp: boolean;
}

export class NodeMemory {
  readonly keyIndexes: Pick<
    IndexMemory,
    "bytes" | "bytesMax" | "figures" | "mergedBytes" | "cacheMisses"
  >;
  readonly headBytesMax: number;
  /** Why the node refuses all writes that add data; null if it has memory for them. */
  refusal: MemoryRefusal | null = null;
  /** Why the node refuses new messages; null if their heads have room. */
  messageRefusal: MemoryRefusal | null = null;
  /** The process has at most this size, judging from its last measurement. */
  #rssBytesMax = Infinity;
  /** True if the last {@linkcode measure} found the process above the share `refuse`. */
  #isTooLarge = false;
  readonly #options: NodeMemoryOptions;
  /** Tells an operator how to raise `headBytesMax`. That depends on which limit is the lower. */
  readonly #remedy: string;
  /**
   * The smallest size of the heap and its buffers since this node last started a collection, which
   * estimates the live data. Also the number of ticks with short memory since then.
   */
  #collected = { bytes: 0, ticks: 0 };

  constructor(options: NodeMemoryOptions) {
    const { heapBytesMax = Infinity, bytesMax = Infinity } = options.process ??
      {};
    const byHeap = HEADS_HEAP_PART * heapBytesMax;
    const byProcess = PROCESS_PARTS.heads * (bytesMax - RUNTIME_BYTES);
    this.headBytesMax = Math.floor(Math.min(byHeap, byProcess));
    this.#remedy = byHeap < byProcess
      ? "raise the heap limit of V8"
      : "give the node more memory";
    this.keyIndexes = options.keyIndexes;
    this.#options = options;
  }

  /** The memory that the heads of messages take now. */
  get headBytes(): number {
    return this.#options.headBytes();
  }

  /** True if the node is still some way from refusing messages. */
  get hasHeadroom(): boolean {
    return this.refusal === null &&
      this.headBytes < (1 - HEADROOM_PART) * this.headBytesMax;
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
    const { rss, heapBytes } = this.#usageOf(process);
    this.#rssBytesMax = rss;
    const collected = this.#collected;
    collected.bytes = Math.min(collected.bytes, heapBytes);
    if (rss < collectBytes) return;
    const grownBytes = heapBytes - collected.bytes;
    const isDue = grownBytes >= PROCESS_PARTS.garbage * process.bytesMax ||
      (++collected.ticks >= RECOVERY_TICKS && this.refusal !== null);
    if (isDue) this.#collectGarbage(process);
  }

  /** Decides which writes the node refuses. Call it about twice a second. */
  measure(): void {
    const { process } = this.#options;
    const { refusal, messageRefusal } = this;
    // Cached values and cached pages share one budget, and a part of it is reserved for values.
    // Values may have filled that part, while the pages haven't shrunk because no page was added.
    this.#options.keyIndexes.shrinkCache();
    this.refusal = process === undefined ? null : this.#measureProcess(process);
    this.messageRefusal = this.#measureHeads();
    this.#logChange("writes", { before: refusal, now: this.refusal });
    this.#logChange("messages", {
      before: messageRefusal,
      now: this.messageRefusal,
    });
  }

  #measureHeads(): MemoryRefusal | null {
    const { headBytes, headBytesMax } = this;
    if (headBytes < headBytesMax) return null;
    return {
      text:
        `The messages of queues take ${headBytes} bytes of memory on this node, at most ` +
        `${headBytesMax}. Run or delete some messages, or ${this.#remedy}`,
      isMarginUsedUp: headBytes >= headBytesMax + LIMITS.listenerMarginBytes,
    };
  }

  /**
   * Refuses writes if the whole process is too large. Leases, sessions and watches have limits for
   * each database, but only this check limits their sum over all databases.
   */
  #measureProcess(process: ProcessMemory): MemoryRefusal | null {
    const { keyIndexes, replicaCount } = this.#options;
    const { bytesMax } = process;
    const refusedBytes = Math.floor(PROCESS_PARTS.refuse * bytesMax);
    const { rss, heapBytes } = this.#usageOf(process);
    const usedBytes = Math.min(this.#collected.bytes, heapBytes) +
      replicaCount() * LIMITS.groupCacheBytes;
    const onlyLooksLarge = usedBytes < PROCESS_PARTS.used * bytesMax;
    const roomBytes = onlyLooksLarge ? Infinity : refusedBytes - rss;
    // With `isTight`, the caches use only a part of their budget. They get the rest back once the
    // whole budget fits below the limit, so that their growth alone can't exceed the limit again.
    if (roomBytes > keyIndexes.bytesMax && keyIndexes.isTight) {
      keyIndexes.isTight = false;
      keyIndexes.shrinkCache();
    }
    const wasTooLarge = this.#isTooLarge;
    this.#isTooLarge = roomBytes <= 0;
    if (!this.#isTooLarge) return null;
    if (!wasTooLarge) {
      keyIndexes.isTight = true;
      keyIndexes.shrinkCache();
      this.#collectGarbage(process);
      return null; // The next measurement shows whether that was enough.
    }
    return {
      text:
        `The process takes ${rss} bytes of memory on this node, at most ${refusedBytes} of its ` +
        `${bytesMax}. Delete messages, leases or databases, or give the node more memory`,
      isMarginUsedUp: rss >= refusedBytes + LIMITS.listenerMarginBytes,
    };
  }

  /** The size of the process, and of its heap with all buffers but the caches. */
  #usageOf(process: ProcessMemory): { rss: number; heapBytes: number } {
    const { rss, heapUsed, external } = process.usage();
    const { cache, values, batches } = this.#options.keyIndexes;
    const cachedBytes = cache.bytes + values.bytes + batches.bytes;
    return { rss, heapBytes: heapUsed + external - cachedBytes };
  }

  #collectGarbage(process: ProcessMemory): void {
    process.collectGarbage();
    this.#collected = { bytes: Infinity, ticks: 0 };
  }

  #logChange(
    what: string,
    { before, now }: Record<"before" | "now", MemoryRefusal | null>,
  ): void {
    const { logger } = this.#options;
    if (now !== null && before === null) {
      logger.warn(`refusing ${what}`, { reason: now.text });
    } else if (now === null && before !== null) {
      logger.info(`the memory has room again: accepting ${what}`);
    }
  }
}
