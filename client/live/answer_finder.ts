/**
 * Finds the answers for one run, with as few requests as possible. At its first read, the run gets
 * a snapshot. Each answer then comes from the first of these sources that has it:
 *
 * 1. The snapshot, if any view has made an equal read there.
 * 2. The kept answers of the view's last run.
 * 3. A request.
 *
 * @module
 */

import { performance } from "../../base/time/timer.ts";
import { type FullTarget, isKey, nameOf, toKeys } from "../calls/keys.ts";
import { rangeOfSpan, spanOfKey } from "../calls/span.ts";
import type { Requests } from "../keys/requests.ts";
import type { Operation } from "../operations/operation.ts";
import type { SnapshotResult } from "../operations/transact.ts";
import type { OwnChoice } from "../transactions/shared_reader.ts";
import {
  type KeptAnswer,
  type KeptAnswers,
  type RunAnswers,
  VIEW_BYTES_MAX,
} from "./kept_answers.ts";
import {
  idOfGet,
  idOfQuery,
  type Measured,
  measureGet,
  measurePage,
  type Read,
  withId,
} from "./read.ts";
import { NO_READS, ReadSet } from "./read_set.ts";
import type { SharedShardKey, SharedSnapshot, Snapshots } from "./snapshots.ts";

/**
 * The oldest state that a run may read. A revision means something only in its own shard, so a run
 * that reads another shard key ignores the floor.
 *
 * @internal
 */
export interface Floor {
  /** The result of `Shards.hashOf` for the keys of the last run. */
  readonly hash: number;
  readonly revision: number;
}

/** @internal */
export interface AnswerFinderOptions {
  readonly snapshots: Snapshots;
  /** Without a floor, the run reads the store's current revision. */
  readonly floor: Floor | undefined;
  readonly kept: KeptAnswers | undefined;
  /** Resolves with true once `kept` has noted all changes up to a revision. */
  reaches(revision: number): Promise<boolean>;
}

/** @internal */
export class AnswerFinder {
  /** The result of `Shards.hashOf` for the keys of the run, once it has read any. */
  hash: number | undefined;
  readonly #requests: Requests;
  readonly #options: AnswerFinderOptions;
  readonly #startMs = performance.now();

  #snapshot: SharedSnapshot | undefined;
  #leaveSnapshots: (() => void) | undefined;
  /** A read that the function hasn't awaited can get a snapshot after the run's end. */
  #hasEnded = false;
  /** True if the run has asked the store for its revision, and so must see all earlier writes. */
  #isCurrent = false;
  /** The answer that came with the run's revision. The snapshot may have an older one, or none. */
  #choiceAnswer: (Measured<unknown> & { readonly id: string }) | undefined;
  /** The result of `reaches` for the snapshot's revision. */
  #hasReached: Promise<boolean> | undefined;

  /** The answers for the view to keep, by the id of their read. */
  readonly #toKeep = new Map<string, KeptAnswer>();
  #toKeepBytes = 0;
  /** How many reads have begun, and have no answer in `#toKeep`. */
  #unkeptReads = 0;

  /**
   * For the shared reads that other views have sent before this run's start: how long they took
   * until that start, and when the first was sent.
   */
  readonly #earlier = { sumMs: 0, firstMs: this.#startMs };

  /** `requests` are those for the whole database. */
  constructor(requests: Requests, options: AnswerFinderOptions) {
    this.#requests = requests;
    this.#options = options;
  }

  /** The revision of all answers; 0 until the run has a snapshot. */
  get revision(): number {
    return this.#snapshot?.chosen.storeRevision ?? 0;
  }

  get answers(): RunAnswers {
    const isComplete = this.#unkeptReads === 0;
    return { revision: this.revision, answers: this.#toKeep, isComplete };
  }

  /**
   * How long the run has taken, with the time that its shared reads took before it began. Without
   * that time, a view that joins a scan at its end would hardly rest, and begin the next scan.
   */
  get tookMs(): number {
    const { sumMs, firstMs } = this.#earlier, startMs = this.#startMs;
    return performance.now() - startMs + Math.min(sumMs, startMs - firstMs);
  }

  /** Call when the run is over, so that its snapshot can be freed. */
  end(): void {
    this.#leaveSnapshots?.();
    this.#leaveSnapshots = undefined;
    this.#hasEnded = true;
  }

  /** Joins a snapshot that isn't below the floor, or else opens a new one. Call once. */
  async chooseRevision(
    read: Operation,
    own: OwnChoice,
  ): Promise<SnapshotResult> {
    const { snapshots, floor } = this.#options;
    const hash = this.hash = this.#requests.shards.hashOf(own.first)!;
    const { shared, leave } = snapshots.enter(hash);
    if (this.#hasEnded) leave();
    else this.#leaveSnapshots = leave;
    const choose = () => this.#chooseItself(read, { ...own, shared });
    this.#snapshot =
      await (floor?.hash === hash
        ? shared.join(floor.revision, choose)
        : choose());
    return this.#snapshot.chosen;
  }

  /**
   * Asks the store for the current revision, in one request with `read`. If the view has kept an
   * answer to that read, which may still be right, a cheap probe replaces the read.
   */
  #chooseItself(
    read: Operation,
    { first, send, shared }: OwnChoice & { shared: SharedShardKey },
  ): Promise<SharedSnapshot> {
    this.#isCurrent = true;
    const id = read.type === "get"
      ? idOfGet(read.key)
      : read.type === "query" && idOfQuery(read, this.#requests.prefix);
    const isKept = id && this.#options.kept?.get(id);
    // With `expect`, other views wait for this request instead of asking for a revision themselves.
    // They must not wait if the request is itself held up behind an earlier write of its key, which
    // has taken a turn (`waiting/turns.ts`).
    const isDelayed = this.#requests.shards.turns.isTaken([first]);
    const opened = send(isKept ? probeOf(first) : read).then((chosen) => {
      const snapshot = shared.open(chosen), [result] = chosen.results;
      const measured = result?.type === "get"
        ? measureGet(result.entry)
        : result?.type === "query" && measurePage(result);
      if (id && measured) {
        const own = this.#choiceAnswer = {
          ...withId<unknown>(measured, id),
          id,
        };
        snapshot.answer(id, () => Promise.resolve(own));
      }
      return snapshot;
    });
    if (!isDelayed) shared.expect(opened);
    return opened;
  }

  /** Call after {@linkcode chooseRevision}. Other runs may get the same object. */
  async answer<Answer>(read: Read<Answer>): Promise<Answer> {
    const { id } = read, { revision } = this, snapshot = this.#snapshot!;
    // Such a snapshot leaves out expired keys, of which no watch tells before their delete. So the
    // run neither uses kept answers, nor keeps its own.
    const hidesKeys = snapshot.chosen.hiddenUntilMs !== undefined;
    this.#unkeptReads++;
    if (!hidesKeys && !snapshot.has(id) && this.#options.kept?.get(id)) {
      const kept = await this.#stillKept(id);
      if (kept !== undefined) return this.#keep(id, kept) as Answer;
    }
    const { answer, bytes, hasTtl } = await this.#share(read);
    // No watch tells of the renewal of a TTL either.
    const part = !hasTtl && !hidesKeys && read.dependsOn?.(answer);
    if (!part) return answer;
    const reads = new ReadSet({ ...NO_READS, ...part, revision });
    return this.#keep(id, { answer, bytes, reads }) as Answer;
  }

  /** A kept answer, if no change up to the run's revision has touched it. */
  async #stillKept(id: string): Promise<KeptAnswer | undefined> {
    const { kept, reaches } = this.#options, { revision } = this;
    // Only a disk that was rolled back makes a revision decrease.
    if (revision < kept!.revision) return undefined;
    return await (this.#hasReached ??= reaches(revision))
      ? kept!.get(id)
      : undefined;
  }

  /** Takes the answer to an equal read from the snapshot, or else sends the read. */
  async #share<Answer>({ id, send }: Read<Answer>): Promise<Measured<Answer>> {
    if (this.#choiceAnswer?.id === id) {
      return this.#choiceAnswer as Measured<Answer>;
    }
    let isOwn = false;
    const sendOwn = async () => (isOwn = true, withId(await send(), id));
    const shared = await this.#snapshot!.answer(id, sendOwn);
    const { sentMs, answeredMs, hasTtl } = shared, earlier = this.#earlier;
    if (isOwn || sentMs > this.#startMs) return shared;
    // The read was sent before this run began, and a TTL may have been renewed since then without a
    // new revision.
    if (hasTtl && this.#isCurrent) return await sendOwn();
    earlier.sumMs += Math.min(answeredMs, this.#startMs) - sentMs;
    earlier.firstMs = Math.min(earlier.firstMs, sentMs);
    return shared;
  }

  /** Notes an answer for the next run, if there is room. Returns the answer. */
  #keep(id: string, kept: KeptAnswer): unknown {
    if (!this.#toKeep.has(id)) {
      if (this.#toKeepBytes + kept.bytes > VIEW_BYTES_MAX) return kept.answer;
      this.#toKeepBytes += kept.bytes;
      this.#toKeep.set(id, kept);
    }
    this.#unkeptReads--;
    return kept.answer;
  }
}

/** A cheap read that needs the same shard and the same permission as a target. */
function probeOf(target: FullTarget): Operation {
  const range = isKey(target) ? rangeOfSpan(spanOfKey(nameOf(target))) : target;
  return { type: "list", ...toKeys(range), limit: 1, keysOnly: true };
}
