/**
 * The follower's part of a replica: makes its log equal to the leader's log, from appends,
 * heartbeats and snapshots (Raft thesis, 3.5 and 5.1). `replicate.ts` has checked before that each
 * append and heartbeat comes from the leader of the current term.
 *
 * The follower does no I/O. It emits effects (`effect.ts`), which "the group" performs: the class
 * `Group` in `cluster/group/group.ts`. Each reply waits until the term and the vote are durable. If
 * `sendWhenDurable` gets an index, the reply also waits until the log is durable up to that index.
 *
 * @module
 */

import { assert } from "../base/errors.ts";
import type { Received } from "./effect.ts";
import type { Log } from "./log.ts";
import type { LogWriter } from "./log_writer.ts";
import type { MemberId, SnapshotMeta } from "./message.ts";
import type { Outbox } from "./outbox.ts";
import type { TermAndVote } from "./term_and_vote.ts";

/** What a follower needs from its replica. */
interface FollowerHost {
  readonly log: Pick<
    Log,
    "commit" | "lastIndex" | "has" | "findConflict" | "findConflictByTerm"
  >;
  readonly writer: LogWriter;
  readonly termAndVote: Pick<TermAndVote, "emit">;
  readonly outbox: Pick<Outbox, "emit" | "sendWhenDurable">;
}

/**
 * Handles the messages of leaders. One object serves all terms, because the term may change while a
 * snapshot is being installed.
 */
export class Follower {
  readonly #host: FollowerHost;
  /**
   * The snapshot that the group is installing, or null. The snapshot is about to replace the log,
   * so meanwhile nothing is appended, committed or applied.
   */
  #installing: SnapshotMeta | null = null;

  constructor(host: FollowerHost) {
    this.#host = host;
  }

  get isInstalling(): boolean {
    return this.#installing !== null;
  }

  /**
   * Accepts the leader's entries if this log has the entry that precedes them, with the same term.
   * The two logs are then equal up to the last of the new entries (Log Matching; Raft thesis, 3.5).
   * Otherwise, the rejection tells the leader where to try next.
   */
  append(message: Received<"append">): void {
    if (this.#installing !== null) return;
    const { log, writer, outbox } = this.#host;
    const { from, previousIndex, previousTerm, entries } = message;
    if (previousIndex < log.commit) {
      // The message begins among committed entries, which may have been dropped from this log.
      // Every leader has those entries, so the logs match up to the commit index.
      const index = log.commit;
      return outbox.sendWhenDurable(
        from,
        { type: "appendReply", index },
        index,
      );
    }
    const previous = { index: previousIndex, term: previousTerm };
    if (!log.has(previous)) {
      const hint = log.findConflictByTerm(previous);
      return outbox.sendWhenDurable(from, {
        type: "appendReject",
        index: previousIndex,
        hintIndex: hint.index,
        hintTerm: hint.term,
        lastIndex: log.lastIndex,
      });
    }
    // Skip the entries that this log has already. Otherwise, a delayed message would delete the
    // entries that came after it, which this replica may have acknowledged.
    writer.append(entries.slice(log.findConflict(entries)));
    // Entries after `verified` may come from another leader, so they must not be committed yet.
    const verified = previousIndex + entries.length;
    writer.commitTo(Math.min(message.commit, verified));
    const reply = { type: "appendReply", index: verified } as const;
    outbox.sendWhenDurable(from, reply, verified);
  }

  /** Takes the leader's commit index, and confirms the leader's read round. */
  heartbeat(message: Received<"heartbeat">): void {
    const { writer, outbox } = this.#host;
    // The commit index in a heartbeat is at most the index that this replica has acknowledged to
    // this leader. So the logs match up to there, and no check is needed.
    if (this.#installing === null) writer.commitTo(message.commit);
    const { readRound } = message;
    outbox.sendWhenDurable(message.from, { type: "heartbeatReply", readRound });
  }

  /** Tells the group to install a snapshot, unless the log already covers it. */
  snapshot(meta: SnapshotMeta, leader: MemberId | null): void {
    if (this.#installing !== null) return;
    const { log, writer, outbox } = this.#host;
    if (meta.index > log.commit && !log.has(meta)) {
      this.#installing = meta;
      return outbox.emit({ type: "installSnapshot", meta });
    }
    // The snapshot contains nothing new, but it proves that everything up to its index is
    // committed.
    writer.commitTo(meta.index);
    if (leader === null) return;
    const index = log.commit;
    outbox.sendWhenDurable(leader, { type: "appendReply", index }, index);
  }

  /** Continues the log after the installed snapshot, and acknowledges it to `leader`, if any. */
  snapshotInstalled(meta: SnapshotMeta, leader: MemberId | null): void {
    assert(
      this.#installing?.index === meta.index,
      `Installed snapshot ${meta.index}, expected ${this.#installing?.index}`,
    );
    const { log, writer, termAndVote, outbox } = this.#host;
    this.#installing = null;
    writer.reset(meta);
    // The snapshot has replaced this replica's state on disk, so write the term and the vote again,
    // although they haven't changed.
    const hardState = termAndVote.emit(log.commit);
    outbox.emit({
      type: "persist",
      hardState,
      truncateFrom: null,
      entries: [],
    });
    if (leader === null) return;
    outbox.sendWhenDurable(leader, { type: "appendReply", index: meta.index });
  }

  /** See `Replica.dump`. */
  dump() {
    return { installing: this.#installing };
  }
}
