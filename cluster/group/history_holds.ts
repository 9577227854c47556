/**
 * Holds delay the automatic compaction for work that has begun, such as a long list or a revert.
 * The work's client renews each hold (`client/keys/history_hold.ts`), so holds need no place in the
 * log.
 *
 * Only the leader's holds count. But the replica that gets a hold tells all other replicas, since
 * any of them may be the next leader. Holds lapse by log time, so none lapses while the group has
 * no leader.
 *
 * Backups and single responses use _pins_ instead. They read the rows of one replica, and a full
 * backup must also stop the removal of rows that are compacted already. Pins give way like holds,
 * once their read has lasted two seconds. But the pins of a backup ignore the quota, because a
 * database near its quota would otherwise have no backups.
 *
 * If the node of a list with `allowStale` is cut off, the other nodes keep the list's versions only
 * if the client can reach one of them.
 *
 * @see docs/decisions.md#a-hold-delays-the-compaction
 * @module
 */

import type { Settings } from "../../base/config.ts";
import { LIMITS } from "../../base/limits.ts";
import type { GroupHold, HoldHistory } from "../../proto/generated/peer.ts";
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
/** How long holds don't count after a replica was short of space. */
const OVERRIDE_MS = 3000;

/** What the replicas tell each other about holds. */
type Notice =
  | { readonly type: "holdHistory" } & HoldHistory
  | { readonly type: "overrideHolds" };

/** A hold, with the log times at which this replica learned of it, and at which it lapses. */
interface Hold extends Omit<HoldHistory, "id"> {
  readonly beganMs: number;
  readonly untilMs: number;
}

export interface HistoryHoldsOptions {
  readonly member: MemberId;
  readonly settings: Pick<Settings, "historyMs">;
  readonly core: Pick<ReplicaStatus, "term" | "configuration">;
  readonly store: () => { readonly compactRevision: number };
  readonly logClock: Pick<LogClock, "timeMs">;
  readonly outputs: { send(message: Message): void };
}

/**
 * The holds that one replica knows.
 *
 * A new leader may have missed a hold, so it compacts only after each client has had to renew once.
 * A compaction may already be in the log when a hold arrives. Only a revert rules that out before
 * its first write, by waiting for a new log entry (`service/grpc/history.ts`). The hold of a stale
 * read goes to all nodes, since the read stays at its node even if that node is cut off
 * (`client/transport/node_affinity.ts`).
 */
export class HistoryHolds {
  /** The time after which a client must renew its hold. */
  readonly renewalMs: number;
  /** A new leader waits this long before it compacts, so that clients can renew their holds. */
  readonly learningMs: number;
  readonly #lapseMs: number;
  readonly #options: HistoryHoldsOptions;
  /** By the id of the hold. The holds beyond the limit have a text as their key: see `#store`. */
  readonly #holds = new Map<number | string, Hold>();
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

  /** The hold that keeps the oldest revision from compaction. Undefined if nobody has a hold. */
  get oldest(): GroupHold | undefined {
    if (this.#holds.size === 0) return undefined;
    const { revision, user, address, beganMs } = this.#holds.values()
      .reduce(olderOf);
    const ageMs = Math.floor(this.#options.logClock.timeMs - beganMs);
    return { revision, user, address, ageMs: Math.max(0, ageMs) };
  }

  /** True while a tight disk or quota needs the compaction, whatever is held. */
  get areOverridden(): boolean {
    return this.#options.logClock.timeMs < this.#overriddenUntilMs;
  }

  /** Takes or renews the hold of a client of this node. The revision 0 ends the hold. */
  set(hold: HoldHistory): void {
    this.#tellAll({ type: "holdHistory", ...hold });
  }

  /**
   * Makes the leader ignore all holds when it compacts, for the next `OVERRIDE_MS`. Call this
   * method repeatedly while the replica is short of space, on its disk or in its quota of bytes.
   */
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

  #store({ id, revision, user, address }: HoldHistory): void {
    const { logClock: { timeMs }, store } = this.#options;
    const holds = this.#holds;
    const beganMs = holds.get(id)?.beganMs ?? timeMs;
    holds.delete(id);
    if (revision === 0 || revision < store().compactRevision) return;
    // To bound the memory, the holds beyond the limit are merged into one, which has their oldest
    // revision and lapses with the last of them. Every `#lapseMs`, a new merged hold begins.
    // Otherwise, new holds could keep that oldest revision for ever, long after its work has ended.
    const key = holds.size < LIMITS.historyHoldsMax
      ? id
      : `period ${Math.floor(timeMs / this.#lapseMs)}`;
    const untilMs = timeMs + this.#lapseMs;
    const hold = { revision, user, address, beganMs, untilMs };
    holds.set(key, { ...olderOf(holds.get(key) ?? hold, hold), untilMs });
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

function olderOf(first: Hold, second: Hold): Hold {
  return second.revision < first.revision ? second : first;
}
