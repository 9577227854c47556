/**
 * A group's part in sending a snapshot (`../snapshots/outgoing.ts`): it waits for a commit of the
 * rows, keeps the log that follows the snapshot, and tells the Raft core how the transfer has
 * ended.
 *
 * @module
 */

import type { Input } from "../../replicate/effect.ts";
import type { Index, MemberId } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";
import type { Housekeeping } from "./housekeeping.ts";

export interface SnapshotRequestsOptions {
  readonly core: Pick<ReplicaStatus, "progress">;
  readonly disk: Pick<ReplicaStorage, "afterCommit" | "storeState">;
  readonly housekeeping: Pick<
    Housekeeping,
    "hasDroppedSplit" | "keepLog" | "askToKeepLog"
  >;
  /** Puts an input into the inbox of the next Ready cycle. */
  readonly enqueue: (input: Input & { type: "snapshotSent" }) => void;
}

export class SnapshotRequests {
  readonly #options: SnapshotRequestsOptions;

  constructor(options: SnapshotRequestsOptions) {
    this.#options = options;
  }

  /**
   * Waits for a commit of the rows, since a snapshot is a copy of the committed rows. Calls `done`
   * with their index, or with null if the log has dropped entries after an unfinished split
   * (`Housekeeping.hasDroppedSplit`). A follower could then skip the split's entry with the
   * snapshot, and would make no copy for the new shard.
   */
  prepare(done: (index: Index | null) => void): void {
    const { disk, housekeeping } = this.#options;
    disk.afterCommit(() =>
      done(housekeeping.hasDroppedSplit ? null : disk.storeState.appliedIndex)
    );
  }

  /** Makes all replicas keep the entries after `index` for a while. Repeat it during a transfer. */
  keepLog(member: MemberId, index: Index): void {
    const { housekeeping } = this.#options;
    housekeeping.keepLog({ member, index });
    housekeeping.askToKeepLog({ member, index });
  }

  /** Call when the member has the log up to `index`, or with null if its snapshot is given up. */
  ended(member: MemberId, index: Index | null): void {
    const { core, enqueue } = this.#options;
    // The core needs the outcome only while it leads, and still waits for this member's snapshot.
    if (core.progress().get(member)?.state !== "snapshot") return;
    const ok = index !== null;
    enqueue({ type: "snapshotSent", member, ok, index: index ?? 0 });
  }
}
