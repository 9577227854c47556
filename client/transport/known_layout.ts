/**
 * What a client knows about the shards of its database. It learns that from the status of nodes.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { clearTimeout, setTimeout } from "../../base/time/timer.ts";
import type { NodeStatus } from "../../proto/formats/node_status.ts";
import {
  layoutOf,
  type ShardLayout,
} from "../../proto/formats/shard_layout.ts";

export class KnownLayout {
  /** The newest layout that a node has reported; null if the database isn't known to be sharded. */
  layout: ShardLayout | null = null;
  /**
   * The name of the database if it is sharded, as the nodes report it. The client may not know the
   * name otherwise, because a user can have a default database.
   */
  database = "";
  /**
   * True once `connect` has returned a client without shards. If a node reports shards later, as it
   * can to a lazy client, calls fail with DATABASE_INVALID.
   */
  isUnsharded = false;
  /**
   * False until a node has confirmed `layout.base`, the number of shards at creation. A client with
   * the option `lazy` begins with a number that the program has passed, which may differ.
   */
  isReported = false;
  /** The callbacks that end the waits of {@linkcode changeWithin}. */
  readonly #waiters = new Set<() => void>();

  /** Resolves when a node has reported a newer layout, or after `ms`. */
  changeWithin(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const end = () => {
        clearTimeout(timer);
        this.#waiters.delete(end);
        resolve();
      };
      const timer = setTimeout(end, ms);
      this.#waiters.add(end);
    });
  }

  /**
   * Takes the layout from a node's status, unless the client knows as many splits already: the node
   * may be behind.
   *
   * @throws {DkvError} DATABASE_INVALID, see {@linkcode isUnsharded}.
   */
  learn({ shards, cuts = [], database }: NodeStatus): void {
    if (shards === 0) return;
    if (this.isUnsharded) {
      const text =
        `Database ${database} has shards: pass shards: ${shards}, or connect again without lazy`;
      throw new DkvError("DATABASE_INVALID", text);
    }
    this.database = database;
    if (this.layout === null || cuts.length > this.layout.cuts.length) {
      this.layout = layoutOf(shards, cuts);
      for (const end of this.#waiters) end();
    }
    this.isReported ||= shards - cuts.length === this.layout.base;
  }
}
