/**
 * Brings a snapshot to one member whose next entries the leader has dropped from its log.
 * `incoming.ts` is the other end.
 *
 * ```text
 *            accepted           its turn            file made           installed
 *   waiting ─────────▶ queued ─────────▶ preparing ─────────▶ sending ─────────▶ ended
 *      ▲                                                       │ ▲  │
 *      └────────────── any other failure, after a pause ───────┘ └──┘ broken link: resumes
 * ```
 *
 * A large copy may take longer than a connection or a term lasts. A snapshot has only committed
 * entries, so it is valid whoever leads, and all replicas keep the log that follows it.
 *
 * The price: after the sender has died, the next leader waits 10 seconds. For a receiver that is
 * gone, the sender keeps its file for an hour, unless its own disk fills up. The receiver needs a
 * second snapshot if the leader lacks the log entries that follow the first. That happens if the
 * log has grown larger than both the replica and `logBytesMax` (on a nearly full disk, larger than
 * 16 MiB), or if that leader has restarted.
 *
 * @module
 */

import { DkvError, hasClass, hasCode } from "../../base/errors.ts";
import type { Logger } from "../../base/monitoring/log.ts";
import type { Budget } from "../../base/resources/budget.ts";
import type { Cancel } from "../../base/time/clock.ts";
import type { SnapshotAnswer } from "../../proto/generated/peer.ts";
import { membersOf } from "../../replicate/members.ts";
import type { Index, MemberId, Message } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import { NO_ROOM } from "../disk/free_space.ts";
import type { SnapshotRequests } from "../group/snapshot_requests.ts";
import type { OutgoingFile, SnapshotFiles } from "./snapshot_files.ts";

/** How often the sender repeats its offer, and how long it pauses after a broken link. */
export const OFFER_TICKS = 10;
/** After this many ticks without a message, the other end of a snapshot counts as silent. */
export const SILENT_TICKS = 200;
/** Each end deletes its file when the other end has been silent for this many ticks. */
export const ABANDON_TICKS = 72_000;
/** The pause after a failure that wastes the file. It doubles with each further failure. */
const PAUSE_TICKS_MIN = 40;
const PAUSE_TICKS_MAX = 600;
const LOG_DROPPED =
  "The leader could not keep the writes made during the copy: free space on its disk, or write less";

/**
 * True for the errors of a connection after which the receiver still has its part of the file. That
 * includes DATA_CORRUPT, which the receiver reports if a chunk fails its checksum.
 */
function isLinkFailure(error: DkvError): boolean {
  return hasClass(error, "busy", "timeout") ||
    hasCode(error, "UNREACHABLE", "DATA_CORRUPT");
}

export interface OutgoingSnapshotOptions {
  readonly group: {
    readonly id: string;
    readonly member: MemberId;
    readonly core: Pick<
      ReplicaStatus,
      "role" | "term" | "commit" | "firstIndex" | "configuration" | "progress"
    >;
    readonly stateCheck: { readonly isDiverged: boolean };
    readonly snapshots: Pick<SnapshotRequests, "prepare" | "keepLog" | "ended">;
  };
  readonly disk: {
    readonly rows: { readonly file: { readonly bytes: number } };
  };
  /** True if this node refuses writes for lack of space, which it does before any write fails. */
  readonly isDiskFull: () => boolean;
  /** True if the replica's file is known to be damaged. */
  readonly isDamaged: () => boolean;
  readonly files: Pick<SnapshotFiles, "copy" | "verify">;
  /**
   * One slot that all groups share for the receiver's node. Without it, a new node would make this
   * node copy all its files at once.
   */
  readonly slot: Budget;
  readonly randomId: () => string;
  /** Sends a message to another replica. It may get lost. */
  readonly send: (message: Message) => void;
  /** Stops the replica, because its file is damaged. */
  readonly fail: (error: DkvError) => void;
  readonly onEnd: () => void;
  readonly logger: Pick<Logger, "info" | "warn">;
}

/** How far a snapshot has come; see `Copy` in kvstore.proto. */
export interface CopyProgress {
  readonly state: Attempt["state"] | "waiting for room" | "loading";
  readonly bytes: number;
  readonly receivedBytes: number;
  readonly lastError: string;
}

/** One file on its way, over any number of connections. */
class Attempt {
  readonly id: string;
  /** Closes the connection, removes the file and frees the slot. */
  readonly resources = new DisposableStack();
  state: "waiting" | "queued" | "preparing" | "sending" = "waiting";
  /** The file has the log at least up to this index. Undefined until the copying begins. */
  index: Index | undefined;
  file: OutgoingFile | null = null;
  receivedBytes = 0;
  /** Null while no connection is open. */
  disconnect: Cancel | null = null;

  constructor(id: string) {
    this.id = id;
  }
}

/**
 * In every state, the sender repeats its _offer_, a message with the id and the size of the
 * snapshot, and the receiver answers whether it accepts. So a lost message changes nothing. Only a
 * leader begins to prepare a snapshot, but it finishes the snapshot in any role.
 */
export class OutgoingSnapshot {
  readonly #to: MemberId;
  readonly #options: OutgoingSnapshotOptions;
  #attempt: Attempt;
  #ticks = 0;
  #answeredTick = 0;
  #pausedUntilTick = 0;
  #nextPauseTicks = PAUSE_TICKS_MIN;
  #lastError = "";
  /** True if the receiver gets a snapshot from another replica. */
  #hasOtherSender = false;

  constructor(to: MemberId, options: OutgoingSnapshotOptions) {
    this.#to = to;
    this.#options = options;
    this.#attempt = new Attempt(options.randomId());
    this.#offer();
  }

  /** Null while another replica sends the snapshot, and reports the progress. */
  get progress(): CopyProgress | null {
    if (this.#hasOtherSender) return null;
    return {
      state: this.#shownState,
      bytes: this.#bytes,
      receivedBytes: this.#attempt.receivedBytes,
      lastError: this.#lastError,
    };
  }

  tick(): void {
    this.#ticks++;
    if (!this.#isWanted()) return this.#end(null);
    if (this.#isOutdated()) this.#startOver(LOG_DROPPED);
    if (this.#ticks % OFFER_TICKS === 0) this.#offer();
    this.#prepare();
    this.#connect();
  }

  answered(answer: SnapshotAnswer): void {
    const { group: { core }, files } = this.#options;
    const attempt = this.#attempt;
    if (answer.id !== attempt.id) return;
    this.#answeredTick = this.#ticks;
    // The receiver may also have got its entries, or a snapshot, from another replica.
    if (answer.commit >= (attempt.index ?? core.firstIndex - 1)) {
      return this.#end(Math.min(answer.commit, core.commit));
    }
    this.#hasOtherSender = answer.verdict === "otherSender";
    if (answer.verdict === "accepted") {
      attempt.receivedBytes = answer.receivedBytes;
      if (attempt.state === "waiting" && !this.#isPaused) {
        attempt.state = "queued";
      }
      return this.#prepare();
    }
    if (attempt.state !== "waiting") this.#startOver(answer.reason);
    else if (!this.#hasOtherSender) this.#report(answer.reason);
    // The damage in the copy may come from the original.
    if (answer.verdict === "unusable") files.verify(this.#stopIfDamaged);
  }

  /** Frees everything, because the replica has halted. */
  close(): void {
    this.#attempt.resources.dispose();
  }

  get #shownState(): CopyProgress["state"] {
    const { state, file, receivedBytes } = this.#attempt;
    if (state === "waiting" && this.#lastError.includes(NO_ROOM)) {
      return "waiting for room";
    }
    return receivedBytes === file?.bytes ? "loading" : state;
  }

  get #bytes(): number {
    return this.#attempt.file?.bytes ?? this.#options.disk.rows.file.bytes;
  }

  get #isPaused(): boolean {
    return this.#ticks < this.#pausedUntilTick;
  }

  get #silentTicks(): number {
    return this.#ticks - this.#answeredTick;
  }

  #isWanted(): boolean {
    const { group: { core, stateCheck }, isDiskFull, isDamaged } =
      this.#options;
    if (stateCheck.isDiverged) return false; // A snapshot would spread the wrong data.
    if (this.#attempt.index === undefined) {
      // Copying would stop this replica, which a majority needs. The next leader sends the
      // snapshot.
      if (isDamaged()) return false;
      const follower = core.progress().get(this.#to);
      return follower?.state === "snapshot" && this.#silentTicks < SILENT_TICKS;
    }
    // A file for a node that may never return must not keep this node from taking writes.
    return this.#silentTicks < (isDiskFull() ? SILENT_TICKS : ABANDON_TICKS) &&
      membersOf(core.configuration).includes(this.#to);
  }

  /**
   * True if this leader has dropped entries that follow the file. If the file counted as a success,
   * the receiver would need the next snapshot at once, and the leader would copy without a pause.
   */
  #isOutdated(): boolean {
    const { core } = this.#options.group;
    const { file } = this.#attempt;
    return file !== null && core.firstIndex > file.meta.index + 1 &&
      core.progress().get(this.#to)?.state === "snapshot";
  }

  #offer(): void {
    const { group, send } = this.#options;
    const { id, index } = this.#attempt;
    if (index !== undefined) group.snapshots.keepLog(this.#to, index);
    const bytes = this.#bytes;
    send({ ...this.#head, type: "snapshotOffer", id, index, bytes });
  }

  get #head() {
    const { member, core } = this.#options.group;
    return { from: member, to: this.#to, term: core.term };
  }

  /** Begins to make the file of a queued snapshot, if the slot is free. */
  #prepare(): void {
    const { group, slot } = this.#options;
    const attempt = this.#attempt;
    if (attempt.state !== "queued" || !slot.tryAcquire(1)) return;
    attempt.resources.defer(() => slot.release(1));
    attempt.state = "preparing";
    group.snapshots.prepare((index) => {
      if (attempt.resources.disposed) return;
      if (!this.#isWanted()) this.#end(null);
      else if (index === null) this.#startOver("A split must finish first");
      else this.#copy(attempt, index);
    });
  }

  #copy(attempt: Attempt, index: Index): void {
    const { files, logger } = this.#options;
    const { resources } = attempt;
    attempt.index = index;
    this.#offer();
    files.copy((file) => {
      if (file instanceof DkvError) {
        if (resources.disposed) return;
        this.#startOver(file.message);
        return this.#stopIfDamaged(file);
      }
      if (resources.disposed) return file.remove();
      resources.defer(() => file.remove());
      resources.defer(() => attempt.disconnect?.());
      const { bytes, meta: { index } } = file;
      logger.info("sending a snapshot", { to: this.#to, index, bytes });
      attempt.state = "sending";
      attempt.file = file;
      this.#connect();
    });
  }

  /** Opens a connection for the rest of the file, if a connection is needed. */
  #connect(): void {
    const attempt = this.#attempt;
    const { id, file } = attempt;
    if (file === null || attempt.disconnect !== null || this.#isPaused) return;
    const { meta, bytes } = file;
    // A replica that no longer exists doesn't answer offers, but its node refuses the connection.
    const isSilent = this.#silentTicks >= SILENT_TICKS;
    if (attempt.receivedBytes === bytes && !isSilent) return;
    const group = this.#options.group.id;
    const message = { ...this.#head, type: "snapshot", meta } as const;
    attempt.disconnect = file.send({ id, group, message, bytes }, (error) => {
      if (attempt.resources.disposed) return;
      attempt.disconnect = null;
      this.#pausedUntilTick = this.#ticks + OFFER_TICKS;
      if (error === null) attempt.receivedBytes = bytes;
      else if (isLinkFailure(error)) this.#report(error.message);
      else this.#startOver(error.message);
    });
  }

  /** Gives up the file. Without the pause, a lasting failure would keep the disk busy copying. */
  #startOver(reason: string): void {
    const hasCopied = this.#attempt.index !== undefined;
    this.#report(reason);
    this.#attempt.resources.dispose();
    this.#attempt = new Attempt(this.#options.randomId());
    this.#pausedUntilTick = this.#ticks + this.#nextPauseTicks;
    if (!hasCopied) return;
    this.#nextPauseTicks = Math.min(2 * this.#nextPauseTicks, PAUSE_TICKS_MAX);
  }

  #report(reason: string): void {
    // Numbers, such as the free bytes of a disk, differ in each answer, and would flood the log.
    const wordsOf = (text: string) => text.replace(/\d+/g, "");
    if (wordsOf(reason) !== wordsOf(this.#lastError)) {
      const fields = { to: this.#to, reason };
      this.#options.logger.warn("cannot send a snapshot", fields);
    }
    this.#lastError = reason;
  }

  readonly #stopIfDamaged = (error: DkvError | null): void => {
    if (error?.code === "DATA_CORRUPT") this.#options.fail(error);
  };

  /** `index` is the last entry that the receiver has; null if the snapshot is given up. */
  #end(index: Index | null): void {
    this.close();
    this.#options.onEnd();
    this.#options.group.snapshots.ended(this.#to, index);
  }
}
