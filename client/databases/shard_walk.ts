/**
 * Work that takes many calls in each shard, and keeps its progress through splits. If a shard
 * refuses a call because it has split, each successor goes on with a copy of the shard's progress.
 * Both successors have the history of the shard, so cursors and revisions still hold there.
 *
 * Work that can simply start over uses `Shards.across` instead.
 *
 * @see docs/decisions.md#a-call-states-how-many-shards-its-client-knows
 * @module
 */

import type { Range } from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../calls/arguments.ts";
import { copyPlainData } from "../calls/plain_data.ts";
import type { Shard, Shards } from "./shards.ts";

/** The work in one shard. @internal */
export interface ShardVisit<Progress> {
  readonly shard: Shard;
  /** The progress in this shard, which the caller updates. A split calls `copyPlainData` on it. */
  readonly progress: Progress;
}

/** @internal */
export class ShardWalk<Progress> {
  readonly #shards: Shards;
  readonly #range: Range;
  readonly #visits: ShardVisit<Progress>[];

  /** Each visit gets a copy of its progress. A successor without keys of `range` gets no visit. */
  constructor(
    shards: Shards,
    { range, visits }: {
      range: Range;
      visits: readonly ShardVisit<Progress>[];
    },
  ) {
    this.#shards = shards;
    this.#range = range;
    this.#visits = visits.map(copyVisit);
  }

  /** A walk over the shards that can have keys of a range, which all begin with one progress. */
  static over<Progress>(
    requests: { readonly shards: Shards; shardsWith(range: Range): Shard[] },
    { range, progress }: { range: Range; progress: Progress },
  ): ShardWalk<Progress> {
    const visits = requests.shardsWith(range).map((shard) => ({
      shard,
      progress,
    }));
    return new this(requests.shards, { range, visits });
  }

  get visits(): readonly ShardVisit<Progress>[] {
    return this.#visits;
  }

  /** The progress in each shard. */
  get progress(): Progress[] {
    return this.#visits.map(({ progress }) => progress);
  }

  /** Works in one shard after the other, and yields what the work yields. */
  async *inTurn<Item>(
    limits: CallOptions,
    work: (visit: ShardVisit<Progress>) => AsyncIterable<Item>,
  ): AsyncGenerator<Item, void, undefined> {
    for (let at = 0; at < this.#visits.length;) {
      const visit = this.#visits[at]!;
      try {
        yield* work(visit);
        at++;
      } catch (error) {
        await this.#replace(visit, { error, limits });
      }
    }
  }

  /** Works in all shards at the same time. It waits for all shards before it throws. */
  async atOnce(
    limits: CallOptions,
    work: (visit: ShardVisit<Progress>) => Promise<void>,
  ): Promise<void> {
    const run = async (
      visits: readonly ShardVisit<Progress>[],
    ): Promise<void> => {
      const runs = visits.map((visit) =>
        work(visit).catch((error) =>
          this.#replace(visit, { error, limits }).then(run)
        )
      );
      await Promise.allSettled(runs);
      await Promise.all(runs);
    };
    await run(this.#visits);
  }

  /**
   * Replaces the visit of a shard that has split with visits of its successors, and returns them.
   *
   * @throws `error`, unless a split caused it
   */
  async #replace(
    visit: ShardVisit<Progress>,
    { error, limits }: { error: unknown; limits: CallOptions },
  ): Promise<ShardVisit<Progress>[]> {
    if (!this.#shards.isSplit(error)) throw error;
    const successors = await this.#shards.successors(
      visit.shard,
      this.#range,
      limits,
    );
    // After an abort, a later call may have replaced the visit already.
    limits.signal?.throwIfAborted();
    const visits = successors.map((shard) => copyVisit({ ...visit, shard }));
    this.#visits.splice(this.#visits.indexOf(visit), 1, ...visits);
    return visits;
  }
}

function copyVisit<Progress>(
  { shard, progress }: ShardVisit<Progress>,
): ShardVisit<Progress> {
  return { shard, progress: copyPlainData(progress) };
}
