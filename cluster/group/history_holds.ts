/**
 * Holds delay the automatic compaction for work that has begun, such as a revert or a long list.
 * Its client renews each hold (`client/history_hold.ts`), so holds need no place in the log.
 *
 * Only the leader's holds count. But the replica that gets a hold tells all other replicas, since
 * any of them may be the next leader. All times here are log times, so no hold lapses while the
 * group has no leader.
 *
 * @see docs/decisions.md#a-hold-delays-the-compaction
 * @module
 */

import type { Settings } from "../../base/config.ts";
import { LIMITS } from "../../base/limits.ts";
import type { HoldHistory } from "../../proto/generated/peer.ts";
import { membersOf } from "../../replicate/members.ts";
import type { MemberId, Message } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import type { LogClock } from "./log_clock.ts";

/** A client renews a hold this many times within `historyMs`, and at least every `msMax`. */
const RENEWALS = { perHistory: 4, msMax: 5000 } as const;
/** A renewal may be this late, because its client has to find a running node first. */
const LATE_MS = 3000;
/** A hold outlasts the silence of its client for `historyMs`, but at most for this time. */
const SILENCE_MS_MAX = 60_000;
/** How long holds don't count after a replica has lacked space. */
const OVERRIDE_MS = 3000;

/** What the replicas tell each other about holds. */
type Notice =
  | { readonly type: "holdHistory" } & HoldHistory
  | { readonly type: "overrideHolds" };

export interface HistoryHoldsOptions {
  readonly member: MemberId;
  readonly settings: Pick<Settings, "historyMs">;
  readonly core: Pick<ReplicaStatus, "term" | "configuration">;
  readonly store: () => { readonly compactRevision: number };
  readonly logClock: Pick<LogClock, "timeMs">;
  readonly outputs: { send(message: Message): void };
}

/** The holds that one replica knows. */
export class HistoryHolds {
  /** The time after which a client must renew its hold. */
  readonly renewalMs: number;
  /** A new leader waits this long before it compacts, so that clients can renew their holds. */
  readonly learningMs: number;
  readonly #lapseMs: number;
  readonly #options: HistoryHoldsOptions;
  readonly #holds = new Map<
    number | string,
    { readonly revision: number; readonly untilMs: number }
  >();
  #overriddenUntilMs = -Infinity;

  constructor(options: HistoryHoldsOptions) {
    const { historyMs } = options.settings;
    this.#options = options;
    this.renewalMs = Math.min(
      Math.floor(historyMs / RENEWALS.perHistory),
      RENEWALS.msMax,
    );
    this.learningMs = this.renewalMs + LATE_MS;
    this.#lapseMs = Math.min(historyMs, SILENCE_MS_MAX) + LATE_MS;
  }

  /** The oldest revision that is held; Infinity if there is none. */
  get oldestRevision(): number {
    return this.#holds.values()
      .reduce((oldest, { revision }) => Math.min(oldest, revision), Infinity);
  }

  /** True while a full disk or quota needs the compaction, whatever is held. */
  get areOverridden(): boolean {
    return this.#options.logClock.timeMs < this.#overriddenUntilMs;
  }

  /** Takes or renews the hold of a client of this node. The revision 0 ends the hold. */
  set({ id, revision }: HoldHistory): void {
    this.#tellAll({ type: "holdHistory", id, revision });
  }

  /** Call when this replica lacks space, on its disk or in its quota of bytes. */
  override(): void {
    if (this.areOverridden) return;
    const notice = { type: "overrideHolds" } as const;
    if (this.#holds.size > 0) this.#tellAll(notice);
    else this.receive(notice);
  }

  receive(notice: Notice): void {
    if (notice.type === "holdHistory") return this.#store(notice);
    this.#overriddenUntilMs = this.#options.logClock.timeMs + OVERRIDE_MS;
  }

  /** Call regularly. Forgets the holds that have lapsed, or that a compaction has overridden. */
  prune(): void {
    const { logClock: { timeMs }, store } = this.#options;
    for (const [id, { revision, untilMs }] of this.#holds) {
      if (untilMs <= timeMs || revision < store().compactRevision) {
        this.#holds.delete(id);
      }
    }
  }

  #store({ id, revision }: HoldHistory): void {
    const { logClock: { timeMs }, store } = this.#options;
    const holds = this.#holds;
    holds.delete(id);
    if (revision === 0 || revision < store().compactRevision) return;
    // The holds beyond the limit share one place for each period. With a single place for all time,
    // later holds would keep renewing the revision of a hold that has ended.
    const place = holds.size < LIMITS.historyHoldsMax
      ? id
      : `period ${Math.floor(timeMs / this.#lapseMs)}`;
    holds.set(place, {
      revision: Math.min(revision, holds.get(place)?.revision ?? Infinity),
      untilMs: timeMs + this.#lapseMs,
    });
  }

  #tellAll(notice: Notice): void {
    const { core: { configuration, term }, member: from, outputs } =
      this.#options;
    this.receive(notice);
    for (const to of membersOf(configuration)) {
      if (to !== from) outputs.send({ ...notice, from, to, term });
    }
  }
}
