/**
 * Frees the disk space of one replica. Each replica does that by itself, since no client can see
 * the difference. It drops applied entries from the Raft log (`log_retention.ts`), removes the rows
 * of compacted versions (`compaction.ts`), and lets the key index merge its layers, which drops
 * these versions there, too.
 *
 * The less room the disk has (`../disk/room.ts`), the less this work waits. The rules of each level
 * also apply at the later levels:
 *
 * ```text
 *   limited   After an operator's compaction, the removal begins at once and runs at full speed.
 *             The key index then drops the removed versions, without waiting for later writes.
 *   tight     Every removal begins at once and runs at full speed. Pins and holds give way, and
 *             less of the log stays.
 *   full      After any compaction, the key index drops the removed versions without waiting.
 *             A full backup's pin keeps no rows, and no longer keeps the timeline and the message
 *             log from being shortened.
 * ```
 *
 * @module
 */

import type { Settings } from "../../base/config.ts";
import { LIMITS } from "../../base/limits.ts";
import type { KeepLog } from "../../proto/generated/peer.ts";
import type { Input } from "../../replicate/effect.ts";
import { membersOf } from "../../replicate/members.ts";
import type { Index, MemberId } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import type { Store } from "../../store.ts";
import { EMPTY_STATE } from "../../store/rows.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";
import { mergeInBackground } from "./background_merge.ts";
import {
  type CompactableStore,
  hasCompactedRows,
  RowRemoval,
  type Shortage,
} from "./compaction.ts";
import type { GroupClock } from "./group_clock.ts";
import type { GroupOutputs } from "./group_options.ts";
import type { Jobs } from "./jobs.ts";
import type { LogClock } from "./log_clock.ts";
import { LogRetention } from "./log_retention.ts";

/**
 * A replica has spare time after a period of this many ticks with fewer than this many new
 * versions.
 */
const QUIET_PERIOD = { ticks: 20, versions: 1000 } as const;

export interface HousekeepingOptions {
  readonly member: MemberId;
  readonly settings: Pick<Settings, "historyMs" | "catchUpEntries">;
  readonly core: Pick<
    ReplicaStatus,
    | "role"
    | "term"
    | "configuration"
    | "firstIndex"
    | "stableIndex"
    | "progress"
  >;
  readonly store: () => CompactableStore & Pick<Store, "ownership" | "merges">;
  readonly disk: ReplicaStorage;
  readonly clock: Pick<GroupClock, "ticks" | "wallMs">;
  readonly logClock: Pick<LogClock, "timeMs">;
  readonly jobs: Pick<Jobs, "run">;
  readonly outputs: Pick<
    GroupOutputs,
    | "send"
    | "diskRoom"
    | "isSplitFinished"
    | "standbyIndex"
  >;
  /** True if the database has a quota of bytes. */
  readonly hasBytesQuota: () => boolean;
  /** True if the data has nearly reached that quota. */
  readonly isQuotaTight: () => boolean;
  /** Gives an input to the Raft core, and performs its effects. */
  readonly step: (input: Input) => void;
}

/** Removes what a replica no longer needs from its disk. */
export class Housekeeping {
  readonly rowRemoval: RowRemoval;
  readonly #options: HousekeepingOptions;
  readonly #logRetention = new LogRetention();
  /** When the current {@linkcode QUIET_PERIOD} began, and the number of written versions then. */
  #period = { tick: 0, versions: 0 };

  constructor(options: HousekeepingOptions) {
    this.#options = options;
    this.rowRemoval = new RowRemoval(options.settings.historyMs);
  }

  /**
   * What the replica is about to run out of; null if it has room. Readers must give way while
   * writes are still accepted, because it takes a moment until their space is free.
   */
  get shortage(): Shortage | null {
    const { outputs, isQuotaTight } = this.#options;
    if (outputs.diskRoom().is("tight")) return "disk";
    return isQuotaTight() ? "quota" : null;
  }

  /** Keeps the log entries that follow the snapshot of a member, for a while. */
  keepLog({ member, index }: KeepLog): void {
    const { core, clock } = this.#options;
    if (!membersOf(core.configuration).includes(member)) return;
    this.#logRetention.claim(member, { index, tick: clock.ticks });
  }

  /** Asks the other replicas to keep these entries, since any of them may be the next leader. */
  askToKeepLog(kept: KeepLog): void {
    const { core: { configuration, term }, member: from, outputs } =
      this.#options;
    for (const to of membersOf(configuration)) {
      if (to === from || to === kept.member) continue;
      outputs.send({ type: "keepLog", from, to, term, ...kept });
    }
  }

  /**
   * True if the log has grown so large that entries after an unfinished split were dropped. Until
   * the split is finished, the leader must then send no snapshot. A follower that has stored the
   * split entry would skip it with the snapshot, and so make no copy for the new shard, which might
   * then exist on the leader's node alone.
   */
  get hasDroppedSplit(): boolean {
    return this.#options.disk.firstIndex > this.#unfinishedSplitIndex + 1;
  }

  /** The index of the last split, until a majority has the new shard; otherwise Infinity. */
  get #unfinishedSplitIndex(): Index {
    const { store, outputs } = this.#options;
    // `handover` has the log index of the shard's last split, and the group of the new shard.
    const handover = store().ownership.shard?.handover;
    if (!handover || outputs.isSplitFinished(handover.group)) return Infinity;
    return handover.index;
  }

  /**
   * Drops applied entries from the log, but keeps some for followers that are behind.
   *
   * A split keeps the entries that its standby still lacks. It also keeps the entries after its own
   * entry, until a majority has the new shard. All such entries are dropped nevertheless if the log
   * grows too large.
   *
   * A quiescent group never calls this method.
   */
  dropLog(): void {
    const { core, clock, disk, outputs, settings, step, store } = this.#options;
    disk.saveStoreState(store().state);
    disk.commitSoon();
    const unneeded = this.#logRetention.target(disk, {
      progress: core.progress(),
      entriesMax: settings.catchUpEntries,
      // Each index is Infinity if no split needs it.
      keptAfter: Math.min(outputs.standbyIndex(), this.#unfinishedSplitIndex),
      isTight: outputs.diskRoom().is("tight"),
      tick: clock.ticks,
    });
    // Only the leader knows whether a member is still catching up after its snapshot.
    if (core.role === "leader") {
      for (const kept of this.#logRetention.claims) this.askToKeepLog(kept);
    }
    const target = Math.min(unneeded, core.stableIndex);
    if (target < core.firstIndex) return;
    disk.dropEntries(target);
    step({ type: "compacted", index: target });
  }

  /**
   * Shortens the timeline and the message log (`../disk/message_log.ts`), and deletes one tick's
   * share of the compacted rows if they are due. Such a removal usually waits until it is worth its
   * cost, and may take many ticks. Call this method in every tick meanwhile.
   */
  removeRows(): void {
    const { disk, jobs, logClock, outputs, store } = this.#options;
    const { rowRemoval } = this;
    rowRemoval.timeMs = logClock.timeMs;
    rowRemoval.shortage = this.shortage;
    this.#pruneBackupLogs();
    if (hasCompactedRows(disk.storeState) && this.#isSpaceAwaited) {
      rowRemoval.force();
    }
    if (!rowRemoval.isDue(store())) return;
    let stepsLeft = rowRemoval.stepsInTick(store());
    jobs.run("removeRows", () => {
      const isDiskFull = outputs.diskRoom().is("full");
      // While a reader holds up SQLite's checkpoints, each commit would take more of the full disk.
      if (isDiskFull && disk.rows.commits.isWalPinned) return false;
      if (isDiskFull && disk.isCommitOverdue) disk.makeSpace();
      // Too many changes of the rows are uncommitted. A later tick continues after the commit.
      if (disk.rows.commits.isOverdue) return false;
      // Within a paused entry, nothing can be committed, and removed rows add to the entry's size.
      if (
        disk.isInEntry &&
        disk.rows.commits.entryBytes >= LIMITS.largeEntryBytes / 2
      ) return false;
      const hasMore = rowRemoval.step(store(), { isDiskFull });
      disk.saveStoreState(store().state);
      if (!hasMore && this.#isSpaceAwaited) this.#reclaim();
      return hasMore && (--stepsLeft > 0 || isDiskFull);
    });
  }

  /**
   * Continues the merges of the key index in the background; call it in every tick while a merge is
   * under way. Writes cause most merges. This method asks for further merges, for three reasons:
   *
   * - `purge`: a removed version has stayed in the key index for `purgeDelayMs`. However few such
   *   versions there are, all layers are merged, so that no deleted key stays on the disk for ever.
   * - `reclaim`: the disk is full. All layers are merged even if that frees only a little space.
   * - `consolidate`: the replica has spare time. Fewer layers make reads faster.
   */
  merge(): void {
    const { clock, disk, jobs, outputs, store } = this.#options;
    const { merges } = store();
    merges.purge({ nowMs: clock.wallMs, ms: LIMITS.purgeDelayMs });
    if (outputs.diskRoom().is("full")) this.#reclaim();
    else if (this.#endsQuietPeriod()) merges.consolidate();
    // `mergeAhead` makes one step of a merge, and returns false if there is no merge.
    if (merges.isMerging || merges.mergeAhead()) {
      jobs.run("merge", () => mergeInBackground(store().merges, disk));
    }
  }

  /** True if the disk is full, or if its space is scarce and an operator has compacted. */
  get #isSpaceAwaited(): boolean {
    const { disk: { storeState }, outputs } = this.#options;
    // `watchableRevision` is the revision of the last compaction that wasn't automatic.
    const isManual = storeState.watchableRevision >= storeState.compactRevision;
    return outputs.diskRoom().is(isManual ? "limited" : "full");
  }

  /**
   * Has the key index drop the removed versions, which otherwise only the merges of later writes
   * do. During a removal, that would merge the whole index again and again.
   */
  #reclaim(): void {
    const { disk, store } = this.#options;
    // `physicalPosition` is 0 unless a removal of compacted rows is under way.
    if (disk.storeState.physicalPosition === 0) store().merges.reclaim();
  }

  #endsQuietPeriod(): boolean {
    const { clock: { ticks }, store } = this.#options;
    const versions = store().merges.writtenVersions;
    const began = this.#period;
    if (ticks - began.tick < QUIET_PERIOD.ticks) return false;
    this.#period = { tick: ticks, versions };
    return versions - began.versions < QUIET_PERIOD.versions;
  }

  /**
   * Shortens the two logs from which incremental backups continue: the timeline, and the message
   * log, which has the changes of the messages of queues.
   */
  #pruneBackupLogs(): void {
    const { disk, logClock, outputs, settings, store } = this.#options;
    const timeMs = logClock.timeMs - settings.historyMs;
    const isDiskFull = outputs.diskRoom().is("full");
    // A full backup needs all changes of messages and TTLs since it began, however many they are.
    if (this.rowRemoval.areAllRowsPinned && !isDiskFull) return;
    // `physicalRevision` is the compact revision up to which rows are gone, or are being removed.
    const { physicalRevision: revision, compactRevision } = store().state;
    // A hold keeps revisions beyond `historyMs`, and their times must stay with them. The revision
    // of an empty store is left out, or a store without writes would keep its whole timeline.
    const keptAfterRevision = Math.max(compactRevision, EMPTY_STATE.revision);
    disk.rows.pruneTimeline(
      { revision, timeMs, keptAfterRevision },
      { isDiskFull, hasQuota: this.#options.hasBytesQuota() },
    );
    disk.rows.messages.pruneLog({
      timeMs,
      isDiskTight: outputs.diskRoom().is("tight"),
    });
  }
}
