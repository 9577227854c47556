/**
 * Decides how much of its log a replica drops. `housekeeping.ts` regularly asks
 * `LogRetention.target`, whose docstring has the rules in order of precedence.
 *
 * Usually, only the newest applied entries stay in the log: at most `catchUpEntries`, and at most
 * `catchUpBytesMax`. Sending a snapshot may take longer than writing that many entries. The entries
 * after the snapshot would then be gone by the time it is installed, and the member would need one
 * snapshot after another. So the member's _claim_ keeps these entries.
 *
 * ```text
 *   ──[ dropped ········ | kept for the member ········ | kept for every follower ]── applied index
 *                snapshot was made here              the usual limit
 * ```
 *
 * 1. While the leader offers a snapshot, it calls `claim` again and again. It also asks the other
 *    replicas to do so, since any of them may be the next leader.
 * 2. Each time that the leader asks `target`, it repeats that request for each claim in `claims`. A
 *    follower ends a claim if no request has come for `FOLLOWER_CLAIM_TICKS_MAX`.
 * 3. The leader ends a claim once the member has reached the usual limit or has left the group, or
 *    after `CLAIM_TICKS_MAX` without progress and without a call of `claim`.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";
import type { Index, MemberId } from "../../replicate/message.ts";
import type { MemberProgress } from "../../replicate/status.ts";

/**
 * Once its snapshot has arrived, the leader stops keeping entries for a member that has made no
 * progress for this many ticks. The entries would only take space.
 */
const CLAIM_TICKS_MAX = 1200;

/** A follower stops keeping entries for a member this many ticks after it was last asked to. */
const FOLLOWER_CLAIM_TICKS_MAX = 300;

/**
 * A replica of this size takes seconds to load after a restart, in which a busy group writes more
 * than `catchUpEntries` entries. So while a member lags, only `catchUpBytesMax` limits the log of
 * such a replica. Otherwise, each restart would end with a snapshot, and a second load.
 */
const LARGE_REPLICA_BYTES = 256 * 1024 * 1024;

/** The bytes of log to keep on a nearly full disk. That is enough for running followers. */
const TIGHT_BYTES = 1024 * 1024;

/**
 * On a nearly full disk, a leader still keeps up to this many bytes for followers that respond but
 * lag. They would otherwise need a snapshot, for which the disks have no space. A replica keeps as
 * many bytes while it is copied for a snapshot or a split. The file of that copy may be the reason
 * why the disk is nearly full.
 */
const TIGHT_LAG_BYTES_MAX = 16 * 1024 * 1024;

/**
 * A group drops an applied entry once the journal has grown by this many bytes since the entry was
 * written. All groups of a node share the journal, so one old entry would keep much space in use.
 */
export function journalBytesMax(isTight: boolean): number {
  return isTight ? TIGHT_BYTES : LIMITS.logBytesMax;
}

/** What a leader knows about a follower. */
type FollowerProgress = Pick<MemberProgress, "match" | "isActive" | "state">;

/** What a {@linkcode LogRetention} needs to know about a replica's disk. */
export interface RetainedLog extends
  Pick<
    ReplicaStorage,
    "beforeNewest" | "outdatedIndex" | "firstIndex" | "logBytes"
  > {
  readonly storeState: { readonly appliedIndex: Index };
  readonly rows: { readonly file: { readonly bytes: number } };
}

/** The last entry that no responding follower needs, unless that follower lags too far. */
function beforeLagging(
  disk: RetainedLog,
  progress: ReadonlyMap<MemberId, FollowerProgress>,
): Index {
  const oldest = disk.beforeNewest({
    entriesMax: Infinity,
    bytesMax: TIGHT_LAG_BYTES_MAX,
  });
  return progress.values()
    .filter(({ match, isActive }) => isActive && match >= oldest)
    .reduce((index, { match }) => Math.min(index, match), Infinity);
}

/** The claims of one replica, and the rules for dropping its log. */
export class LogRetention {
  /** For each member: the index of its snapshot, and the last entry that it is known to have. */
  readonly #claims = new Map<
    MemberId,
    { index: Index; match: Index; renewedTick: number }
  >();

  /**
   * Keeps the entries after `index` for a member that is sent a snapshot at that index or later.
   */
  claim(
    member: MemberId,
    { index, tick }: { index: Index; tick: number },
  ): void {
    this.#claims.set(member, {
      index,
      match: index,
      renewedTick: tick,
    });
  }

  /** The members for which entries are kept, each with the index of its snapshot. */
  get claims(): { member: MemberId; index: Index }[] {
    return [...this.#claims].map(([member, { index }]) => ({ member, index }));
  }

  /**
   * The index up to which the log may be dropped. It also ends the claims that are over. Each rule
   * overrides the rules before it:
   *
   * 1. The usual limit: keep the newest `entriesMax` entries, and at most `catchUpBytesMax`, or
   *    `TIGHT_BYTES` on a tight disk. While a member of a large replica lags, only the bytes count.
   * 2. Keep the entries of each claim, and the entries after `keptAfter`. With a claim or with
   *    `keptAfter`, the replica counts as being _copied_.
   * 3. Drop the applied entries that are _outdated_: the journal has grown by more than
   *    `logBytesMax` since they were written. On a tight disk, that limit is `TIGHT_BYTES`, or
   *    `TIGHT_LAG_BYTES_MAX` for a replica that is being copied. The groups of a node share one
   *    journal, which frees its space from the oldest end. So the old entries of an idle group
   *    would keep the newer entries of all groups on disk.
   * 4. On a tight disk, keep the entries of the responding followers that lag by at most
   *    `TIGHT_LAG_BYTES_MAX`.
   *
   * If the log itself is larger than `logBytesMax`, two other rules replace rules 3 and 4:
   *
   * 5. Drop at least the oldest quarter of the applied entries, even if a member still needs them.
   * 6. Unless the disk is tight, drop only about a quarter of `LIMITS.logBytesMax` in one call.
   *    Deleting gigabytes of the journal at once would block the node.
   */
  target(
    disk: RetainedLog,
    { progress, entriesMax, keptAfter = Infinity, isTight, tick }: {
      /** What the leader knows about each member. Empty unless this replica leads. */
      progress: ReadonlyMap<MemberId, FollowerProgress>;
      entriesMax: number;
      /** The entries after this index are kept for a split, unless the log gets too large. */
      keptAfter?: Index;
      /** True if the disk is full or nearly full: then the cluster needs the space. */
      isTight: boolean;
      tick: number;
    },
  ): Index {
    const spaceBytes = isTight ? TIGHT_BYTES : Infinity;
    const bytesMax = Math.min(LIMITS.catchUpBytesMax, spaceBytes);
    // `beforeNewest` returns the index before the newest entries that fit into these limits.
    const usual = disk.beforeNewest({ entriesMax, bytesMax });
    const keepsMore = progress.values().some(({ match }) => match < usual) &&
      disk.rows.file.bytes >= LARGE_REPLICA_BYTES;
    const forLagging = keepsMore
      ? disk.beforeNewest({ entriesMax: Infinity, bytesMax })
      : usual;
    const forMembers = this.limit(forLagging, {
      matchOf: progress.size > 0
        ? (member) => progress.get(member)?.match
        : null,
      tick,
    });
    const target = Math.min(forMembers, keptAfter);
    const { firstIndex, storeState: { appliedIndex } } = disk;
    // The larger a replica is, the more is written while it is copied and loaded. With a fixed
    // limit, the copy of a large and busy replica would never catch up, and would be made again and
    // again.
    const isCopied = this.#claims.size > 0 || keptAfter < Infinity;
    const logBytesMax = isCopied && !isTight
      ? Math.max(LIMITS.logBytesMax, disk.rows.file.bytes)
      : LIMITS.logBytesMax;
    const tightBytes = isCopied ? TIGHT_LAG_BYTES_MAX : TIGHT_BYTES;
    const outdated = disk.outdatedIndex(isTight ? tightBytes : logBytesMax);
    if (disk.logBytes <= logBytesMax) {
      const unneeded = Math.max(target, Math.min(outdated, appliedIndex));
      return isTight
        ? Math.min(unneeded, beforeLagging(disk, progress))
        : unneeded;
    }
    const quarter = Math.floor((appliedIndex - firstIndex) / 4);
    const wanted = Math.max(target, firstIndex + quarter);
    if (isTight) return wanted;
    const restBytes = disk.logBytes - LIMITS.logBytesMax / 4;
    const rest = { entriesMax: Infinity, bytesMax: restBytes };
    return Math.min(wanted, disk.beforeNewest(rest));
  }

  /**
   * Lowers `target`, the index up to which the log would be dropped, to keep the entries that
   * members need after their snapshots. A member that has reached `target` needs no more
   * protection, because the entries after `target` are kept anyway.
   */
  limit(
    target: Index,
    { matchOf, tick }: {
      /**
       * The last entry that a member has; undefined if it is no longer a member. Null on a
       * follower, which doesn't know.
       */
      matchOf: ((member: MemberId) => Index | undefined) | null;
      tick: number;
    },
  ): Index {
    let limit = target;
    for (const [member, claim] of this.#claims) {
      const match = matchOf?.(member);
      if (match !== undefined && match > claim.match) {
        claim.match = match;
        claim.renewedTick = tick;
      }
      const ticks = tick - claim.renewedTick;
      const isOver = matchOf === null
        ? ticks > FOLLOWER_CLAIM_TICKS_MAX
        : match === undefined || match >= target || ticks > CLAIM_TICKS_MAX;
      if (isOver) this.#claims.delete(member);
      else limit = Math.min(limit, claim.index);
    }
    return limit;
  }
}
