/**
 * After a split, a shard still holds keys, indexes and queues that another shard now owns. This
 * module deletes that "foreign" state.
 *
 * The leader proposes one bounded step after the other (`cluster/group/trim_steps.ts`). The
 * cursor in the store's state says where the next step begins. It is empty at first, and then has
 * one digit for the kind of state (`store/kinds.ts`), followed by that kind's own cursor.
 *
 * Reads are filtered at every revision, so these deletes reach no watch, diff or revert. They don't
 * count as changes that a watch would miss if it starts at a compacted revision. The shard counts
 * their revisions in `trimRevisions`, so that they don't use up `historyRevisionsMax`, the limit on
 * the length of the history. A response that announces more entries is never empty, so a page of
 * foreign keys doesn't end a list.
 *
 * The numbers of keys and messages in the status leave the foreign state out, and are estimates at
 * first (`store/usage.ts`), while `count` is exact. Foreign leases stay as empty rows until they
 * expire.
 *
 * @see docs/decisions.md#a-shard-splits-by-copying-itself
 * @module
 */

import type { Mutable } from "../../base/encoding/protobuf.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { INITIAL_WIDTH } from "../../proto/formats/shard_layout.ts";
import { type KeyFilter, type Ownership, widthOf } from "../ownership.ts";
import type { Key } from "../range.ts";
import type { StoreState } from "../rows.ts";
import type { StateKind } from "../state_kind.ts";
import type { Digest } from "../verification/digest.ts";
import type { Mvcc } from "../versions/mvcc.ts";

/** What {@linkcode Trimming} needs from the store. */
export interface TrimmingNeeds {
  readonly state: Mutable<Pick<StoreState, "shard">>;
  readonly digest: Digest;
  readonly ownership: Pick<Ownership, "shard" | "currentFilter">;
  readonly mvcc: Pick<Mvcc, "revision">;
  readonly kinds: readonly StateKind[];
}

export class Trimming {
  readonly #store: TrimmingNeeds;

  constructor(store: TrimmingNeeds) {
    this.#store = store;
  }

  /**
   * Call at the end of a restore. The backup of a shard that has split may have foreign state, and
   * a restore loads all of it. Only a split makes a shard's range narrower than `INITIAL_WIDTH`.
   */
  restored(): void {
    const { state, ownership: { shard } } = this.#store;
    if (shard === null || widthOf(shard.range) === INITIAL_WIDTH) return;
    state.shard = { ...shard, trimCursor: "" };
  }

  /**
   * Makes the next step. Does nothing if the shard has split again since the leader proposed the
   * step, because a step clears `handover`, which tells the replicas to create the new shard, and
   * that shard may not exist yet.
   *
   * @param shardsMin The shard's `shardsMin` when the leader proposed the step. Each split of the
   *   shard raises that number, so a difference reveals a later split.
   */
  *advance(shardsMin: number): Steps<void> {
    const { state, digest, mvcc, ownership } = this.#store;
    const { shard, currentFilter: isOwned } = ownership;
    if (isOwned === null || shard?.shardsMin !== shardsMin) return;
    const revisionBefore = mvcc.revision;
    const trimCursor = yield* this.#trim(isOwned, shard.trimCursor!);
    // Reads of revisions before `trimmedRevision` must still filter out the foreign keys.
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

  /** Lets the kind at the cursor make a step. Returns the next cursor, or null at the end. */
  *#trim(isOwned: KeyFilter, cursor: Key): Steps<Key | null> {
    const phases = this.#store.kinds.flatMap(({ trim }) => trim ?? []);
    const phase = Number(cursor[0] ?? 0);
    const next = yield* phases[phase]!(isOwned, cursor.slice(1));
    if (next !== null) return `${phase}${next}`;
    return phase + 1 < phases.length ? `${phase + 1}` : null;
  }
}
