/**
 * How much room a node's disk has, as one ordered value. As the free space shrinks, the node goes
 * through the levels of {@linkcode RoomLevel}.
 *
 * The footprint of a request says which space it needs (`store/users/footprint.ts`). A request that
 * only adds history and can recur, such as the failure of a job, may use 12 MiB of the reserve.
 * Failing jobs would otherwise use up the reserve, and the node couldn't commit the deletes that
 * free it. Deletes, the expiry, trimming and drops of indexes go on until 24 MiB are left, which a
 * compaction and a start need. `dkv reclaim` alternates them with compactions, and each of its
 * rounds may rewrite the whole file. A full disk starts no compaction by itself, because that would
 * discard history that nobody gave up. And the reserve can't cover the delete of all keys at once,
 * because it would be larger than the data.
 *
 * A replica can't refuse a log entry that doesn't fit. So log entries say how much one revision may
 * delete, and whether the disks or the quota are full. While they are full, the store keeps only
 * the beginning of a job's error, and sessions add only 2 MiB of results, besides the oldest result
 * of each client.
 *
 * On a full disk, the timeline grows by at most 256 KiB, and the log of the changes to the queues'
 * messages (`message_log.ts`) shrinks to 4 MiB. `dkv backup --follow` resumes from these two, so a
 * backup that is far behind must copy the whole group again.
 *
 * @module
 */

import { LIMITS, MIB } from "../../base/limits.ts";

const LEVELS = [
  "ample",
  "limited",
  "tight",
  "full",
  "reserveLow",
  "noDeleteRoom",
  "compactionAtRisk",
] as const;

/**
 * Each action in the table also applies at all later levels.
 *
 * | Level              | The node                                                               |
 * | ------------------ | ---------------------------------------------------------------------- |
 * | `ample`            | has no restrictions                                                    |
 * | `limited`          | measures on every tick while it writes, and limits the size of deletes |
 * | `tight`            | keeps its journal short, returns unused space, and ends readers' holds |
 * | `full`             | refuses writes that add data; deletes and queues use the reserve       |
 * | `reserveLow`       | lets no job fail or start over; the rest of the reserve is for deletes |
 * | `noDeleteRoom`     | refuses deletes and pauses the expiry, so that a compaction fits       |
 * | `compactionAtRisk` | applies nothing as a follower, until its compaction has freed space    |
 *
 * The last level exists because a leader accepts deletes as soon as a majority has room again.
 * These deletes would take the last space of a node whose compaction is slower.
 */
export type RoomLevel = typeof LEVELS[number];

/** All thresholds of the disk's room, from the most room to the least. */
export const ROOM_BYTES = {
  // Thresholds for `RoomFacts.spareBytes`.

  /** Below this, a node that writes could fill the disk soon. */
  limited: 2048 * MIB,
  /**
   * Below this, the disk is tight. A node that kept a long journal until the disk was full would
   * then drop the journal, accept writes, and soon be full again.
   */
  tight: 64 * MIB,
  /** Below this, the node takes no new replicas, and bulk work such as a restore stops. */
  headroom: LIMITS.diskHeadroomBytes,
  /**
   * With this much, a full disk accepts writes again. That is more than comes free by itself when
   * the writes stop, so the state doesn't change back and forth while the disk fills up.
   */
  recovered: 24 * MIB,
  /** Below this, the disk is full. The rest is for the writes in flight. */
  full: 4 * MIB,
  /** Below this, the reserve is low: so much of it is in use. */
  reserveLow: -LIMITS.listenerMarginBytes,

  // Thresholds for `RoomFacts.lastResortBytes`.

  /** Deletes leave this much for a compaction and a start. */
  noDeleteRoom: LIMITS.compactionReserveBytes,
  /** Below this, a running compaction needs all the space that is left. */
  compactionAtRisk: LIMITS.compactionReserveBytes / 2,
} as const;

/**
 * The bytes of disk space that a delete needs for each byte of its size, in the SQLite file and in
 * the write-ahead log. The files of all groups may grow. But the write-ahead log counts only once,
 * for one large entry and its merges of the key index, because a node applies one such entry at a
 * time (`large_entries.ts`).
 */
const DELETE_FACTORS = { file: 2, wal: 4 } as const;

/**
 * What decides the room of a disk. The facts that take a look at every replica are functions, so
 * that a write to an ample disk doesn't pay for them.
 */
export interface RoomFacts {
  /**
   * The space that would be free after all pending commits, with a whole reserve. Negative if the
   * commits need a part of the reserve.
   */
  readonly spareBytes: number;
  /** The space that would be free after all pending commits, if the whole reserve were released. */
  readonly lastResortBytes: number;
  /** True from when the disk has lacked space until it has had enough again for a while. */
  readonly isFull: boolean;
  /** True if the journal can't grow, and has used up half of the space that it had allocated. */
  readonly isJournalExhausted: boolean;
  /** True while the work after a compaction may still free some space. */
  readonly isFreeingSpace: () => boolean;
  /** How many groups share the room for deletes. */
  readonly groups: () => number;
}

/** The room of a disk at one moment. */
export class DiskRoom {
  static readonly AMPLE: DiskRoom = new DiskRoom("ample", Infinity);

  readonly level: RoomLevel;
  /**
   * How much each group may delete at once, so that all groups leave the room for a compaction and
   * a start: Infinity on an ample disk, and 0 from the level `noDeleteRoom` on.
   */
  readonly deleteBytes: number;

  constructor(level: RoomLevel, deleteBytes: number) {
    this.level = level;
    this.deleteBytes = deleteBytes;
  }

  /** The room of a disk of which `facts` are true. */
  static of(facts: RoomFacts): DiskRoom {
    const level = levelOf(facts);
    if (level === "ample") return DiskRoom.AMPLE;
    const bytes = Math.max(0, facts.lastResortBytes - ROOM_BYTES.noDeleteRoom);
    const factor = facts.groups() * DELETE_FACTORS.file + DELETE_FACTORS.wal;
    return new DiskRoom(level, bytes / factor);
  }

  /** True at `level` and at all later levels. For example, a full disk is also tight. */
  is(level: RoomLevel): boolean {
    return LEVELS.indexOf(this.level) >= LEVELS.indexOf(level);
  }
}

function levelOf(facts: RoomFacts): RoomLevel {
  const { spareBytes, lastResortBytes } = facts;
  if (!facts.isFull) {
    if (spareBytes >= ROOM_BYTES.limited) return "ample";
    return spareBytes >= ROOM_BYTES.tight ? "limited" : "tight";
  }
  if (lastResortBytes < ROOM_BYTES.compactionAtRisk && facts.isFreeingSpace()) {
    return "compactionAtRisk";
  }
  if (lastResortBytes <= ROOM_BYTES.noDeleteRoom) return "noDeleteRoom";
  const isLow = spareBytes < ROOM_BYTES.reserveLow || facts.isJournalExhausted;
  return isLow ? "reserveLow" : "full";
}
