/**
 * Looks past a long command, at the committed entries that wait for it.
 *
 * A node reads the group `default` to learn that it is ready, and that it knows the current users.
 * If these reads waited for one tenant's large delete, all nodes would leave their load balancer,
 * and would then refuse the users of all other databases. They needn't wait as long as the waiting
 * entries change only data.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { Index, LogEntry } from "../../replicate/message.ts";
import { decodeCommandBatch, type Request } from "../../store/command.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";

/** The commands that can change the users, the catalogue or the identity of the cluster. */
const CLUSTER_COMMANDS: ReadonlySet<Request["type"]> = new Set([
  "changeCatalogue",
  "changeUsers",
  "identify",
  "restore",
]);

export interface LookaheadOptions {
  readonly disk: Pick<ReplicaStorage, "entries" | "lastIndex">;
  readonly core: { readonly commit: Index };
  readonly store: () => { readonly appliedIndex: Index };
}

export class Lookahead {
  readonly #options: LookaheadOptions;
  /** The unapplied entries up to this index change only data. */
  #dataIndex = 0;
  /** The last entry that was found to change more than data. */
  #clusterIndex = 0;

  constructor(options: LookaheadOptions) {
    this.#options = options;
  }

  /** Examines some more entries. Returns an index up to which only changes of data are missing. */
  advance(): Index {
    const { disk, core, store } = this.#options;
    this.#dataIndex = Math.max(this.#dataIndex, store().appliedIndex);
    const next = this.#dataIndex + 1;
    const last = Math.min(core.commit, disk.lastIndex);
    if (next > last || next === this.#clusterIndex) return this.#dataIndex;
    for (const entry of disk.entries(next, last + 1, LIMITS.batchBytesMax)) {
      if (changesCluster(entry)) {
        this.#clusterIndex = entry.index;
        break;
      }
      this.#dataIndex = entry.index;
    }
    return this.#dataIndex;
  }
}

function changesCluster(entry: LogEntry): boolean {
  if (entry.type !== "batch") return entry.type === "configuration";
  return decodeCommandBatch(entry.data).commands.some(({ request }) =>
    CLUSTER_COMMANDS.has(request.type)
  );
}
