/**
 * What an administrator does to one group: compact its history, and transfer its leadership. The
 * handlers of the APIs reach it as `KeyValueService.maintenance`.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import {
  hasCompactedRows,
  type RowRemoval,
} from "../cluster/group/compaction.ts";
import type { ReadGate } from "../cluster/group/read_gate.ts";
import { nodeOfMember } from "../cluster/peer/identity.ts";
import type { CompactRequest } from "../proto/generated/kvstore.ts";
import type { MemberId } from "../replicate/message.ts";
import type { ReplicaStatus } from "../replicate/status.ts";
import type { Store } from "../store.ts";
import type { Request } from "../store/command.ts";
import { printableKey } from "../store/validate.ts";
import type { Admission, CallOptions } from "./admission.ts";
import type { Audit } from "./audit.ts";
import { waitAt } from "./gate.ts";
import { refuse } from "./membership.ts";

/** What the maintenance needs from its replica. `Group` explains each member. */
export interface MaintainedReplica {
  readonly core: Pick<ReplicaStatus, "configuration" | "term" | "leader">;
  readonly store: Pick<Store, "state">;
  readonly rowRemoval: Pick<RowRemoval, "force">;
  readonly isClosed: boolean;
  readonly leadership: { request(target: MemberId | null): void };
}

export interface ReplicaMaintenanceOptions {
  /** Where a call waits until the replica may answer it. */
  readonly gate: ReadGate;
  readonly admission: Pick<Admission, "check" | "timeoutOf">;
  readonly audit: Audit;
  readonly database: string;
  readonly tickMs: number;
  readonly write: (request: Request, options: CallOptions) => Promise<unknown>;
}

export class ReplicaMaintenance {
  readonly #group: MaintainedReplica;
  readonly #options: ReplicaMaintenanceOptions;

  constructor(group: MaintainedReplica, options: ReplicaMaintenanceOptions) {
    this.#group = group;
    this.#options = options;
  }

  // ---------------------------------------------------------------- history

  /**
   * Compacts the history: no revision before `revision` can be read afterwards. With `raise`, a
   * store whose revision is lower jumps to `revision`, instead of refusing the request.
   */
  async compact(
    request: { revision: number } & Partial<CompactRequest>,
    options: CallOptions,
  ): Promise<void> {
    const write = () =>
      this.#options.write(
        { type: "compact", raise: false, ...request },
        options,
      );
    const { audit, database } = this.#options;
    await audit.run("compact the history", { ...options, database }, write);
  }

  /** Resolves when this node has deleted the rows of all compacted versions. */
  async waitForCompaction(options: CallOptions): Promise<void> {
    const isDone = () => !hasCompactedRows(this.#group.store.state);
    this.#group.rowRemoval.force();
    // As in etcd, only the client's deadline ends the wait: a large history can take minutes.
    const timeoutMs = options.timeoutMs ?? Infinity;
    if (await this.#waitFor(isDone, { ...options, timeoutMs })) return;
    const text =
      "The history was compacted, but its rows were not deleted before the deadline";
    throw new DkvError("DEADLINE_EXCEEDED", text);
  }

  /** Checks a condition on every tick. False if the call or the replica ends first. */
  async #waitFor(isMet: () => boolean, options: CallOptions): Promise<boolean> {
    const { tickMs } = this.#options;
    const endMs = performance.now() +
      this.#options.admission.timeoutOf(options);
    while (!isMet() && performance.now() < endMs) {
      if (options.reader?.cancelled || this.#group.isClosed) break;
      await new Promise((resolve) => setTimeout(resolve, tickMs));
    }
    return isMet();
  }

  // ---------------------------------------------------------------- leadership

  /** Transfers leadership to a node, or to any if `nodeId` is empty. Returns the new leader. */
  transferLeadership(nodeId: string, options: CallOptions): Promise<string> {
    const to = nodeId === "" ? "any node" : printableKey(nodeId);
    const run = () => this.#transfer(nodeId, options);
    return this.#options.audit.run(
      `transfer the leadership to ${to}`,
      options,
      run,
    );
  }

  async #transfer(nodeId: string, options: CallOptions): Promise<string> {
    const action = "transfer the leadership";
    const access = { type: "administer", action } as const;
    const { gate, admission } = this.#options;
    // The permission is checked by a stale read. Without a majority, a linearizable read would
    // fail, and the caller would get an error about a read instead of the transfer.
    await waitAt(gate, access, { ...options, allowStale: true });
    admission.check(access, options.caller);
    const { configuration, term: before } = this.#group.core;
    const target = nodeId === ""
      ? null
      : configuration.voters.find((member) => nodeOfMember(member) === nodeId);
    if (target === undefined) {
      refuse(`${printableKey(nodeId)} cannot lead: it is not a voter`);
    }
    if (target === null && configuration.voters.length < 2) {
      refuse("Leadership cannot be transferred: there is no other voter");
    }
    if (target !== null && this.#group.core.leader === target) return nodeId;
    this.#group.leadership.request(target);
    const hasMoved = () => {
      const { leader, term } = this.#group.core;
      return leader !== null && term > before &&
        (target === null || leader === target);
    };
    if (await this.#waitFor(hasMoved, options)) {
      return nodeOfMember(this.#group.core.leader!);
    }
    throw new DkvError(
      "OUTCOME_UNKNOWN",
      "Leadership was not transferred before the deadline, but may still be",
    );
  }
}
