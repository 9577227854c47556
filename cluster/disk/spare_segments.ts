/**
 * The segments of a journal that hold no needed frames, and the chores on them: creating,
 * extending, reusing and deleting. A chore never touches a segment that gets frames, so its syncs
 * can run in the background.
 *
 * A _spare_ is a segment for future frames. The _journal's reserve_ is the space that it allocates
 * in advance, so that it can write on a full disk (`journalReserveBytes`). A segment has three
 * states:
 *
 * ```text
 *   create ──▶ spare ── take ──▶ has frames ── release ──▶ released ──▶ delete
 *                ▲                                            │
 *                └─────────────────── reuse ──────────────────┘
 * ```
 *
 * Chores run one at a time, and released segments go in their order. So a crash never leaves a gap
 * between the frames, and a segment's name and salt are durable before it gets its first frame.
 *
 * @module
 */

import { hasCode } from "../../base/errors.ts";
import type { OnDurable } from "../../base/files/background_files.ts";
import { writeSalt } from "./journal_salt.ts";
import type { Segment, Segments, Syncable } from "./journal_segments.ts";

/** Whether a call waits for the syncs that it needs, or only starts them. */
export type Pace = "blocking" | "background";

/** An open segment. */
export interface NumberedSegment {
  readonly number: number;
  readonly segment: Segment;
  /** Null in a new file, until its salt is durable. */
  salt: Uint8Array | null;
}

export interface SpareSegmentsOptions {
  readonly segments: Segments;
  /** The size up to which a segment is extended. */
  readonly segmentBytes: number;
  /** How much space to allocate in advance. */
  readonly reserveBytes: number;
  /** The allocated space after the last frame, in that frame's segment. */
  readonly currentRoomBytes: () => number;
  readonly newSalt: () => Uint8Array;
  /** Repeats a write that finds the disk full, as long as space can be released. */
  readonly withSpace: (write: () => void) => void;
  /**
   * Called when a sync has ended in the background. Run `resume`, which throws if the disk has
   * failed. Then retry the waiting work, and call {@linkcode SpareSegments.startChores}.
   */
  readonly onSynced: (resume: () => void) => void;
}

/**
 * The steps of a chore. Each yields what must be durable before the next step.
 *
 * A chore is a generator that yields at each of its syncs, so the same code serves both paces:
 *
 * ```text
 *   create   make the file, sync the folder, write the salt, sync the file
 *   extend   append zeros, sync the file
 *   reuse    write a new salt, sync the file, rename it, sync the folder
 *   delete   remove the file, sync the folder
 * ```
 */
type Chore = Generator<Syncable, void>;

/** Segments are extended in pieces of this size. */
const ZEROS = new Uint8Array(1024 * 1024);
/**
 * A released segment is kept as a spare for reuse while there are fewer spares than this, or while
 * less than twice the reserve is allocated. One commit can release several segments at once. If the
 * journal deleted them, it would soon have to fill new segments with zeros, and so would write
 * everything twice.
 */
const SPARES_MIN = 2;
/**
 * Frames wait while less than this share of the reserve is allocated. Otherwise, they could use it
 * up faster than the chores refill it, and nothing would be left once the disk is full.
 */
const LOW_SHARE = 3 / 4;

/** Any method may throw an error of the file system. Afterwards, only `close` may be called. */
export class SpareSegments {
  readonly #options: SpareSegmentsOptions;
  /** The segments for future frames, in ascending order. */
  readonly #spares: NumberedSegment[] = [];
  /** The segments that wait to be reused or deleted, the oldest first. */
  readonly #released: NumberedSegment[] = [];
  /** The highest number that a segment has had. */
  #lastNumber: number;
  /** The chore in progress, and the file or folder whose sync it waits for. */
  #running: { readonly chore: Chore; readonly syncing: Syncable } | null = null;
  /**
   * True until the deletion of a first spare is durable. If the next spare got frames sooner, a
   * crash could bring the deleted one back, and later frames would go to its lower number.
   */
  #isSkipping = false;
  #isFull = false;

  constructor(options: SpareSegmentsOptions) {
    this.#options = options;
    this.#lastNumber = options.segments.list().at(-1) ?? 0;
  }

  /** The segments for future frames, in ascending order. */
  get all(): readonly NumberedSegment[] {
    return this.#spares;
  }

  /** Bytes that can be written without new space from the file system. */
  get allocatedBytes(): number {
    return this.#spares.reduce(
      (sum, { segment }) => sum + segment.bytes,
      this.#options.currentRoomBytes(),
    );
  }

  /** How much of the reserve isn't allocated; 0 or less if it is complete. */
  get missingBytes(): number {
    return this.#options.reserveBytes - this.allocatedBytes;
  }

  /** True if the disk has no space for the reserve. Only {@linkcode reserve} tries again. */
  get isFull(): boolean {
    return this.#isFull;
  }

  /** Adds a segment without frames that was found at the start. */
  add(spare: NumberedSegment): void {
    this.#spares.push(spare);
    this.#spares.sort((a, b) => a.number - b.number);
  }

  /** Takes over the oldest segment with frames, which no group needs any more. */
  release(released: NumberedSegment): void {
    this.#released.push(released);
  }

  /**
   * Deals with the released segments, and completes the reserve, in the background. Call it after a
   * frame's sync has begun, after a release, and after each `onSynced`.
   */
  startChores(): void {
    this.#run(() => this.#nextChore(), "background");
  }

  /**
   * Refills a low reserve. Returns false if the next frame must wait for a chore. Call it before
   * each frame.
   */
  refill(pace: Pace): boolean {
    const isLow = () =>
      !this.#isFull &&
      this.allocatedBytes < LOW_SHARE * this.#options.reserveBytes;
    if (isLow()) this.#run(() => isLow() ? this.#nextChore() : null, pace);
    return !isLow();
  }

  /** Hands out the next segment, for a frame of `bytes`. Null if it must wait for a chore. */
  take(bytes: number, pace: Pace): NumberedSegment | null {
    const isReady = () => this.#isFirstReady(bytes);
    if (!isReady()) {
      this.#run(() => isReady() ? null : this.#prepareFirst(bytes), pace);
    }
    return isReady() ? this.#spares.shift()! : null;
  }

  /**
   * Allocates one more piece of the reserve, and blocks meanwhile. Returns false if the reserve was
   * already complete, or if the disk is full.
   */
  reserve(): boolean {
    this.#run(() => this.#nextRecycling(), "blocking");
    this.#isFull = false;
    if (this.missingBytes <= 0) return false;
    complete(this.#extend(1));
    return !this.#isFull;
  }

  /** Deletes the segments that the reserve doesn't need, and blocks meanwhile. */
  trim(): void {
    this.#run(() => this.#nextRecycling() ?? this.#nextSurplus(), "blocking");
  }

  close(): void {
    for (const { segment } of [...this.#spares, ...this.#released]) {
      segment.close();
    }
  }

  // ---------------------------------------------------------------- running chores

  /** Runs the chore in progress, and then the chores from `next`, until it returns null. */
  #run(next: () => Chore | null, pace: Pace): void {
    if (pace === "blocking" && this.#running !== null) {
      this.#running.syncing.sync();
      complete(this.#running.chore);
      this.#running = null;
    }
    while (this.#running === null) {
      const chore = next();
      if (chore === null) return;
      if (pace === "blocking") complete(chore);
      else this.#continue(chore);
    }
  }

  /** Does the next step of a chore, and starts its sync in the background. */
  #continue(chore: Chore): void {
    const step = chore.next();
    const running = step.done ? null : { chore, syncing: step.value };
    this.#running = running;
    // If the sync ends at once, our caller is still running, and must not be told to retry.
    let report = (resume: () => void) => resume();
    const onDurable: OnDurable = (error) =>
      report(() => {
        if (error !== null) throw error;
        // A blocking call may have completed the chore meanwhile.
        if (this.#running === running) this.#continue(chore);
      });
    running?.syncing.syncLater(onDurable);
    report = this.#options.onSynced;
  }

  // ---------------------------------------------------------------- choosing chores

  /**
   * Chooses the first chore that applies:
   *
   * 1. Reuse the oldest released segment if spares are wanted (`SPARES_MIN`), and the segment has
   *    at most twice the usual size. Otherwise delete that segment.
   * 2. If the reserve is incomplete, extend the last spare if it can still grow, or else a new
   *    spare. If that finds the disk full, `isFull` suspends this rule, and `refill` lets frames
   *    pass, until `reserve` is called.
   */
  #nextChore(): Chore | null {
    const { missingBytes } = this;
    const mayExtend = missingBytes > 0 && !this.#isFull;
    return this.#nextRecycling() ??
      (mayExtend ? this.#extend(missingBytes) : null);
  }

  /** The reuse or deletion of the oldest released segment; null if there is none. */
  #nextRecycling(): Chore | null {
    const [oldest] = this.#released;
    if (oldest === undefined) return null;
    const { reserveBytes, segmentBytes } = this.#options;
    const isWanted = this.#spares.length < SPARES_MIN ||
      this.allocatedBytes < 2 * reserveBytes;
    // A segment grows beyond `segmentBytes` if it gets a frame that is larger than a segment.
    return isWanted && oldest.segment.bytes <= 2 * segmentBytes
      ? this.#reuse(oldest)
      : this.#delete(this.#released.shift()!);
  }

  /** The deletion of the last spare; null if the reserve needs it. */
  #nextSurplus(): Chore | null {
    const last = this.#spares.at(-1);
    const isSurplus = last !== undefined &&
      this.missingBytes + last.segment.bytes <= 0;
    return isSurplus ? this.#delete(this.#spares.pop()!) : null;
  }

  #isFirstReady(frameBytes: number): boolean {
    const [first] = this.#spares;
    return first !== undefined && first.salt !== null &&
      first.segment !== this.#running?.syncing &&
      !this.#isFirstTooShort(frameBytes) && !this.#isSkipping;
  }

  /**
   * A spare may be shorter than usual, because the disk was full when it was allocated. A frame
   * then goes to a later spare, since enlarging the short one could fail.
   */
  #isFirstTooShort(frameBytes: number): boolean {
    const bytesMin = Math.min(frameBytes, this.#options.segmentBytes / 2);
    return this.#spares.length > 1 && this.#spares[0]!.segment.bytes < bytesMin;
  }

  /** The chore that brings the first spare closer to being ready. */
  #prepareFirst(frameBytes: number): Chore {
    if (this.#isFirstTooShort(frameBytes)) return this.#skipFirst();
    const { withSpace } = this.#options;
    const [first] = this.#spares;
    if (first !== undefined) return this.#initialize(first, withSpace);
    return this.#nextRecycling() ?? this.#initialize(this.#create(), withSpace);
  }

  // ---------------------------------------------------------------- the chores

  #create(): NumberedSegment {
    const number = ++this.#lastNumber;
    const segment = this.#options.segments.open(number);
    this.#spares.push({ number, segment, salt: null });
    return this.#spares.at(-1)!;
  }

  /** Makes the name of a new file durable, and then its salt. */
  *#initialize(
    spare: NumberedSegment,
    attempt = (write: () => void) => write(),
  ): Chore {
    yield this.#options.segments;
    const salt = this.#options.newSalt();
    attempt(() => writeSalt(spare.segment, salt));
    yield spare.segment;
    spare.salt = salt;
  }

  /** Allocates at least `bytes` with one sync, or as much as fits into one segment. */
  *#extend(bytes: number): Chore {
    const { segmentBytes } = this.#options;
    const last = this.#spares.at(-1);
    const hasRoom = last !== undefined && last.segment.bytes < segmentBytes;
    const spare = hasRoom ? last : this.#create();
    const { segment } = spare;
    const piece = ZEROS.subarray(0, segmentBytes);
    try {
      if (spare.salt === null) yield* this.#initialize(spare);
      const end = Math.min(segment.bytes + bytes, segmentBytes);
      while (segment.bytes < end) {
        // Stop at a whole piece, so that the salt doesn't make a segment exceed its size.
        const zeros = piece.subarray(segment.bytes % piece.length);
        segment.write(segment.bytes, zeros);
      }
      yield segment;
    } catch (error) {
      if (!hasCode(error, "DISK_FULL")) throw error;
      this.#isFull = true;
    }
  }

  /**
   * The salt comes first, so that no crash leaves a spare with valid frames. A crash between the
   * two steps leaves an oldest segment without frames, which is released again.
   */
  *#reuse({ number, segment }: NumberedSegment): Chore {
    const { segments, newSalt } = this.#options;
    const salt = newSalt();
    writeSalt(segment, salt);
    yield segment;
    segments.renumber(number, ++this.#lastNumber);
    yield segments;
    this.#released.shift();
    this.#spares.push({ number: this.#lastNumber, segment, salt });
  }

  *#skipFirst(): Chore {
    this.#isSkipping = true;
    yield* this.#delete(this.#spares.shift()!);
    this.#isSkipping = false;
  }

  *#delete({ number, segment }: NumberedSegment): Chore {
    segment.close();
    this.#options.segments.remove(number);
    yield this.#options.segments;
  }
}

/** Runs the remaining steps of a chore, and blocks for their syncs. */
function complete(chore: Chore): void {
  for (const syncable of chore) syncable.sync();
}
