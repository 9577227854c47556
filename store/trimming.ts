/**
 * After a split, a shard still holds keys, indexes and queues that another shard now owns. This
 * module deletes that "foreign" state.
 *
 * The leader proposes one bounded step after the other (`cluster/group/trim_steps.ts`). The
 * cursor in the store's state says where the next step begins:
 *
 * ```text
 *   ""          drop the foreign indexes, so that no entry outlives its record
 *   "q" NAME    remove the foreign queues from this name on
 *   "k" KEY     delete the foreign keys from this key on: first data, then locks
 * ```
 *
 * Foreign leases just expire, because nobody can renew them.
 *
 * @see docs/decisions.md#a-shard-splits-by-copying-itself
 * @module
 */

import { KIB } from "../base/limits.ts";
import type { Mutable } from "../base/protobuf.ts";
import type { Steps } from "../base/scheduler.ts";
import { bookkeepingKey, isBookkeeping } from "../proto/formats/bookkeeping.ts";
import { INITIAL_WIDTH } from "../proto/formats/shard_layout.ts";
import type { Digest } from "./digest.ts";
import type { Keys } from "./keys.ts";
import type { Mvcc } from "./mvcc.ts";
import { type KeyFilter, type Ownership, widthOf } from "./ownership.ts";
import type { MessageIndex } from "./queues/message_index.ts";
import type { Queues } from "./queues/queues.ts";
import type { Key } from "./range.ts";
import type { StoreState } from "./rows.ts";
import type { Definitions } from "./indexes/definitions.ts";
import type { IndexLifecycle } from "./indexes/lifecycle.ts";

/** A step looks at this many keys or queues at most. */
const VISITS_MAX = 2000;
/** A step ends when it has deleted this many keys or messages, or keys of this total size. */
const DELETES_MAX = 500;
const DELETED_BYTES_MAX = 256 * KIB;

/** The first character of the cursor in each phase but the first. */
const PHASE = { queues: "q", keys: "k" } as const;
const FIRST_LOCK = bookkeepingKey("lock", "");

/** What {@linkcode Trimming} needs from the store. */
export interface TrimmingNeeds {
  readonly state: Mutable<Pick<StoreState, "shard">>;
  readonly digest: Digest;
  readonly ownership: Pick<Ownership, "shard" | "currentFilter">;
  readonly mvcc: Pick<Mvcc, "revision" | "visit">;
  readonly keys: Pick<Keys, "pace" | "delete">;
  readonly queues: Pick<Queues, "discard">;
  readonly messageIndex: Pick<MessageIndex, "names">;
  readonly indexDefinitions: Pick<Definitions, "all">;
  readonly indexLifecycle: Pick<
    IndexLifecycle,
    "drop" | "advance" | "hasDiscarded"
  >;
}

export class Trimming {
  readonly #store: TrimmingNeeds;

  constructor(store: TrimmingNeeds) {
    this.#store = store;
  }

  /**
   * Call at the end of a restore. The backup of a shard that has split may have foreign state, and
   * a restore loads all of it.
   */
  restored(): void {
    const { state, ownership: { shard } } = this.#store;
    if (shard === null || widthOf(shard.range) === INITIAL_WIDTH) return;
    state.shard = { ...shard, trimCursor: "" };
  }

  /**
   * Makes the next step. Does nothing if the shard has split again since the leader proposed the
   * step, because a step ends the handover to the new shard, which may not exist yet.
   */
  *advance(shardsMin: number): Steps<void> {
    const { state, digest, mvcc, ownership } = this.#store;
    const { shard, currentFilter: isOwned } = ownership;
    if (isOwned === null || shard?.shardsMin !== shardsMin) return;
    const cursor = shard.trimCursor!;
    const revisionBefore = mvcc.revision;
    const trimCursor = cursor === ""
      ? yield* this.#trimIndexes(isOwned)
      : cursor.startsWith(PHASE.queues)
      ? yield* this.#trimQueues(cursor.slice(1), isOwned)
      : yield* this.#trimKeys(cursor.slice(1), isOwned);
    const trimmedRevision = trimCursor === null
      ? mvcc.revision
      : shard.trimmedRevision;
    const trimRevisions = (shard.trimRevisions ?? 0) + mvcc.revision -
      revisionBefore;
    state.shard = {
      ...shard,
      handover: null,
      trimCursor,
      trimmedRevision,
      trimRevisions,
    };
    digest.tag("trimStep");
    digest.text(trimCursor ?? "end");
  }

  /** Drops a foreign index, or deletes entries of a dropped index. Returns the next cursor. */
  *#trimIndexes(isOwned: KeyFilter): Steps<Key> {
    const { indexDefinitions, indexLifecycle } = this.#store;
    const foreign = indexDefinitions.all()
      .find(({ index }) => !isOwned(index.prefix));
    if (foreign !== undefined) yield* indexLifecycle.drop(foreign);
    else if (!indexLifecycle.hasDiscarded) return PHASE.queues;
    else yield* indexLifecycle.advance({ isFull: true });
    return "";
  }

  /** Removes foreign queues from the name `start` on. Returns the next cursor. */
  *#trimQueues(start: Key, isOwned: KeyFilter): Steps<Key> {
    const { messageIndex, queues, keys: { pace } } = this.#store;
    let visited = 0;
    let deleted = 0;
    for (const name of messageIndex.names(start)) {
      if (++visited > VISITS_MAX) return PHASE.queues + name;
      if (isOwned(name)) continue;
      for (let count = 1; count > 0; deleted += count) {
        if (deleted >= DELETES_MAX) return PHASE.queues + name;
        while (!pace.take()) yield;
        count = queues.discard(name);
        pace.spend(count);
      }
    }
    return PHASE.keys;
  }

  /** Deletes foreign keys from `start` on. Returns the next cursor; null after the last key. */
  *#trimKeys(start: Key, isOwned: KeyFilter): Steps<Key | null> {
    const { mvcc, keys } = this.#store;
    const foreign: Key[] = [];
    let visited = 0;
    let bytes = 0;
    // A range without an end stops at the end of the data, or at the end of the locks.
    let next = isBookkeeping(start) ? null : FIRST_LOCK;
    mvcc.visit({ start, end: null }, ({ key }) => {
      const isOver = ++visited > VISITS_MAX || foreign.length === DELETES_MAX ||
        bytes >= DELETED_BYTES_MAX;
      if (isOver) next = key;
      else if (!isOwned(key)) {
        foreign.push(key);
        bytes += key.length;
      }
      return !isOver;
    });
    const revision = mvcc.revision + 1;
    for (const key of foreign) {
      while (!keys.pace.take()) yield;
      keys.delete(key, revision);
    }
    return next === null ? null : PHASE.keys + next;
  }
}
