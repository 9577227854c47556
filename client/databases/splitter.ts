/**
 * Runs the splits that `Databases.split` asks for. A node only begins a split, one at a time for
 * each database. So the client chooses where to cut, begins the split, and watches the list of
 * databases until the split is over. The cluster completes a split even if the client goes away.
 *
 * @module
 */

import { inSteps } from "../../base/outcome.ts";
import {
  DkvError,
  hasCode,
  isErrorCode,
  lastFailureOf,
  OutcomeUnknownError,
} from "../../base/errors.ts";
import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { counted } from "../../base/encoding/text.ts";
import { delay, performance } from "../../base/time/timer.ts";
import {
  layoutOf,
  planCuts,
  rangeOfShard,
  shardCountOf,
  type ShardLayout,
} from "../../proto/formats/shard_layout.ts";
import type { Database } from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../calls/arguments.ts";

/** The pause between two looks at a running split grows from `min` to `max`. */
const POLL_MS = { min: 20, max: 500 };

/** What the list of databases says about the splits of a database. */
type SplitState =
  & Pick<
    Database,
    "name" | "isSharded" | "cuts" | "splittingShard" | "splitError"
  >
  & { readonly shards: readonly { readonly group: string }[] };

/** The calls that the splitter makes. */
export interface SplitCalls {
  /** The time limit of one call. */
  readonly timeoutMs: number;
  list(limits: CallOptions): Promise<{ databases: readonly SplitState[] }>;
  /** Begins to split the shard whose range has this cut (`proto/formats/shard_layout.ts`). */
  begin(cut: number, limits: CallOptions): Promise<void>;
}

/** Serves one call of `Databases.split`. */
export class Splitter {
  readonly #name: string;
  readonly #limits: CallOptions;
  readonly #calls: SplitCalls;
  readonly #endMs: number;
  /**
   * The Raft group of shard 0, once the splitter has seen the database. A database that is deleted
   * and created again has another group, and the caller hasn't asked to split that database.
   */
  #firstGroup: string | undefined;

  constructor(name: string, limits: CallOptions, calls: SplitCalls) {
    this.#name = name;
    this.#limits = limits;
    this.#calls = calls;
    this.#endMs = performance.now() + (limits.timeoutMs ?? Infinity);
  }

  /** Splits shards until the database has this many. */
  async raiseTo(shards: number): Promise<void> {
    const name = this.#name;
    if (shards > CLIENT_LIMITS.shardsMax) {
      const text =
        `Database ${name} can't have ${shards} shards, at most ${CLIENT_LIMITS.shardsMax}`;
      throw new DkvError("DATABASE_LIMIT", text, {
        advice: "ask for fewer shards",
      });
    }
    let layout = layoutIn(await this.#idleState());
    const before = shardCountOf(layout);
    if (before > shards) {
      const text =
        `Database ${name} already has ${before} shards, more than ${shards}, and shards can't be merged`;
      throw new DkvError("DATABASE_INVALID", text);
    }
    await inSteps(async (noteChange) => {
      // Plans anew after each split, because somebody else may have split a shard, too.
      while (shardCountOf(layout) < shards) {
        layout = await this.#cutAt(planCuts(layout, shards)[0]!, layout);
        noteChange(
          `Database ${name} was split into ${
            shardCountOf(layout)
          } of ${shards} shards`,
        );
      }
    });
  }

  /** Splits one shard in the middle of its range. */
  async halve(shard: number): Promise<void> {
    const layout = layoutIn(await this.#idleState());
    const count = shardCountOf(layout);
    if (shard >= count) {
      const numbers = count === 1 ? "shard 0" : `0 to ${count - 1}`;
      const text =
        `Database ${this.#name} has no shard ${shard}, only ${numbers}`;
      throw new DkvError("DATABASE_INVALID", text);
    }
    const { start, end } = rangeOfShard(layout, shard);
    await this.#cutAt(Math.floor((start + end) / 2), layout);
  }

  /** Makes one split of a database that has the layout `before`, and returns the new layout. */
  async #cutAt(cut: number, before: ShardLayout): Promise<ShardLayout> {
    while (true) {
      await this.#begin(cut);
      const state = await this.#stateAfterSplit();
      const layout = layoutIn(state);
      if (layout.cuts.includes(cut)) return layout;
      // Without an error, the split was given up, and a later split has cleared the reason.
      if (state.splitError === undefined) continue;
      const { code, message } = state.splitError;
      throw new DkvError(
        isErrorCode(code) ? code : "INTERNAL",
        `Database ${this.#name} stays at ${
          counted(shardCountOf(before), "shard")
        }. ${message}`,
        { advice: "remove the cause that the message names, and split again" },
      );
    }
  }

  /** Begins a split. Waits while its shard moves to another node, which can take minutes. */
  #begin(cut: number): Promise<void> {
    return inSteps(async (noteChange) => {
      while (true) {
        try {
          return await this.#calls.begin(cut, this.#nextLimits());
        } catch (error) {
          const hasTime = performance.now() + POLL_MS.max < this.#endMs;
          const isBusy = hasCode(lastFailureOf(error), "OVERLOADED");
          if (!isBusy || !hasTime) throw error;
          if (error instanceof OutcomeUnknownError) {
            noteChange(`A split of database ${this.#name} may have begun`);
          }
        }
        await delay(POLL_MS.max, this.#limits.signal);
      }
    });
  }

  /** Waits for the end of a split that has begun. An error says what becomes of that split. */
  async #stateAfterSplit(): Promise<SplitState> {
    const name = this.#name;
    try {
      return await this.#idleState();
    } catch (error) {
      if (hasCode(error, "DATABASE_NOT_FOUND", "DATABASE_REPLACED")) {
        const text = `Database ${name} was deleted while it was being split`;
        throw new DkvError(error.code, text);
      }
      throw new OutcomeUnknownError(
        error,
        `A split of database ${name} has begun, and the cluster goes on with it`,
      );
    }
  }

  /** The state of the database, as soon as none of its shards is being split. */
  async #idleState(): Promise<SplitState> {
    const name = this.#name;
    for (let ms = POLL_MS.min;; ms = Math.min(1.5 * ms, POLL_MS.max)) {
      const { databases } = await this.#calls.list(this.#nextLimits());
      const state = databases.find((database) => database.name === name);
      if (state === undefined) {
        throw new DkvError("DATABASE_NOT_FOUND", `Database not found: ${name}`);
      }
      const group = state.shards[0]?.group;
      this.#firstGroup ??= group;
      if (group !== this.#firstGroup) {
        const text = `Database ${name} was deleted and created again`;
        throw new DkvError("DATABASE_REPLACED", text);
      }
      if (!state.isSharded) {
        const text =
          `Database ${name} isn't sharded, so it can't be split: only a database created with shards can`;
        throw new DkvError("DATABASE_INVALID", text);
      }
      if (state.splittingShard === undefined) return state;
      await delay(ms, this.#limits.signal);
    }
  }

  /**
   * The limits for the next call to a node. That call never gets more than the client's usual time,
   * so that a missing majority is reported soon.
   *
   * @throws {DkvError} DEADLINE_EXCEEDED, or the reason of the abort
   */
  #nextLimits(): CallOptions {
    const { signal, timeoutMs } = this.#limits;
    signal?.throwIfAborted();
    const leftMs = this.#endMs - performance.now();
    if (leftMs > 0) {
      return { signal, timeoutMs: Math.min(leftMs, this.#calls.timeoutMs) };
    }
    const text =
      `The splits of database ${this.#name} did not end within ${timeoutMs} ms`;
    throw new DkvError("DEADLINE_EXCEEDED", text);
  }
}

function layoutIn({ shards, cuts = [] }: SplitState): ShardLayout {
  return layoutOf(shards.length, cuts);
}
