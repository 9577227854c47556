/**
 * Starts a snapshot for a member whose next entries the leader has dropped from its log.
 *
 * @module
 */

import type { Input } from "../../replicate/effect.ts";
import type { MemberId } from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";
import type { Applier } from "./applier.ts";
import type { GroupOutputs } from "./group_options.ts";
import type { Housekeeping } from "./housekeeping.ts";

export interface SnapshotRequestsOptions {
  readonly core: Pick<ReplicaStatus, "role" | "term">;
  readonly disk: Pick<ReplicaStorage, "commit">;
  readonly applier: Pick<Applier, "betweenEntries">;
  readonly housekeeping: Pick<Housekeeping, "hasDroppedSplit" | "keepLogFor">;
  readonly outputs: Pick<GroupOutputs, "sendSnapshot">;
  /** Puts an input into the inbox of the next Ready cycle. */
  readonly enqueue: (input: Input & { type: "snapshotSent" }) => void;
}

export class SnapshotRequests {
  readonly #options: SnapshotRequestsOptions;

  constructor(options: SnapshotRequestsOptions) {
    this.#options = options;
  }

  /**
   * Call when the Raft core asks for a snapshot. Waits for the end of a paused entry, and does
   * nothing if this replica has stopped leading by then.
   */
  start(member: MemberId): void {
    const { core, disk, applier, housekeeping, outputs, enqueue } =
      this.#options;
    const { term } = core;
    applier.betweenEntries(() => {
      if (core.role !== "leader" || core.term !== term) return;
      if (housekeeping.hasDroppedSplit) {
        return enqueue({ type: "snapshotSent", member, ok: false, index: 0 });
      }
      disk.commit(); // The snapshot is a copy of the rows as of their last commit.
      housekeeping.keepLogFor(member);
      outputs.sendSnapshot(member, term);
    });
  }
}
