/**
 * Messages of other nodes that must wait until this node has saved a small file, such as the file
 * with a higher cluster version. `host.ts` decides which messages wait. To the groups, they look
 * like messages that a slow network has delayed.
 *
 * A _frame_ is a batch of messages from one node. A _hello_ is the message with which that node has
 * introduced itself.
 *
 * @module
 */

import type { Hello, Messages } from "../proto/generated/peer.ts";

/**
 * How many frames of one node may wait. Later ones are dropped, as when a connection breaks.
 * Their size is limited by the sender, which gets no answers meanwhile.
 */
const FRAMES_MAX = 4096;

export interface HeldMessagesOptions {
  readonly mustWait: (sender: Hello, messages: Messages) => boolean;
  readonly deliver: (sender: Hello, messages: Messages) => void;
}

/** Delivers the frames of each node in their order. */
export class HeldMessages {
  readonly #options: HeldMessagesOptions;
  /** The waiting frames by node id, the oldest first. */
  readonly #held = new Map<string, [Hello, Messages][]>();

  constructor(options: HeldMessagesOptions) {
    this.#options = options;
  }

  /** Delivers a frame at once, unless it or an earlier frame of its node must wait. */
  receive(sender: Hello, messages: Messages): void {
    const { mustWait, deliver } = this.#options;
    if (!this.#held.has(sender.nodeId) && !mustWait(sender, messages)) {
      return deliver(sender, messages);
    }
    const frames = this.#held.getOrInsert(sender.nodeId, []);
    if (frames.length < FRAMES_MAX) frames.push([sender, messages]);
  }

  /** Delivers the frames that need not wait any longer. Call it after a file has been saved. */
  release(): void {
    const frames = [...this.#held.values()].flat();
    this.#held.clear();
    for (const [sender, messages] of frames) this.receive(sender, messages);
  }
}
