/**
 * The disk work of a node that no client waits for: commits of the SQLite files, releasing the
 * journal, and noticing when the disk becomes full or has space again. `../disk/room.ts` defines
 * the levels of the disk's room. Each commit is a job of the scheduler. The commits of shards with
 * equal load are all due at once. Run in a row, they would block the node for so long that its
 * groups would elect other leaders.
 *
 * @module
 */

import { MIB } from "../../base/limits.ts";
import type { Logger } from "../../base/monitoring/log.ts";
import type { Scheduler } from "../../base/resources/scheduler.ts";
import type { GroupId } from "../../store/catalogue/catalogue.ts";
import type { ReplicaFiles } from "../disk/data_directory.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";
import { DiskRoom, ROOM_BYTES } from "../disk/room.ts";
import { hasCompactedRows } from "../group/compaction.ts";
import { journalBytesMax } from "../group/log_retention.ts";
import { defragment, type ReplicaWithFile } from "./defragment.ts";
import { FileShrinker, RETURNED_BYTES_MIN } from "./file_shrinker.ts";

/** What the regular checks of a node add up over its replicas; see `../replicas/`. */
export interface ReplicaSizes {
  /** The memory for the parts of queues' messages that stay in memory. */
  readonly headBytes: number;
  readonly fileBytes: number;
  /** About how much disk space the next commit of the SQLite file needs. */
  readonly pendingBytes: number;
}

/**
 * How often the groups that keep old parts of the journal from being deleted are asked to give them
 * up.
 */
const RELEASE_TICKS = 100;
/**
 * How often a node checks its free space at least, and how often a node with a full disk tries to
 * make space.
 */
const SPACE_RETRY_TICKS = 10;
/**
 * For this long after its disk became full, a node counts as about to be full again, and avoids
 * leading. Otherwise, leadership would move back and forth if the disk recovered only briefly.
 */
const FILLING_TICKS = 600;
/** A full disk can recover with this much more space than it had after `SETTLE_TICKS`. */
const GAINED_BYTES = 8 * MIB;
/**
 * A full disk must have had room for this long before it accepts writes again. Space also comes
 * free for moments, such as between the release of the reserve and the commit that needs it.
 */
const RECOVERY_TICKS = 20;
/**
 * For this long after the disk has become full, space comes free by itself: the pending commits
 * end, and the journal shrinks.
 */
const SETTLE_TICKS = 60;
/**
 * The uncommitted changes of all replicas may have this share of the node's memory. They take about
 * three times their size, in SQLite's pages and in the statements that the node keeps to repeat a
 * transaction (`../disk/redo_log.ts`).
 */
const UNCOMMITTED_PART = 1 / 64;
/**
 * The limit for the uncommitted changes on a tight disk. If another program takes the free space,
 * their commits come out of the reserve, and must leave its room for deletes. With many groups,
 * none of which is due for a commit by itself, the changes would otherwise take all of that room.
 */
const TIGHT_UNCOMMITTED_BYTES = 2 * MIB;

export interface DiskMaintenanceOptions {
  /** The path of the data directory, for messages. */
  readonly directory: string;
  readonly files: Pick<
    ReplicaFiles,
    "journal" | "spareBytes" | "reserve" | "indexMemory"
  >;
  readonly scheduler: Scheduler;
  /** The memory of the process. Default: no limit. */
  readonly memoryBytesMax?: number | undefined;
  /** Returns the running replicas that aren't dormant: idle, and without ticks. */
  readonly replicas: () => readonly ReplicaWithFile[];
  /** The other replicas. Default: none. */
  readonly dormant?: () => { readonly totals: ReplicaSizes; rouseAll(): void };
  /** True while an existing replica can't be opened for lack of space. */
  readonly isReplicaWaiting: () => boolean;
  /** True while a replica is being opened. */
  readonly isReplicaOpening: () => boolean;
  /** Asks these groups to give up their old records, so that the journal can shrink. */
  readonly releaseJournal: (holders: Iterable<GroupId>) => void;
  readonly logger: Pick<Logger, "info" | "warn">;
}

export class DiskMaintenance {
  readonly #options: DiskMaintenanceOptions;
  /** The replicas whose commit is waiting in the scheduler. */
  readonly #scheduled = new WeakSet<ReplicaWithFile>();
  readonly #shrinker: FileShrinker;
  #ticks = 0;
  /**
   * The space that would be free after all pending commits, with a whole reserve, as last measured.
   * Negative if the commits need a part of the reserve.
   */
  #spareBytes = Infinity;
  /** The space that would be free after these commits if the whole reserve were released. */
  #lastResortBytes = Infinity;
  #isFull = false;
  /** `#spareBytes`, but at least 0, as measured until `SETTLE_TICKS` after the disk became full. */
  #settledBytes = 0;
  /** When the disk last lacked the room to accept writes. */
  #lackTick = -Infinity;
  /** When the disk last became full. */
  #filledTick = -Infinity;

  constructor(options: DiskMaintenanceOptions) {
    this.#options = options;
    this.#shrinker = new FileShrinker(options.scheduler);
  }

  /** The room of the disk, by the last measurement of its free space. */
  get room(): DiskRoom {
    const { files, replicas } = this.#options;
    return DiskRoom.of({
      spareBytes: this.#spareBytes,
      lastResortBytes: this.#lastResortBytes,
      isFull: this.#isFull,
      isJournalExhausted: files.journal.exhausted,
      isFreeingSpace: () => this.isFreeingSpace,
      groups: () => replicas().length,
    });
  }

  /** Why this node refuses writes; null if it accepts them. */
  get writeRefusal(): string | null {
    return this.#isFull
      ? `no space left on the disk of ${this.#options.directory}`
      : null;
  }

  /** How large a file the disk can take now. */
  get snapshotRoomBytes(): number {
    const { spareBytes } = this.#options.files;
    // A process that may not ask for the free space only knows whether its writes have failed.
    const isFull = () => this.#options.replicas().some(({ disk }) => disk.full);
    return spareBytes === Infinity && isFull() ? 0 : spareBytes;
  }

  /** True if the disk has lately become full, so that it may soon be full again. */
  get isFilling(): boolean {
    return this.#ticks - this.#filledTick < FILLING_TICKS;
  }

  /** True while the disk is full, and the work after a compaction may still free some space. */
  get isFreeingSpace(): boolean {
    if (!this.#isFull) return false;
    const all = this.#options.replicas();
    return !all.some(({ disk }) => disk.rows.commits.isPostponed) &&
      all.some(isFreeingSpace);
  }

  /**
   * True if the disk is still some way from being full. It measures anew, because a restore writes
   * many megabytes in one tick.
   */
  hasHeadroom(): boolean {
    return !this.#isFull &&
      this.#options.files.spareBytes - this.#pendingBytes >=
        ROOM_BYTES.headroom;
  }

  /** True while the disk is full or may soon be, so that each tick must check its free space. */
  get mayFill(): boolean {
    // Until the first regular check, `#spareBytes` may not have been measured. Below `limited`, a
    // node that writes could fill the disk soon.
    const isAmple = this.#ticks > SPACE_RETRY_TICKS &&
      this.#spareBytes >= ROOM_BYTES.limited;
    return this.#isFull || this.#options.replicas()
      .some(({ disk }) => disk.full || (disk.dirty && !isAmple));
  }

  /**
   * Call on every tick.
   *
   * It does this in order:
   *
   * 1. It measures the free space: every `SPACE_RETRY_TICKS`, and on each tick while `mayFill`.
   * 2. Now and then, it asks the groups with old records in the journal to give those records up.
   * 3. If the replicas together have too many uncommitted changes, it makes their larger commits
   *    due.
   * 4. It schedules the commits that are due. On a full disk, it regularly schedules all commits.
   * 5. Unless the disk is full, it lets `FileShrinker` return free pages to the file system.
   */
  tick(): void {
    const all = this.#options.replicas();
    this.#ticks++;
    const isCheckDue = this.#ticks % SPACE_RETRY_TICKS === 0;
    const wasTight = this.room.is("tight");
    if (isCheckDue || this.mayFill) {
      this.#checkSpace(all);
    }
    const isTight = this.room.is("tight");
    // Large values can fill a tight disk before the next check is due.
    const isUrgent = isTight && (isCheckDue || !wasTight);
    if (this.#ticks % RELEASE_TICKS === 0 || isUrgent) {
      // All groups share the journal, so one old record of an idle group would keep a whole
      // segment, with the entries of all other groups, on the disk.
      const { journal } = this.#options.files;
      this.#options.releaseJournal(
        journal.holders(journalBytesMax(isTight)),
      );
    }
    this.#limitUncommitted(all);
    const isRetryDue = this.#isFull && isCheckDue;
    for (const replica of all) {
      if (isRetryDue || replica.disk.isCommitDue) this.#schedule(replica);
    }
    // On a full disk, writes wait for the space, so each commit returns space without pauses.
    if (!this.#isFull) this.#shrinker.tick(all, { isDiskTight: isTight });
  }

  /** True if {@linkcode onIdle} has anything to do. */
  hasIdleWork(replicas: readonly ReplicaWithFile[]): boolean {
    return replicas.some(({ disk }) => disk.rows.needsMaintenance);
  }

  /**
   * Writes the buffered rows of the replicas of the last cycle. Call it while no client is waiting,
   * so that no later write has to wait for this work.
   */
  onIdle(replicas: readonly ReplicaWithFile[]): void {
    for (const replica of replicas) {
      replica.guard(() => replica.disk.rows.maintain());
    }
  }

  /**
   * Deletes the compacted versions from the rows and key indexes of all replicas, and returns their
   * free pages to the file system.
   */
  async defragment(): Promise<void> {
    const { scheduler, dormant } = this.#options;
    const isDiskTight = () => this.room.is("tight");
    dormant?.().rouseAll();
    for (const replica of this.#options.replicas()) {
      await defragment(replica, { scheduler, isDiskTight });
    }
  }

  /** If all replicas together have too many changes, those above an equal share must commit. */
  #limitUncommitted(all: readonly ReplicaWithFile[]): void {
    const { memoryBytesMax = Infinity } = this.#options;
    const bytesMax = Math.min(
      UNCOMMITTED_PART * memoryBytesMax,
      this.room.is("tight") ? TIGHT_UNCOMMITTED_BYTES : Infinity,
    );
    const bytes = all.reduce(
      (sum, { disk }) => sum + disk.rows.commits.uncommittedBytes,
      0,
    );
    if (bytes <= bytesMax) return;
    for (const { disk } of all) {
      if (disk.rows.commits.uncommittedBytes > bytesMax / all.length) {
        disk.urgeCommit();
      }
    }
  }

  #schedule(replica: ReplicaWithFile): void {
    if (this.#scheduled.has(replica)) return;
    this.#scheduled.add(replica);
    // On a disk that is tight but not yet full, writes may use all of the node's time. They would
    // outrun commits with the priority "background", which only get a share of that time.
    const priority = this.room.level === "tight" ? "bulk" : "background";
    this.#options.scheduler.schedule(() => {
      let hasMore = false;
      replica.guard(() => hasMore = this.#commit(replica.disk));
      if (!hasMore) this.#scheduled.delete(replica);
      return hasMore;
    }, { priority });
  }

  /**
   * Commits a replica. On a tight disk, it also returns some free pages of the replica's file to
   * the file system. Returns true if the disk is full, and another call can return more pages.
   */
  #commit(disk: ReplicaStorage): boolean {
    if (!this.room.is("tight")) {
      disk.tryCommit();
      return false;
    }
    const freeBytes = disk.rows.file.freeBytes;
    disk.makeSpace();
    return this.#isFull && disk.rows.file.freeBytes < freeBytes;
  }

  /**
   * The space for the commits that are still to come. With many groups, they need more than the
   * reserve. If they failed, the journal could drop nothing, and deleting keys would free no space.
   */
  get #pendingBytes(): number {
    return this.#options.replicas().reduce(
      (sum, { disk }) => sum + disk.rows.commits.pendingBytes,
      this.#options.dormant?.().totals.pendingBytes ?? 0,
    );
  }

  /**
   * The space for the same commits on a full disk. There, each commit returns its write-ahead log
   * before the next one begins. So all files grow, but only the largest log counts.
   */
  get #pendingBytesIfFull(): number {
    const logsBytes = this.#options.replicas().map(({ disk: { rows } }) =>
      rows.commits.pendingBytes - rows.commits.uncommittedBytes
    );
    const allLogsBytes = logsBytes.reduce((sum, bytes) => sum + bytes, 0);
    return this.#pendingBytes - allLogsBytes + Math.max(0, ...logsBytes);
  }

  /**
   * Measures the free space, and decides whether the disk is full:
   *
   * - The disk becomes full at once if `#spareBytes` is below `ROOM_BYTES.full`, if the storage of
   *   a replica reports a full disk, or if an existing replica can't be opened for lack of space.
   * - The disk recovers when none of these reasons has held for `RECOVERY_TICKS`. While the disk is
   *   full, `#spareBytes` has a higher threshold: `ROOM_BYTES.recovered`, or `#settledBytes` plus
   *   `GAINED_BYTES` if that sum is lower.
   */
  #checkSpace(all: readonly ReplicaWithFile[]): void {
    const { files, isReplicaOpening, isReplicaWaiting, logger } = this.#options;
    // The file of an opening replica isn't counted yet, but its space must stay reserved.
    let dataBytes = this.#options.dormant?.().totals.fileBytes ?? 0;
    for (const replica of all) {
      replica.guard(() => dataBytes += replica.disk.rows.file.bytes);
    }
    files.reserve.provideFor(dataBytes, {
      mayShrink: () => !isReplicaOpening(),
    });
    this.#spareBytes = files.spareBytes - this.#pendingBytes;
    this.#lastResortBytes = files.reserve.roomBytes - this.#pendingBytesIfFull;
    files.indexMemory.diskRoomBytes = this.#lastResortBytes;
    if (this.#ticks - this.#filledTick <= SETTLE_TICKS) {
      this.#settledBytes = Math.max(0, this.#spareBytes);
    }
    const recoveredBytes = Math.min(
      ROOM_BYTES.recovered,
      this.#settledBytes + GAINED_BYTES,
    );
    const neededBytes = this.#isFull ? recoveredBytes : ROOM_BYTES.full;
    const lacksRoom = this.#spareBytes < neededBytes || isReplicaWaiting() ||
      all.some(({ disk }) => disk.full);
    if (lacksRoom) this.#lackTick = this.#ticks;
    const isFull = this.#ticks - this.#lackTick < RECOVERY_TICKS;
    if (isFull === this.#isFull) return;
    this.#isFull = isFull;
    if (isFull) {
      this.#filledTick = this.#ticks;
      logger.warn("the disk is full: refusing writes until it has space", {
        reserveLacksBytes: files.reserve.unclaimedBytes,
      });
    } else logger.info("the disk has space again: accepting writes");
  }
}

function isFreeingSpace({ disk, merges }: ReplicaWithFile): boolean {
  return hasCompactedRows(disk.storeState) || merges.isMerging ||
    (disk.full &&
      (disk.rows.commits.isWalPinned ||
        disk.rows.file.freeBytes >= RETURNED_BYTES_MIN));
}
