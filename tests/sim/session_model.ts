/**
 * The expected sessions of a store (`store/sessions/sessions.ts`): which writes it recognizes,
 * which it refuses, and which clients it forgets.
 *
 * @module
 */

import type { ErrorCode } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import type { WriteId } from "../../proto/generated/kvstore.ts";
import type { Result } from "../../store/result.ts";

/** The index and the log time of a log entry. */
export interface Moment {
  readonly index: number;
  readonly timeMs: number;
}

interface Session {
  doneBelow: number;
  readonly results: Map<number, Result>;
  /** The store refuses unknown writes of this client whose `since` is lower. */
  readonly knownSince: number;
  active: Moment;
}

/** As in the store, at most this many sessions of each kind expire with one log entry. */
const EXPIRIES_PER_ENTRY_MAX = 100;

export class SessionModel {
  /** The longest-idle session first. */
  readonly #sessions = new Map<string, Session>();
  /** The clients that have closed, the earliest first. */
  readonly #ended = new Map<string, { readonly active: Moment }>();
  #forgottenIndex = 0;

  get size(): number {
    return this.#sessions.size;
  }

  /** The result for a write that must not be applied; null if the write must be applied. */
  admit(writeId: WriteId, now: Moment): Result | null {
    const { client, sequence, doneBelow, since = Infinity } = writeId;
    const session = this.#sessions.get(client);
    if (session === undefined) {
      if (this.#ended.has(client)) return refusal("SEQUENCE_STALE");
      if (since < this.#forgottenIndex) return refusal("SESSION_EXPIRED");
      return this.#makeRoom(now);
    }
    this.#touch(client, { session, now });
    session.doneBelow = Math.max(session.doneBelow, doneBelow);
    if (sequence < session.doneBelow) return refusal("SEQUENCE_STALE");
    return session.results.get(sequence) ??
      (since < session.knownSince ? refusal("SESSION_EXPIRED") : null);
  }

  remember(
    { client, sequence, doneBelow, since = Infinity }: WriteId,
    { result, now }: { result: Result; now: Moment },
  ): void {
    const knownSince = Math.min(this.#forgottenIndex, since);
    const session = this.#sessions.get(client) ??
      { doneBelow, results: new Map(), knownSince, active: now };
    session.results.set(sequence, result);
    this.#touch(client, { session, now });
  }

  end(client: string, now: Moment): void {
    if (!this.#sessions.delete(client)) return;
    this.#ended.set(client, { active: now });
    if (this.#ended.size > LIMITS.endedSessionsMax) {
      this.#forgetFirst(this.#ended);
    }
  }

  expire(now: Moment): void {
    for (const sessions of [this.#sessions, this.#ended]) {
      for (let count = 0; count < EXPIRIES_PER_ENTRY_MAX; count++) {
        const isCrowded = sessions === this.#sessions &&
          sessions.size > LIMITS.idleSessionsMax;
        const idleMs = isCrowded
          ? LIMITS.sessionIdleMsMin
          : LIMITS.sessionTtlMs;
        if (longestIdleMs(sessions, now) < idleMs) break;
        this.#forgetFirst(sessions);
      }
    }
  }

  #touch(
    client: string,
    { session, now }: { session: Session; now: Moment },
  ): void {
    session.active = now;
    this.#sessions.delete(client);
    this.#sessions.set(client, session);
  }

  /** A new client replaces the longest-idle session if there are too many. */
  #makeRoom(now: Moment): Result | null {
    if (this.#sessions.size < LIMITS.sessionsMax) return null;
    if (longestIdleMs(this.#sessions, now) < LIMITS.sessionIdleMsMin) {
      return refusal("OVERLOADED");
    }
    this.#forgetFirst(this.#sessions);
    return null;
  }

  #forgetFirst(sessions: Map<string, { readonly active: Moment }>): void {
    const [client, { active }] = sessions.entries().next().value!;
    sessions.delete(client);
    this.#forgottenIndex = Math.max(this.#forgottenIndex, active.index);
  }
}

/** For how long the first of these sessions has been idle; -1 if there are no sessions. */
function longestIdleMs(
  sessions: ReadonlyMap<string, { readonly active: Moment }>,
  now: Moment,
): number {
  const [first] = sessions.values();
  return first === undefined ? -1 : now.timeMs - first.active.timeMs;
}

function refusal(code: ErrorCode): Result {
  return { type: "error", code, message: "" };
}
