/**
 * Counts the responses that the client of one connection hasn't read yet in the budgets of the
 * node. Without the count, clients that send requests and never read could fill the memory.
 *
 * Unauthenticated clients have a budget of their own, so that users never wait for them. When that
 * budget is exceeded, the node closes their connections.
 *
 * @module
 */

import type {
  NodeResources,
  OutputBudgets,
} from "../../base/resources/resources.ts";

/**
 * For how many ticks, of about a second each, a client may leave its responses unread while others
 * wait for the memory.
 */
const STALLED_TICKS_MAX = 2;

export interface UnsentResponsesOptions {
  readonly resources: Pick<NodeResources, "newOutput" | "unauthenticatedBytes">;
  /**
   * The unauthenticated connections that have unread responses, in the order in which they fell
   * behind. All connections of a server share this set.
   */
  readonly behind: Set<UnsentResponses>;
  /** Closes the connection at once. */
  readonly disconnect: () => void;
}

export class UnsentResponses {
  readonly #options: UnsentResponsesOptions;
  #budgets: OutputBudgets;
  /** The bytes that are charged to the ordinary budgets, and to the unauthenticated budget. */
  #ordinaryBytes = 0;
  #unauthenticatedBytes = 0;

  constructor(options: UnsentResponsesOptions) {
    this.#options = options;
    this.#budgets = options.resources.newOutput();
  }

  /** The connection's share of the node's budgets for responses. */
  get budgets(): OutputBudgets {
    return this.#budgets;
  }

  /**
   * Lifts the limits of the connection, so that only the limits of the node remain. This is for a
   * connection on which another node passes on the calls of all its clients: one slow client would
   * otherwise use up the connection's share, and block the other clients.
   */
  removeLimits(): void {
    this.#budgets = this.#options.resources.newOutput(Infinity);
  }

  /** Sets the number of unread bytes. This may close unauthenticated connections, even its own. */
  count(bytes: number, isUnauthenticated: boolean): void {
    const unauthenticated = isUnauthenticated ? bytes : 0;
    const ordinary = bytes - unauthenticated;
    const moreOrdinary = ordinary - this.#ordinaryBytes;
    const moreUnauthenticated = unauthenticated - this.#unauthenticatedBytes;
    this.#ordinaryBytes = ordinary;
    this.#unauthenticatedBytes = unauthenticated;
    this.#budgets.streamedBytes.charge(moreOrdinary);
    if (moreUnauthenticated === 0) return;
    const { behind, resources: { unauthenticatedBytes } } = this.#options;
    unauthenticatedBytes.charge(moreUnauthenticated);
    if (unauthenticated === 0) return void behind.delete(this);
    // Close the connection that fell behind first, not the connection with the most unread bytes,
    // which may belong to a monitoring tool that is about to read a large response.
    for (const oldest of behind.add(this)) {
      if (!unauthenticatedBytes.isExceeded) return;
      oldest.#options.disconnect();
      oldest.count(0, true);
    }
  }
}

/**
 * For how many ticks a client may read nothing before the node drops its responses. There is no
 * limit as long as the unread responses keep no other client waiting.
 */
export function stalledTicksMax(resources: NodeResources): number {
  // This budget counts the unread responses of all clients. While it is exceeded, other clients
  // don't just wait: the reads in their pipelines fail with OVERLOADED.
  if (resources.unsentBytes.isExceeded) return 1;
  const isInTheWay = resources.unsentRangeBytes.isExceeded ||
    resources.unsentRangeBytes.waiting > 0 ||
    resources.streamedBytes.waiting > 0 ||
    resources.sortedKeyBytes.waiting > 0 ||
    resources.largeResponses.waiting > 0;
  return isInTheWay ? STALLED_TICKS_MAX : Infinity;
}
