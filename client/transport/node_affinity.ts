/**
 * Keeps the calls of one list, query or scan with `allowStale` at one node. Such a read may take a
 * call for each page. All calls name the revision of the first call, which other nodes may not have
 * reached, or may have compacted. The client's current node wouldn't do, because any other call can
 * make the client choose another node.
 *
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";

/** The node of one stale list or query. */
export class NodeAffinity {
  #address: string | undefined;

  /** The node that has answered the last call, which gets the first attempt of the next call. */
  get address(): string | undefined {
    return this.#address;
  }

  /**
   * Waits for the response to an attempt at `address`.
   *
   * @throws {DkvError} NO_LEADER, which is retried, if the node lacks the revision of an earlier
   *   response. A node with a leader would have waited for that revision.
   */
  async observe<Result>(
    address: string,
    response: Promise<Result>,
  ): Promise<Result> {
    try {
      const result = await response;
      this.#address = address;
      return result;
    } catch (cause) {
      const isLater = this.#address !== undefined;
      if (!isLater || !hasCode(cause, "REVISION_FUTURE")) throw cause;
      const text =
        `${address} has no leader, and lacks the revision at which this read has begun`;
      throw new DkvError("NO_LEADER", text, { cause });
    }
  }
}
