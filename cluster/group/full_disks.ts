/**
 * Which disks are full, as far as a leader knows. Followers report theirs in the responses to
 * heartbeats.
 *
 * @module
 */

import { hasQuorum, isVoter } from "../../replicate/members.ts";
import type {
  Configuration,
  MemberId,
  Message,
} from "../../replicate/message.ts";

export class FullDisks {
  readonly #isOwnFull: () => boolean;
  /** The voters that have reported a full disk to this leader. */
  readonly #followers = new Set<MemberId>();

  constructor(isOwnFull: () => boolean) {
    this.#isOwnFull = isOwnFull;
  }

  /** Call for every message to another member: adds the state of this disk if it belongs there. */
  report(message: Message): Message {
    return message.type === "heartbeatReply" && this.#isOwnFull()
      ? { ...message, diskFull: true }
      : message;
  }

  /** Call for every message from another member. */
  received(message: Message, configuration: Configuration): void {
    if (message.type !== "heartbeatReply") return;
    const { from, diskFull = false } = message;
    if (diskFull && isVoter(configuration, from)) this.#followers.add(from);
    else this.#followers.delete(from);
  }

  /**
   * True if the leader must refuse writes that need space: its own disk is full, or full disks of
   * followers leave no majority that could store them.
   */
  mustRefuse(configuration: Configuration): boolean {
    const full = this.#followers;
    return this.#isOwnFull() ||
      full.size > 0 && !hasQuorum(configuration, (id) => !full.has(id));
  }

  /** Call when the role changes. */
  clear(): void {
    this.#followers.clear();
  }
}
