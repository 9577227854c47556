/**
 * Client sessions recognize retried writes, so that each write is applied only once. A session
 * keeps the results of a client's latest writes by sequence number, until the client confirms with
 * `doneBelow` that it has received the results, or has given the writes up.
 *
 * ```text
 *   no session ──remember──▶ open ──end, when the client closes──▶ ended
 *                             │                                      │
 *                             └─────────────▶ forgotten ◀────────────┘
 * ```
 *
 * An open session is forgotten when its client hasn't written for `sessionTtlMs` of log time. If
 * there are many sessions or results, the longest-idle sessions go sooner, but only after
 * `sessionIdleMsMin`, so that a retry finds its result. Idle sessions take no memory
 * (`session_cache.ts`). An ended session has no results, and only refuses its client's writes. It
 * is forgotten after `sessionTtlMs`, too, or when 10,000 later sessions have ended.
 *
 * @see docs/decisions.md#retried-writes-are-recognized-by-sessions-in-the-replicated-state
 * @module
 */
import type { Entry, WriteId } from "../../proto/generated/kvstore.ts";
import type { Digest } from "../verification/digest.ts";
import type { LogEntryRules } from "../entry_rules.ts";
import { DkvError, type ErrorCode } from "../../base/errors.ts";
import { MIB } from "../../base/limits.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import { splitDepthOf } from "../ownership.ts";
import { entryWith } from "../range.ts";
import {
  copyResult,
  errorOfResult,
  type ErrorResult,
  errorResult,
  type Result,
  resultBytes,
} from "../result.ts";
import {
  newSession,
  phaseOf,
  type Session,
  SessionCache,
  type SessionCacheNeeds,
  type SessionPhase,
} from "./session_cache.ts";
import type { Mutable } from "../../base/encoding/protobuf.ts";
import type { LogPosition } from "../command.ts";
import type { SessionsState, ShardState, StoreState } from "../rows.ts";
import type { StoreLimits } from "../limits.ts";

/**
 * About how much memory a result takes. Writes are refused by the sum of these estimates, so all
 * replicas must compute the same number.
 */
function memoryBytes(result: Result): number {
  return 64 + 2 * resultBytes(result);
}

/**
 * True for the result of a command that only enqueues and finishes messages. It has no views of
 * larger buffers, so a session needn't copy it.
 */
function isOfJobs(result: Result): boolean {
  return result.type === "transact"
    ? result.results.every(isOfJob)
    : isOfJob(result);
}

function isOfJob({ type }: { type: string }): boolean {
  return type === "enqueue" || type === "finish";
}

/** The highest sequence number of a write. */
export const SEQUENCE_MAX = 2 ** 52 - 1;
/**
 * A session keeps a larger result without the values of its entries. A retry reads them from the
 * history.
 */
const REMEMBERED_BYTES_MAX = 1024;
/**
 * The `version` that marks an entry whose value was left out of a kept result. No real entry has
 * version 0.
 */
const IN_HISTORY = 0;
const RESULT_GONE = errorResult(
  "SEQUENCE_STALE",
  "The write was applied, but the store no longer has the entries of its result",
);
/**
 * By how much the results may grow while the disks or the quota are full. They must not use up the
 * space that is reserved for deletes.
 */
const FULL_BYTES_MAX = 2 * MIB;
/**
 * A log entry or a write stops removing sessions at this number, or at this size of their results,
 * which it has to read. That bounds the time to apply it.
 */
const REMOVALS_MAX = { count: 100, bytes: 1 * MIB } as const;

/** What {@linkcode Sessions} needs from the store. */
export interface SessionsNeeds extends SessionCacheNeeds {
  readonly limits: Pick<
    StoreLimits,
    | "sessionsMax"
    | "idleSessionsMax"
    | "fullSessionsMax"
    | "sessionCacheBytes"
    | "clientResultBytesMax"
    | "endedSessionsMax"
    | "sessionResultsMax"
    | "sessionBytesMax"
    | "sessionTtlMs"
    | "sessionIdleMsMin"
  >;
  readonly digest: Digest;
  readonly rules: Pick<LogEntryRules, "isFull">;
  readonly state:
    & Mutable<SessionsState>
    & Pick<StoreState, "shard" | "timeMs">;
  readonly mvcc: Pick<Mvcc, "revision" | "compactRevision" | "get">;
}

export class Sessions {
  /**
   * If the last log entry had to leave expired sessions: how long ago they expired. Otherwise 0.
   */
  expiryLagMs = 0;
  readonly #store: SessionsNeeds;
  readonly #cache: SessionCache;

  constructor(store: SessionsNeeds) {
    this.#store = store;
    this.#cache = new SessionCache(store);
  }

  /** The size of all results at which this share of their space is used. */
  #bytesAt(share: number): number {
    const { limits, state } = this.#store;
    const fullBytes = state.sessionBytesBeforeFull + share * FULL_BYTES_MAX;
    return Math.min(
      share * limits.sessionBytesMax,
      this.#store.rules.isFull ? fullBytes : Infinity,
    );
  }

  /**
   * True if a write can't take effect anymore: it has been applied, or its client has confirmed its
   * sequence number and so no longer waits for it.
   *
   * @throws {DkvError} OUT_OF_ORDER if the client may have given the write up. Only another attempt
   *   can show that the client still waits for it. SESSION_EXPIRED or SEQUENCE_STALE if the store
   *   no longer has the session that would tell.
   */
  isOver(writeId: WriteId): boolean {
    const { client, sequence } = writeId;
    const session = this.#cache.find(client);
    if (session && phaseOf(session) === "ended") {
      throw errorOfResult(endedError(writeId));
    }
    const isOver = session !== undefined && (sequence < session.doneBelow ||
      session.results.get(sequence) !== undefined);
    if (isOver) return true;
    const late = this.#refusalOfLate(writeId, session);
    if (late !== null) throw errorOfResult(late);
    if (session === undefined || !mayBeGivenUp(writeId, session)) return false;
    throw new DkvError("OUT_OF_ORDER", givenUpText(writeId, session));
  }

  /** The result of a write that was applied; null if it isn't known. Changes nothing. */
  resultOf({ client, sequence }: WriteId): Result | null {
    const known = this.#cache.find(client)?.results.get(sequence);
    return known === undefined ? null : this.#withValues(known);
  }

  /** True if the result of a write is an error with this code, which all its copies then get. */
  hasRefused({ client, sequence }: WriteId, code: ErrorCode): boolean {
    const known = this.#cache.find(client)?.results.get(sequence);
    return known?.type === "error" && known.code === code;
  }

  /**
   * Decides whether a write may be applied, and returns null if so. Otherwise, the first rule that
   * applies gives the result. The session doesn't keep these refusals.
   *
   * 1. The write id is invalid: MALFORMED.
   * 2. The client has ended its session: SEQUENCE_STALE.
   * 3. The session has a result for the write, which is a retry: that result.
   * 4. The client has confirmed the sequence number with `doneBelow`: SEQUENCE_STALE.
   * 5. The write may be a late copy of a forgotten write: SESSION_EXPIRED.
   * 6. The write may have been given up, or has overtaken a write that it must follow:
   *    OUT_OF_ORDER.
   * 7. There is no room for its result, or for a new session: OVERLOADED.
   */
  admit(writeId: WriteId, at: LogPosition): Result | null {
    const { client, sequence, doneBelow } = writeId;
    const isValid = client !== "" && sequence >= 1 && doneBelow >= 0 &&
      Math.max(sequence, doneBelow) <= SEQUENCE_MAX;
    if (!isValid) {
      return errorResult(
        "MALFORMED",
        `Write id is malformed: client of ${client.length} bytes, sequence ${sequence}, ` +
          `done below ${doneBelow}`,
      );
    }
    // A client that has taken the index from another log would have no protection.
    if ((writeId.since ?? 0) >= at.index) {
      return errorResult(
        "MALFORMED",
        `Write id is malformed: since ${writeId.since}, but the log has only reached ${at.index}`,
      );
    }
    const session = this.#cache.find(client);
    if (session !== undefined) {
      if (phaseOf(session) === "ended") return endedError(writeId);
      this.#cache.touch(session, at);
      this.#dropConfirmed(session, doneBelow);
      this.#noteGivenUp(session, writeId);
      const known = session.results.get(sequence);
      if (known !== undefined) return this.#withValues(known);
    }
    const floor = session?.doneBelow ?? doneBelow;
    if (sequence < floor) {
      return errorResult(
        "SEQUENCE_STALE",
        `Sequence ${sequence} is stale: the client has confirmed all results below ${floor}`,
      );
    }
    const late = this.#refusalOfLate(writeId, session);
    if (late !== null) return late;
    if (session !== undefined && mayBeGivenUp(writeId, session)) {
      return errorResult("OUT_OF_ORDER", givenUpText(writeId, session));
    }
    // `after` and `alsoAfter` are the sequence numbers of writes that must take effect first. Finds
    // one that hasn't: the client hasn't confirmed it, and the session has no result for it.
    const after = writeId.after &&
      [writeId.after, ...writeId.alsoAfter?.all ?? []].find((earlier) =>
        earlier >= floor && session?.results.get(earlier) === undefined
      );
    if (after) {
      return errorResult(
        "OUT_OF_ORDER",
        `Write ${sequence} of the client arrived before write ${after}, which it must follow`,
      );
    }
    // A client's oldest unconfirmed write is never refused for the size of the results: the client
    // can only confirm later results after that write, so their space would never be freed.
    const tooLarge = sequence > floor ? this.#makeRoomForResult(at) : null;
    if (tooLarge !== null) return tooLarge;
    if (session !== undefined) {
      const { sessionResultsMax } = this.#store.limits;
      const hasRoom = session.results.size < sessionResultsMax;
      if (hasRoom || sequence === floor) return null;
      return errorResult(
        "OVERLOADED",
        `Too many unconfirmed results of the client: at most ${sessionResultsMax}; ` +
          "it must confirm received results with `done_below`",
      );
    }
    return this.#makeRoom(at);
  }

  /**
   * The error for a write whose result isn't in its client's session, if the write may have been
   * applied all the same; otherwise null.
   *
   * A copy of a write can arrive after its session is forgotten, and must not pass for the write of
   * a new client. So each write states a log index from before its first attempt (`since`), and the
   * store keeps the index of the latest activity that it has forgotten (`forgottenIndex`). If
   * `since` is lower, the write may be among the forgotten writes, and is refused. That involves no
   * clock. A client that has a session is checked against the session's `knownSince` instead, which
   * is at most the `forgottenIndex` from when the session began. Writes without an index, and
   * writes through the APIs of etcd and Deno KV, lack this protection.
   *
   * ```text
   *   log ───────┬────────────────┬─────────────────┬──────────▶
   *        since: refused   forgottenIndex   since: accepted
   * ```
   */
  #refusalOfLate(
    { sequence, since }: WriteId,
    session: Session | undefined,
  ): ErrorResult | null {
    // The store knows all writes of this client that were applied after this log index.
    const knownSince = session?.knownSince ?? this.#store.state.forgottenIndex;
    if (since === undefined || since >= knownSince) return null;
    return errorResult(
      "SESSION_EXPIRED",
      `Write ${sequence} of the client was first sent after log index ${since}, and the store has ` +
        `forgotten writes up to index ${knownSince}`,
    );
  }

  /**
   * Removes idle sessions while the results are too large. Returns an error if that isn't enough.
   */
  #makeRoomForResult(at: LogPosition): Result | null {
    const { state } = this.#store;
    const max = this.#bytesAt(1);
    if (state.sessionBytes < max) return null;
    this.#removeSome(() =>
      state.sessionBytes < max ? undefined : this.#replaceable(at)
    );
    if (state.sessionBytes < max) return null;
    return errorResult(
      "OVERLOADED",
      `Too many unconfirmed results of all clients: ${state.sessionBytes} bytes, at most ${max}`,
    );
  }

  /**
   * Makes room for a new session: if there are too many, removes the longest-idle session. Returns
   * an error if even that session was used so recently that its client may still retry a write,
   * and the store has no room for further sessions.
   */
  #makeRoom(at: LogPosition): Result | null {
    const { sessionsMax, fullSessionsMax, sessionIdleMsMin } =
      this.#store.limits;
    const { openSessions, sessionsBeforeFull, shard } = this.#store.state;
    // On a full disk, new sessions must not use up the space that is reserved for deletes.
    const fullMax = this.#store.rules.isFull
      ? sessionsBeforeFull + fullSessionsMax
      : Infinity;
    if (openSessions < Math.min(sessionsMax, fullMax)) return null;
    const max = Math.min(activeSessionsMax(sessionsMax, shard), fullMax);
    const replaced = this.#replaceable(at);
    if (replaced !== undefined) this.#remove(replaced);
    if (replaced !== undefined || openSessions < max) return null;
    return errorResult(
      "OVERLOADED",
      `Too many clients have written within ${sessionIdleMsMin} ms: at most ${max}`,
    );
  }

  /** The longest-idle session, unless its client may still retry a write. */
  #replaceable(at: LogPosition): Session | undefined {
    const untilMs = at.timeMs - this.#store.limits.sessionIdleMsMin;
    const oldest = this.#cache.oldest("open", untilMs);
    // A session that is active at this very command belongs to the write that needs the room.
    return oldest?.active === at ? undefined : oldest;
  }

  /**
   * Stores the result of a write for which `admit` returned null.
   *
   * Errors and writes that changed nothing are kept as well: the client may already have that
   * result, so a delayed copy of the write must not take effect later.
   */
  remember(
    writeId: WriteId,
    options: { result: Result; at: LogPosition },
  ): void {
    const { client, sequence, doneBelow } = writeId;
    const { result, at } = options;
    // Two kinds of results aren't kept, because another command with the same write id will follow.
    // One is a step of a write that consists of several commands. The other is a refused placement
    // of replicas, such as on a node that has just left: the client's node then chooses other
    // hosts. But `isStored` marks a final refusal (`operations/refuse.ts`), which is kept.
    const isReplanned = result.type === "error" &&
      result.code === "MEMBERSHIP_REFUSED" && !result.isStored;
    if (writeId.isStep || isReplanned) return;
    let session = this.#cache.findTouched(client);
    if (session === undefined) {
      // Making room for this session may have raised `forgottenIndex` above `since`. But `admit`
      // has verified before that no forgotten write of this client is newer than `since`.
      const { forgottenIndex } = this.#store.state;
      const knownSince = Math.min(forgottenIndex, writeId.since ?? Infinity);
      session = newSession(client, { knownSince, active: at });
      this.#cache.touch(session, at);
      this.#store.state.openSessions++;
      this.#dropConfirmed(session, doneBelow);
      this.#noteGivenUp(session, writeId);
    }
    this.#store.digest.number(session.clientHash);
    this.#store.digest.number(sequence);
    const kept = this.#toKeep(result, session);
    session.results.set(sequence, kept);
    this.#resize(session, memoryBytes(kept));
  }

  /**
   * The form in which a session keeps a result: a copy if it is small, otherwise a copy without
   * values. If even that is large, it may only use half of the space for results, so that large
   * results never get the small writes of other clients refused, and only up to
   * `clientResultBytesMax`. Beyond that, a retry gets an error.
   */
  #toKeep(result: Result, session: Session): Result {
    const bytes = resultBytes(result);
    if (bytes === 0) return result;
    if (bytes <= REMEMBERED_BYTES_MAX) {
      return isOfJobs(result) ? result : copyResult(result);
    }
    const kept = copyResult(result, withoutValue);
    const { state, limits } = this.#store;
    const roomBytes = Math.min(
      this.#bytesAt(1 / 2) - state.sessionBytes,
      limits.clientResultBytesMax - session.bytes,
    );
    const fits = resultBytes(kept) <= REMEMBERED_BYTES_MAX ||
      memoryBytes(kept) <= roomBytes;
    if (fits) return kept;
    // An error is only large because of the keys that it names. It must stay an error, because
    // `RESULT_GONE` would tell the client that its write was applied.
    return result.type === "error"
      ? errorResult(result.code, result.message)
      : RESULT_GONE;
  }

  /**
   * Reads the values that `#toKeep` has left out of a result from the history. Returns an error
   * result if a compaction has removed one of them.
   */
  #withValues(kept: Result): Result {
    const history = this.#store.mvcc;
    let isComplete = true;
    const result = copyResult(kept, (entry) => {
      if (entry.version !== IN_HISTORY) return entry;
      // If the entry's own revision is compacted, reads at the compact revision instead. That still
      // finds the version, unless it had been replaced by then.
      const at = Math.max(entry.modRevision, history.compactRevision);
      const found = at > history.revision ? null : history.get(entry.key, at);
      isComplete &&= found?.modRevision === entry.modRevision;
      // Takes `lease` from the kept entry. For a key with a TTL it holds the deadline at the time
      // of the write, and the history may return another deadline because of renewals.
      return { ...found ?? entry, lease: entry.lease };
    });
    return isComplete ? result : RESULT_GONE;
  }

  /**
   * Ends the sessions of clients that have received all their results and don't write again. A
   * proxy or a browser may have made copies of their writes, so the store remembers these clients.
   * If it forgot them at once, short-lived clients would keep `forgottenIndex` at the end of the
   * log, and the store would refuse the first write of every new client.
   */
  end(clients: readonly string[], at: LogPosition): void {
    const { state, limits } = this.#store;
    for (const client of clients) {
      const session = this.#cache.find(client);
      if (session === undefined || phaseOf(session) === "ended") continue;
      this.#release(session);
      this.#cache.end(session, at);
      if (++state.endedSessions <= limits.endedSessionsMax) continue;
      this.#remove(this.#cache.oldest("ended")!);
    }
  }

  /** Removes expired sessions. */
  expire(timeMs: number): void {
    const { openSessions, endedSessions } = this.#store.state;
    this.expiryLagMs = 0;
    if (openSessions > 0) this.#expire("open", timeMs);
    if (endedSessions > 0) this.#expire("ended", timeMs);
  }

  #expire(phase: SessionPhase, timeMs: number): void {
    const { sessionIdleMsMin, sessionTtlMs } = this.#store.limits;
    let lagMs = 0;
    this.#removeSome(() => {
      const idleMs = phase === "open" && this.#isCrowded
        ? sessionIdleMsMin
        : sessionTtlMs;
      const oldest = this.#cache.oldest(phase, timeMs - idleMs);
      lagMs = oldest ? timeMs - idleMs - oldest.active.timeMs : 0;
      return oldest;
    });
    this.expiryLagMs = Math.max(this.expiryLagMs, lagMs);
  }

  /** Removes the sessions that `next` returns, up to `REMOVALS_MAX`. */
  #removeSome(next: () => Session | undefined): void {
    let bytes = 0;
    for (let count = 0; count < REMOVALS_MAX.count; count++) {
      const session = next();
      if (session === undefined) return;
      this.#remove(session);
      bytes += session.bytes;
      if (bytes >= REMOVALS_MAX.bytes) return;
    }
  }

  /** True if idle sessions are too many, or would soon leave no room for large results. */
  get #isCrowded(): boolean {
    const { state, limits } = this.#store;
    return state.openSessions > limits.idleSessionsMax ||
      state.sessionBytes > limits.sessionBytesMax / 8;
  }

  /** Forgets a session, and records up to which log index its client may have written. */
  #remove(session: Session): void {
    const { state, digest } = this.#store;
    this.#release(session);
    this.#cache.remove(session);
    state.forgottenIndex = Math.max(state.forgottenIndex, session.active.index);
    digest.number(state.forgottenIndex);
  }

  /** Takes a session and its results out of the counts. */
  #release(session: Session): void {
    const { state, digest } = this.#store;
    if (phaseOf(session) === "open") state.openSessions--;
    else state.endedSessions--;
    state.sessionBytes -= session.bytes;
    digest.number(session.clientHash);
    digest.number(session.doneBelow);
  }

  /** Saves the changed sessions. Called once per log entry, not per command. */
  flush(): void {
    const { state } = this.#store;
    if (!this.#store.rules.isFull) {
      state.sessionsBeforeFull = state.openSessions;
      state.sessionBytesBeforeFull = state.sessionBytes;
    }
    this.#cache.flush(state.timeMs);
  }

  #resize(session: Session, bytes: number): void {
    this.#store.state.sessionBytes += bytes;
    this.#cache.resize(session, bytes);
  }

  /** Drops the results that the client has received. */
  #dropConfirmed(session: Session, doneBelow: number): void {
    if (doneBelow <= session.doneBelow) return;
    session.results.deleteBelow(
      doneBelow,
      (result) => this.#resize(session, -memoryBytes(result)),
    );
    session.doneBelow = doneBelow;
    this.#store.digest.number(session.clientHash);
    this.#store.digest.number(doneBelow);
  }

  #noteGivenUp(session: Session, { givenUp = 0 }: WriteId): void {
    if (givenUp <= session.givenUp) return;
    session.givenUp = givenUp;
    this.#store.digest.number(session.clientHash);
    this.#store.digest.number(givenUp);
  }
}

/**
 * How many sessions a store keeps if none of them is idle. After each split of a shard, its clients
 * begin new sessions in both halves, and their old sessions stay until they are idle. So each split
 * adds room for `sessionsMax` sessions, or the new sessions would be refused until then.
 */
export function activeSessionsMax(
  sessionsMax: number,
  shard: Pick<ShardState, "range"> | undefined,
): number {
  return sessionsMax * (1 + (shard ? splitDepthOf(shard.range) : 0));
}

function endedError({ sequence }: WriteId): ErrorResult {
  const text =
    `Sequence ${sequence} is stale: the client has ended its session`;
  return errorResult("SEQUENCE_STALE", text);
}

/**
 * A write that its client has given up, say after a timeout, may still wait in a frozen node. So
 * each attempt states how many writes the client has given up so far (`givenUp`), like a fencing
 * token, and the store refuses an attempt that states fewer than it has heard of. The client sends
 * a refused write again only if it still waits for that write.
 *
 * `doneBelow` can't do that job, because it can't pass a write while an older write is "unsettled":
 * its client still waits for the result. And a list of the given-up writes could add thousands of
 * numbers to each command. The price is one more round trip for other attempts that a later write
 * has overtaken. Reads don't reach the log, and so don't stop a write that was given up.
 *
 * True if the client has given up some write since it sent this attempt, perhaps this very write.
 *
 * The client's oldest unsettled write is exempt: if the client had given it up, later writes would
 * have raised `doneBelow` past it. So a slow write gets through in the end, even if its client
 * gives up other writes all the time.
 */
function mayBeGivenUp(
  { sequence, givenUp = 0 }: WriteId,
  session: Session,
): boolean {
  return givenUp < session.givenUp && sequence > session.doneBelow;
}

function givenUpText(
  { sequence, givenUp = 0 }: WriteId,
  session: Session,
): string {
  return `Write ${sequence} of the client was overtaken, and may have been given up: ` +
    `it counts ${givenUp} given-up writes, expected ${session.givenUp}`;
}

function withoutValue(entry: Entry): Entry {
  if (entry.value.length === 0) return entry;
  return entryWith({ ...entry, version: IN_HISTORY });
}
