/**
 * Finds the sessions of clients (`sessions.ts`) by their ids, and in the order of their activity.
 * Sessions live in rows on the disk, and only the sessions of the last seconds are also in memory.
 * Otherwise, short-lived programs would fill the memory, once for each shard, with sessions that
 * nobody uses again. The contents of the cache differ between replicas, and affect no result.
 *
 * Each activity moves a session to the next _place_, which is the number of its row. So the open
 * session that has been idle for longest has the lowest place:
 *
 * ```text
 *   place   1 ─── only on the disk ───┬─── cached ───▶      ENDED_PLACE ─── ended ───▶
 * ```
 *
 * @module
 */

import { isErrorCode } from "../../base/errors.ts";
import { KIB } from "../../base/limits.ts";
import { encode, type Mutable, Reader } from "../../base/encoding/protobuf.ts";
import { lruMap } from "../../base/collections/lru.ts";
import { SlidingMap } from "../../base/collections/sliding_map.ts";
import {
  readSession,
  type StoredResult,
  writeSession,
} from "../../proto/generated/entry.ts";
import type { LogPosition } from "../command.ts";
import { Digest } from "../verification/digest.ts";
import type { StoreLimits } from "../limits.ts";
import { copyResult, type Result } from "../result.ts";
import type { Rows, SessionRow, StoreState } from "../rows.ts";

/** How long an unused session stays in memory, in log time. */
const CACHED_MS = 2000;
/** About how much memory a session takes besides its results. */
const SESSION_BYTES = 1 * KIB;
/**
 * The sessions of closed clients have the places from here on, and so an order of their own. They
 * are never cached.
 */
const ENDED_PLACE = 2 ** 52;

export interface Session {
  readonly client: string;
  /**
   * A hash of the client's id. It goes into the digest with each write, which is cheaper than the
   * id.
   */
  readonly clientHash: number;
  /** The client has confirmed the results of all writes with lower sequence numbers. */
  doneBelow: number;
  /**
   * Each attempt states how many writes its client has given up without knowing their outcome. This
   * is the highest such number. It works like a fencing token, so that a write that was given up
   * can't take effect after a later write (`sessions.ts`).
   */
  givenUp: number;
  /**
   * The session knows all writes of its client that were applied after this log index. Writes up to
   * the index may have belonged to an earlier session of the same client, which is forgotten.
   */
  readonly knownSince: number;
  /** Where in the log, and when, the client last wrote or closed. */
  active: Pick<LogPosition, "index" | "timeMs">;
  place: number;
  /** The results that the client hasn't confirmed, by their sequence numbers. */
  readonly results: SlidingMap<Result>;
  /** About how much memory `results` take. */
  bytes: number;
}

/** A session has ended once its client has closed. The store then refuses all its writes. */
export type SessionPhase = "open" | "ended";

export function phaseOf({ place }: Pick<Session, "place">): SessionPhase {
  return place < ENDED_PLACE ? "open" : "ended";
}

/** What {@linkcode SessionCache} needs from the store. */
export interface SessionCacheNeeds {
  readonly rows: Pick<Rows, "sessions">;
  readonly limits: Pick<StoreLimits, "sessionCacheBytes">;
  readonly state: Mutable<Pick<StoreState, "sessionPlace">>;
}

export class SessionCache {
  readonly #store: SessionCacheNeeds;
  /**
   * The most recently active of the open sessions. Their rows may be missing or outdated. Only
   * writes may change its order, or the replicas would differ: read it with `peek`.
   */
  readonly #cached = lruMap<string, Session>();
  /** The cached sessions that the current log entry has changed. */
  readonly #dirty = new Set<Session>();
  #bytes = 0;
  /**
   * No session of a phase has an earlier place or activity. Without these bounds, each log entry
   * would read the disk to look for expired sessions.
   */
  readonly #earliest = {
    open: { place: 0, timeMs: 0 },
    ended: { place: ENDED_PLACE, timeMs: 0 },
  };

  constructor(store: SessionCacheNeeds) {
    this.#store = store;
    // The cache begins empty, so all deferred rows must be written, or reads would find old rows.
    store.rows.sessions.flush();
  }

  /**
   * Finds a session, and doesn't cache it. {@linkcode touch} it before changing it.
   *
   * @throws {DkvError} DATA_CORRUPT
   */
  find(client: string): Session | undefined {
    return this.#cached.peek(client) ??
      sessionOf(this.#store.rows.sessions.get(client));
  }

  /** Finds a session that the current command has touched, without reading the disk. */
  findTouched(client: string): Session | undefined {
    return this.#cached.peek(client);
  }

  /** The longest-idle session of a phase, unless it was active after the log time `untilMs`. */
  oldest(phase: SessionPhase, untilMs = Infinity): Session | undefined {
    const earliest = this.#earliest[phase];
    if (earliest.timeMs > untilMs) return undefined;
    const oldest = sessionOf(this.#firstUncachedRow(phase)) ??
      (phase === "open" ? this.#oldest : undefined);
    if (oldest === undefined) return undefined;
    earliest.timeMs = oldest.active.timeMs;
    return earliest.timeMs > untilMs ? undefined : oldest;
  }

  #firstUncachedRow(phase: SessionPhase): SessionRow | undefined {
    const earliest = this.#earliest[phase];
    while (true) {
      const row = this.#store.rows.sessions.firstFrom(earliest.place);
      if (row === undefined || phaseOf(row) !== phase) return undefined;
      const cached = this.#cached.peek(row.client);
      if (cached === undefined) return row;
      // All sessions after a cached session are cached, too.
      if (cached.place === row.place) return undefined;
      // The row is outdated: its session has moved to a later place.
      earliest.place = row.place + 1;
    }
  }

  /** Makes an open or new session the most recent one, which the current command may change. */
  touch(session: Session, at: LogPosition): void {
    if (!this.#cached.has(session.client)) {
      this.#shrink(at.timeMs);
      this.#bytes += SESSION_BYTES + session.bytes;
    }
    session.active = at;
    session.place = ++this.#store.state.sessionPlace;
    this.#cached.set(session.client, session);
    this.#dirty.add(session);
  }

  /** Call when the results of a touched session have grown by `bytes`, which may be negative. */
  resize(session: Session, bytes: number): void {
    session.bytes += bytes;
    this.#bytes += bytes;
  }

  /** Stores a session as ended, without its results. */
  end(session: Session, at: LogPosition): void {
    const { rows, state } = this.#store;
    this.#evict(session);
    session.results.clear();
    session.bytes = 0;
    session.active = at;
    session.place = ENDED_PLACE + ++state.sessionPlace;
    rows.sessions.put(toSessionRow(session));
  }

  remove(session: Session): void {
    this.#evict(session);
    this.#store.rows.sessions.remove(session.client);
  }

  /**
   * Call at the end of each log entry, with its log time. It _defers_ the rows of dirty sessions:
   * such a row is written only at SQLite's next commit, or when the session leaves the cache. A
   * busy session changes many times until then. Meanwhile, the disk has an outdated row, or none.
   */
  flush(timeMs: number): void {
    this.#shrink(timeMs);
    for (const session of this.#dirty) {
      this.#store.rows.sessions.defer(
        session.client,
        () => toSessionRow(session),
      );
    }
    this.#dirty.clear();
  }

  /**
   * Moves the oldest sessions to the disk, while they have been idle for `CACHED_MS` or the cache
   * is too large.
   */
  #shrink(timeMs: number): void {
    const { rows, limits } = this.#store;
    while (true) {
      const oldest = this.#oldest;
      if (oldest === undefined) return;
      const isInUse = timeMs - oldest.active.timeMs < CACHED_MS;
      if (isInUse && this.#bytes <= limits.sessionCacheBytes) return;
      if (this.#dirty.has(oldest)) rows.sessions.put(toSessionRow(oldest));
      else rows.sessions.flush(oldest.client);
      this.#evict(oldest);
    }
  }

  #evict(session: Session): void {
    if (!this.#cached.delete(session.client)) return;
    this.#bytes -= SESSION_BYTES + session.bytes;
    this.#dirty.delete(session);
  }

  get #oldest(): Session | undefined {
    const [oldest] = this.#cached.rvalues();
    return oldest;
  }
}

/** A session without results. It gets its place when it is touched. */
export function newSession(
  client: string,
  { knownSince, active }: Pick<Session, "knownSince" | "active">,
): Session {
  const digest = new Digest(0);
  digest.text(client);
  return {
    client,
    clientHash: digest.seal(),
    doneBelow: 0,
    givenUp: 0,
    knownSince,
    active,
    place: 0,
    results: new SlidingMap(),
    bytes: 0,
  };
}

function toSessionRow(session: Session): SessionRow {
  const results: StoredResult[] = [];
  session.results.forEach((result, sequence) => {
    // A WRONG_SHARD for a key of another shard has that key's hash position. The protobuf message
    // of an error has no field for that position, so the row keeps the position beside the result.
    const foreignPosition = result.type === "error"
      ? result.foreignPosition
      : undefined;
    results.push({ sequence, result, foreignPosition });
  });
  const { client, place, doneBelow, givenUp, knownSince, bytes } = session;
  const { index, timeMs } = session.active;
  const stored = {
    doneBelow,
    givenUp,
    knownSince,
    index,
    timeMs,
    results,
    bytes,
  };
  return { place, client, data: encode(writeSession, stored) };
}

function sessionOf(row: SessionRow | undefined): Session | undefined {
  if (row === undefined) return undefined;
  const reader = new Reader(row.data, "Session row", "DATA_CORRUPT").strict();
  const stored = readSession(reader);
  const session = newSession(row.client, {
    knownSince: stored.knownSince,
    active: { index: stored.index, timeMs: stored.timeMs },
  });
  session.doneBelow = stored.doneBelow;
  session.givenUp = stored.givenUp;
  session.bytes = stored.bytes;
  session.place = row.place;
  const { results } = session;
  for (const { sequence, result, foreignPosition } of stored.results) {
    if (result.type !== "error") results.set(sequence, copyResult(result));
    else if (isErrorCode(result.code)) {
      const error = { ...result, code: result.code, foreignPosition };
      results.set(sequence, copyResult(error));
    } else throw reader.malformed(`error code ${JSON.stringify(result.code)}`);
  }
  return session;
}
