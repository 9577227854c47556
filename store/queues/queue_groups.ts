/**
 * Adds up the queues of all tenants for each declaration, so that lists and metrics needn't visit
 * 100,000 queues. Only readers use these sums, so they aren't a part of the replicated state. Here,
 * a "group" is the queues that one declaration covers, and not a Raft group.
 *
 * A change only marks its queue. Ticks and readers count the marked queues later, so a quick job is
 * usually gone before anybody counts it.
 *
 * @module
 */

import { ALL_MESSAGE_STATES } from "../../proto/formats/queue_path.ts";
import { isDeclaration } from "../../proto/formats/tenant.ts";
import { type Ownership, widthOf } from "../ownership.ts";
import type { Key } from "../range.ts";
import {
  compareTexts,
  type MessageState,
  newSortedSet,
  type SortedSet,
} from "./head.ts";
import type { QueueIndex } from "./queue_index.ts";

/** One step counts this many queues, in a few milliseconds. */
const STEP_QUEUES = 2000;

/** The numbers of messages in each state. */
export type MessageCounts = Record<MessageState, number>;

export function countsOf(queue: QueueIndex | undefined): MessageCounts {
  return {
    ready: queue?.count("ready") ?? 0,
    blocked: queue?.count("blocked") ?? 0,
    delayed: queue?.count("delayed") ?? 0,
    running: queue?.count("running") ?? 0,
    dead: queue?.count("dead") ?? 0,
    completed: queue?.count("completed") ?? 0,
  };
}

/** What an owned queue has added to the sums, when it was last counted. */
interface Share {
  /** Undefined if no declaration covers the queue. */
  readonly group: QueueGroup | undefined;
  readonly queue: Key;
  readonly counts: MessageCounts;
  readonly unfinished: number;
  readonly readySinceMs: number;
}

/** The sums over the queues and declarations that a reader doesn't list by name. */
export interface OtherQueues {
  readonly counts: MessageCounts;
  /** As in {@linkcode QueueGroup}, for the declarations. */
  readonly tenants: number;
  /** The queues and declarations whose ready messages have waited longest. */
  readonly waiting: readonly Key[];
}

/** The queues in this shard that one declaration covers, or that no declaration covers. */
export class QueueGroup {
  readonly counts: MessageCounts = countsOf(undefined);
  /** The number of tenants with messages that haven't completed. */
  tenants = 0;
  readonly #byWait = newSortedSet<Share>((a, b) =>
    a.readySinceMs - b.readySinceMs || compareTexts(a.queue, b.queue)
  );
  readonly #byDeadLetters = newSortedSet<Share>((a, b) =>
    b.counts.dead - a.counts.dead || compareTexts(a.queue, b.queue)
  );

  /** As in {@linkcode QueueIndex}. */
  get readySinceMs(): number {
    return this.#byWait.minKey()?.readySinceMs ?? Infinity;
  }

  /** The `count` queues with the most dead letters, and the `count` queues that wait longest. */
  backlogs(count: number): Key[] {
    const firstOf = (sorted: SortedSet<Share>) =>
      Iterator.from<Share>(sorted.keys()).take(count);
    const shares = [...firstOf(this.#byDeadLetters), ...firstOf(this.#byWait)];
    return Array.from(new Set(shares), ({ queue }) => queue);
  }

  /** The queues with ready messages, the longest wait first. */
  waiting(): IteratorObject<Share> {
    return Iterator.from<Share>(this.#byWait.keys());
  }

  add(share: Share): void {
    this.#count(share, 1);
    if (share.counts.ready > 0) this.#byWait.set(share, undefined);
    if (share.counts.dead > 0) this.#byDeadLetters.set(share, undefined);
  }

  remove(share: Share): void {
    this.#count(share, -1);
    if (share.counts.ready > 0) this.#byWait.delete(share);
    if (share.counts.dead > 0) this.#byDeadLetters.delete(share);
  }

  #count({ counts, unfinished }: Share, sign: 1 | -1): void {
    for (const state of ALL_MESSAGE_STATES) {
      this.counts[state] += sign * counts[state];
    }
    if (unfinished > 0) this.tenants += sign;
  }
}

export class QueueGroups {
  /** The messages of all owned queues that haven't completed. */
  unfinished = 0;
  /** By the path of the declaration. */
  readonly #groups = new Map<Key, QueueGroup>();
  /** The queues that have been counted. Null for a foreign queue. */
  readonly #shares = new Map<QueueIndex, Share | null>();
  /** The declarations, and the owned queues that no declaration covers. */
  readonly #ungrouped = newSortedSet<Key>(compareTexts);
  #ungroupedSums = new QueueGroup();
  /** The owned queues with dead letters, by the declaration that would cover them, and by name. */
  readonly #withDead = newSortedSet<Pick<QueueIndex, "declaration" | "queue">>((
    a,
    b,
  ) =>
    compareTexts(a.declaration ?? "", b.declaration ?? "") ||
    compareTexts(a.queue, b.queue)
  );
  readonly #changed = new Set<QueueIndex>();
  /** True if a declaration has come or gone, so that all queues must be counted again. */
  #isOutdated = false;
  /**
   * The number of hashes in the shard's range in the last step; 0 if the shard had no foreign
   * state. A split changes this number, and may make any queue foreign, so all are counted again.
   */
  #width = 0;

  /** Undefined unless the path is a declaration that exists. */
  of(path: Key): QueueGroup | undefined {
    return this.#groups.get(path);
  }

  /** The first declaration, or queue outside of all groups, from the name `start` on. */
  firstUngrouped(start: Key): Key | undefined {
    return this.#ungrouped.getPairOrNextHigher(start)?.[0];
  }

  /** A declaration's first queue with dead letters from the name `start` on, declared or not. */
  firstWithDead(declaration: Key, start: Key): Key | undefined {
    const [found] =
      this.#withDead.getPairOrNextHigher({ declaration, queue: start }) ?? [];
    return found?.declaration === declaration ? found.queue : undefined;
  }

  /**
   * Adds up all but the `listed` results of {@linkcode firstUngrouped}, without a visit to each
   * queue. Returns null if nothing else exists.
   */
  others(
    listed: readonly QueueIndex[],
    waitingMax: number,
  ): OtherQueues | null {
    if (listed.length === this.#ungrouped.size) return null;
    const names = new Set(listed.map(({ queue }) => queue));
    const counts = { ...this.#ungroupedSums.counts };
    for (const queue of listed) {
      const share = this.#shares.get(queue)!;
      for (const state of ALL_MESSAGE_STATES) {
        counts[state] -= share.counts[state];
      }
    }
    const waits: Pick<Share, "queue" | "readySinceMs">[] = this.#ungroupedSums
      .waiting().filter(({ queue }) => !names.has(queue)).take(waitingMax)
      .toArray();
    let tenants = 0;
    for (const [queue, group] of this.#groups) {
      if (names.has(queue)) continue;
      for (const state of ALL_MESSAGE_STATES) {
        counts[state] += group.counts[state];
      }
      tenants += group.tenants;
      const { readySinceMs } = group;
      if (group.counts.ready > 0) waits.push({ queue, readySinceMs });
    }
    waits.sort((a, b) => a.readySinceMs - b.readySinceMs);
    const waiting = waits.slice(0, waitingMax).map(({ queue }) => queue);
    return { counts, tenants, waiting };
  }

  /** Call after a queue was added or has changed. */
  markChanged(queue: QueueIndex): void {
    this.#changed.add(queue);
    if (!isDeclaration(queue.queue) || this.#groups.has(queue.queue)) return;
    this.#groups.set(queue.queue, new QueueGroup());
    this.#isOutdated = true;
  }

  remove(queue: QueueIndex): void {
    this.#changed.delete(queue);
    this.#uncount(queue);
    this.#shares.delete(queue);
    if (this.#groups.delete(queue.queue)) this.#isOutdated = true;
  }

  clear(): void {
    this.unfinished = 0;
    this.#groups.clear();
    this.#shares.clear();
    this.#ungrouped.clear();
    this.#ungroupedSums = new QueueGroup();
    this.#withDead.clear();
    this.#changed.clear();
  }

  /**
   * Counts some of the changed queues, and returns true if all answers are now exact. Foreign
   * queues don't count, or both successors of a split would report them.
   */
  advance(ownership: Pick<Ownership, "shard" | "currentFilter">): boolean {
    const isOwned = ownership.currentFilter;
    const width = isOwned === null ? 0 : widthOf(ownership.shard!.range);
    if (this.#isOutdated || width !== this.#width) {
      for (const queue of this.#shares.keys()) this.#changed.add(queue);
      this.#isOutdated = false;
      this.#width = width;
    }
    if (this.#changed.size === 0) return true;
    for (const queue of this.#changed.values().take(STEP_QUEUES)) {
      this.#changed.delete(queue);
      this.#uncount(queue);
      const isForeign = isOwned !== null && !isOwned(queue.queue);
      this.#shares.set(queue, isForeign ? null : this.#count(queue));
    }
    return this.#changed.size === 0;
  }

  #count(index: QueueIndex): Share {
    const { queue, declaration } = index;
    const group = declaration === null
      ? undefined
      : this.#groups.get(declaration);
    const share = {
      group,
      queue,
      counts: countsOf(index),
      unfinished: index.totals.unfinished,
      readySinceMs: index.readySinceMs,
    };
    this.unfinished += share.unfinished;
    if (share.counts.dead > 0) this.#withDead.set(index, undefined);
    (group ?? this.#ungroupedSums).add(share);
    if (!group) this.#ungrouped.set(queue, undefined);
    return share;
  }

  #uncount(queue: QueueIndex): void {
    const share = this.#shares.get(queue);
    if (!share) return;
    this.unfinished -= share.unfinished;
    if (share.counts.dead > 0) this.#withDead.delete(queue);
    (share.group ?? this.#ungroupedSums).remove(share);
    if (!share.group) this.#ungrouped.delete(queue.queue);
  }
}
