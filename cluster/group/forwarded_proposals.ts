/**
 * Proposals that other nodes have forwarded to this leader, waiting for its next log entry.
 *
 * A node forwards a proposal again if it gets no response, so the leader remembers which proposals
 * it has accepted or refused in this term and ignores duplicates. A refusal is final: the client
 * may already have been told that nothing was changed.
 *
 * The leader checks each forwarded command as it checks the requests of its own clients. Once in
 * the log, a malformed command would stop every replica.
 *
 * @module
 */

import type {
  ForwardedCommand,
  RefusalCode,
} from "../../proto/generated/peer.ts";
import { decodeCommand } from "../../store/command.ts";
import { checkCommand } from "../../store/operations/table.ts";
import type { Command } from "../../proto/generated/entry.ts";
import type { Budget } from "../../base/resources/budget.ts";
import { DkvError, NOTHING_CHANGED } from "../../base/errors.ts";
import { HISTORY_ADVICE } from "../../base/space_advice.ts";
import type { Message } from "../../replicate/message.ts";
import { oldest, type Proposal, type Proposals } from "./proposals.ts";
import type { Footprint } from "../../store/users/footprint.ts";
import { LIMITS } from "../../base/limits.ts";

/** The proposals of a message that the leader refused. */
export interface Refusal {
  readonly ids: readonly number[];
  readonly code: RefusalCode;
}

/** Returns why the nodes have no room for a write with this footprint; null if they have. */
type SpaceTest = (footprint: Footprint, command: Command) => RefusalCode | null;

/** The forwarded proposals of one term as leader. */
export class ForwardedProposals {
  /** Oldest first. */
  #queue: ForwardedCommand[] = [];
  readonly #bytes: Budget;
  /**
   * For each sending process, the ids of the proposals that this leader has accepted or refused.
   * The sender has results for all ids below `floor`, so those ids are ignored and needn't be kept.
   */
  readonly #seen = new Map<number, { floor: number; ids: Set<number> }>();
  /**
   * Whether the last entry took the leader's own proposals before the forwarded proposals. The
   * order alternates. Otherwise, one queue could fill every entry and starve the other.
   */
  #isOwnFirst = false;

  constructor(bytes: Budget) {
    this.#bytes = bytes;
  }

  /** How many proposals wait for the next entry. */
  get size(): number {
    return this.#queue.length;
  }

  /**
   * Queues the proposals of a message, unless they are duplicates or it refuses them, for example
   * because `spaceRefusalOf` says that the disks have no room for them.
   */
  accept(
    message: Message & { type: "forward" },
    spaceRefusalOf: SpaceTest,
  ): Refusal[] {
    const { origin, settledBelow } = message;
    const seen = this.#seen.getOrInsertComputed(
      origin,
      () => ({ floor: 0, ids: new Set() }),
    );
    seen.floor = Math.max(seen.floor, settledBelow);
    // The set is in the order of arrival, so a low id stays until the ids before it are forgotten.
    for (const id of seen.ids) {
      if (id >= seen.floor) break;
      seen.ids.delete(id);
    }
    const refused = new Map<RefusalCode, number[]>();
    for (const proposal of message.commands) {
      const { id, data } = proposal;
      if (id < seen.floor || seen.ids.has(id)) continue;
      seen.ids.add(id);
      const code = this.#refusalOf(proposal, origin, spaceRefusalOf);
      if (code === null) {
        this.#queue.push(proposal);
        this.#bytes.charge(data.length);
      } else refused.getOrInsert(code, []).push(id);
    }
    return [...refused].map(([code, ids]) => ({ code, ids }));
  }

  #refusalOf(
    { id, data }: ForwardedCommand,
    origin: number,
    spaceRefusalOf: SpaceTest,
  ): RefusalCode | null {
    let command: Command;
    let footprint: Footprint;
    try {
      command = decodeCommand(data);
      footprint = checkCommand(command, data.length);
    } catch (error) {
      if (error instanceof DkvError) return "malformed";
      throw error;
    }
    if (command.origin !== origin || command.id !== id) return "malformed";
    const refusal = spaceRefusalOf(footprint, command);
    if (refusal !== null) return refusal;
    return this.#bytes.lacking(data.length) === null ? null : "overloaded";
  }

  /**
   * Chooses the proposals for the next entry, from this queue and the leader's own queue. They stay
   * queued. An entry must fit into one message to a follower, so its commands exceed
   * `batchBytesMax` by at most one command.
   */
  nextWith(
    proposals: Pick<Proposals, "next">,
  ): { own: Proposal[]; forwarded: ForwardedCommand[] } {
    const { batchBytesMax: bytesMax } = LIMITS;
    this.#isOwnFirst = !this.#isOwnFirst;
    if (this.#isOwnFirst) {
      const own = proposals.next(bytesMax);
      return {
        own,
        forwarded: oldest(this.#queue, bytesMax - proposalsBytes(own)),
      };
    }
    const forwarded = oldest(this.#queue, bytesMax);
    return {
      own: proposals.next(bytesMax - proposalsBytes(forwarded)),
      forwarded,
    };
  }

  /** Removes the proposals that {@linkcode nextWith} returned, once they are in the log. */
  remove(proposals: readonly ForwardedCommand[]): void {
    this.#queue = this.#queue.slice(proposals.length);
    this.#bytes.release(proposalsBytes(proposals));
  }

  /** Call when the leadership ends. Drops the queued proposals, and frees their budget. */
  close(): void {
    this.remove(this.#queue);
  }
}

/** The error for a client whose write the leader refused. */
export function refusalError(code: RefusalCode): DkvError {
  switch (code) {
    case "diskFull":
      return new DkvError(
        "DISK_FULL",
        `The leader's disk or the disks of most nodes are nearly full. ${NOTHING_CHANGED}. Deletes ` +
          "are accepted while the reserve lasts, other writes once there is free space. " +
          HISTORY_ADVICE,
      );
    case "noDeleteRoom":
      return new DkvError(
        "DISK_FULL",
        "The leader's disk or the disks of most nodes have no room for more deletes before a " +
          "compaction (compactionReserveBytes). `dkv reclaim` deletes and compacts in turns. " +
          HISTORY_ADVICE,
      );
    case "noDiskHeadroom":
      return new DkvError(
        "DISK_FULL",
        "The restore would fill the disk of a node, and stop the writes of the databases in use. " +
          "Free some space, or restore into another cluster",
      );
    case "noMemoryHeadroom":
      return new DkvError(
        "QUOTA_EXCEEDED",
        "The restore would fill a node's memory for messages, and stop the queues of " +
          "the databases in use. Give the nodes more memory, or restore into another cluster",
      );
    case "overloaded":
      return new DkvError(
        "OVERLOADED",
        `Too many writes are pending on the leader. ${NOTHING_CHANGED}`,
      );
    case "malformed":
      return new DkvError(
        "MALFORMED",
        "The leader does not accept the write, for example because it runs another version of dkv. " +
          NOTHING_CHANGED,
      );
  }
}

function proposalsBytes(
  proposals: readonly { readonly data: Uint8Array }[],
): number {
  return proposals.reduce((sum, { data }) => sum + data.length, 0);
}
