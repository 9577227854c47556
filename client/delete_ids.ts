/**
 * Makes the ids that connect the parts of a delete in several shards, and the passes of a clear.
 *
 * An id has a time that precedes all these parts. The time comes from a node: with this program's
 * clock, which may be ahead, a revert could miss a part that a compaction has removed.
 *
 * @see docs/decisions.md#a-large-delete-goes-in-batches
 * @module
 */

import { DELETE_IDS_PER_MS, deleteIdOf } from "../proto/formats/delete_id.ts";
import { CLUSTER_STATUS } from "../proto/generated/kvstore_client.ts";
import type { CallOptions } from "./arguments.ts";
import { closedError } from "./transport/connections.ts";
import { Deadline } from "./transport/deadline.ts";
import type { Endpoints } from "./transport/endpoints.ts";
import type { Turns } from "./turns.ts";

/** @internal */
export class DeleteIds {
  readonly #endpoints: Endpoints;
  readonly #turns: Turns;
  #counter: number | undefined;
  /** The last Unix time that a node has told. Each answer is a new object. */
  #answer = { timeMs: 0 };

  constructor(endpoints: Endpoints, turns: Turns) {
    this.#endpoints = endpoints;
    this.#turns = turns;
  }

  /**
   * Calls `begin` with a new id. `begin` must hand its first batches to the pipelines at once.
   * Until then, the client's later calls wait, so that the delete doesn't take their writes.
   */
  async withNewId<Result>(
    { timeoutMs, signal }: CallOptions,
    begin: (deleteId: number) => Promise<Result>,
  ): Promise<Result> {
    const { connections } = this.#endpoints;
    if (connections.isClosing) throw closedError();
    const deadline = new Deadline({ timeoutMs, signal }, connections.timeoutMs);
    const oldAnswer = this.#answer;
    const turn = this.#turns.takeAll();
    try {
      if (turn.ready !== null) await deadline.wait(turn.ready);
      // Deletes that wait together share an answer, or each would wait a round trip longer.
      if (this.#answer === oldAnswer) await this.#askTime(deadline.left());
      this.#counter ??= Math.floor(Math.random() * DELETE_IDS_PER_MS);
      // Without `await`, the turn ends before the delete does.
      return begin(deleteIdOf(this.#answer.timeMs, this.#counter++));
    } finally {
      turn.end();
    }
  }

  async #askTime(limits: CallOptions): Promise<void> {
    const options = { ...limits, hasTurn: true };
    const { timeMs } = await this.#endpoints.call(CLUSTER_STATUS, {}, options);
    this.#answer = { timeMs };
  }
}
