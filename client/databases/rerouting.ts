/**
 * Moves the operations of a shard that has split to the shards that own their keys now, and keeps
 * the order of the calls.
 *
 * ```text
 *   WRONG_SHARD ─▶ learn the ─▶ wait until the old names have ─▶ in one step: use the new names,
 *                  new layout   answered all that was sent       and send the held operations
 * ```
 *
 * Meanwhile, the pipelines with outdated names are *suspended*: they repeat the operations that
 * they have sent before, but hand over each new or refused operation, which is *held* here. If a
 * new call went to the new shard at once, it could overtake an earlier call on its key that the old
 * shard has yet to refuse.
 *
 * A shard refuses a write only if no attempt of the write has had an effect there, or ever will. So
 * a held write is sent as a new write, and is still applied once.
 *
 * @see docs/decisions.md#a-call-states-how-many-shards-its-client-knows
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { delay } from "../../base/time/timer.ts";
import { rejected } from "../transport/caller.ts";
import { closedError, type Connections } from "../transport/connections.ts";
import { watchDeadlines } from "../transport/deadline_watcher.ts";
import type { PendingOperation } from "../transport/pending_operation.ts";
import type { Pipeline } from "../transport/pipeline.ts";
import { keepRequestAlive } from "../transport/worker_requests.ts";

/** How often the suspended pipelines are checked for operations that still lack a response. */
const DRAIN_CHECK_MS = 2;

interface Routed {
  readonly pipeline: Pipeline;
}

/**
 * What an operation without a `shardHash` (the delete of a range across shard keys) resolves with:
 * the result of its shard, or after a split the outcome in each shard that has replaced it.
 */
export type Rerouted<Shard, Result> =
  | Result
  | {
    readonly shard: Shard;
    readonly result: Promise<Rerouted<Shard, Result>>;
  }[];

/** Which shards get the new operations of a client. */
export interface Routes<Shard extends Routed> {
  /** Resolves when the client knows the split because of which a shard refuses operations. */
  learnSplit(shard: Shard): Promise<unknown>;
  /** The shards that still get new operations, although the client knows that they have split. */
  outdated(): Shard[];
  /** From now on, new operations go to the shards of the newest layout that the client knows. */
  advance(): void;
  /** The shards that have replaced `shard`, or only the owner of `shardHash` if that isn't null. */
  heirsOf(shard: Shard, shardHash: number | null): Shard[];
}

/**
 * Each of these rules prevents a further race with a split. Some are implemented in other modules:
 *
 * - A refused call counts as settled. Otherwise, a refused read would block the write behind it,
 *   and the old name would never have answered all that was sent.
 * - The routing changes in one step, so that no call goes by half of a layout with two new splits.
 * - A shard's name also has the number of shards at creation, which a client with the option `lazy`
 *   may assume wrongly. An export states the number of shards in every name, too, and so misses no
 *   new shard.
 * - Renewals of leases follow the owner, or a listener would lose its jobs.
 * - A write waits for whichever feed has its key at the moment of the response. Otherwise, a cache
 *   that still follows the parent could miss the client's own write to the child.
 * - A revert sends each page of keys as one command, because the page has only one write id.
 */
export class Rerouting<Shard extends Routed> {
  readonly #routes: Routes<Shard>;
  readonly #connections: Connections;
  /** The shards with suspended pipelines, each with its held operations. */
  readonly #suspended = new Map<Shard, PendingOperation[]>();
  #isRunning = false;

  constructor(routes: Routes<Shard>, connections: Connections) {
    this.#routes = routes;
    this.#connections = connections;
  }

  /** Takes over an operation that has had no effect in `shard`, and whose caller still waits. */
  hold(shard: Shard, pending: PendingOperation): void {
    this.#suspend(shard).push(pending);
    // Outside of a pipeline, the operation must still count for the client's memory, and as an
    // unsettled write.
    this.#connections.waitingBytes += pending.memoryBytes;
    if (pending.isWrite) this.#connections.beginWrite();
    this.start(shard);
  }

  /** Call when a shard has answered WRONG_SHARD. Does nothing while a rerouting is under way. */
  start(shard: Shard): void {
    if (this.#isRunning) return;
    this.#isRunning = true;
    keepRequestAlive(this.#run(shard));
  }

  /** Rejects the held operations. */
  close(): void {
    this.#failHeld(closedError);
  }

  async #run(refusing: Shard): Promise<void> {
    const stopWatching = watchDeadlines((nowMs) =>
      this.#failHeld((pending) => lateReason(pending, nowMs))
    );
    // If no node tells the new layout, the held operations go to the old name once more. They then
    // get the error that is in the way, such as DATABASE_NOT_FOUND, or are held again. But no node
    // would report an error that isn't a DkvError, such as a bug, so the operations fail with it.
    const unexpected = await this.#routes.learnSplit(refusing).then(
      () => undefined,
      (error) => error instanceof DkvError ? undefined : error,
    );
    while (!this.#drain()) await delay(DRAIN_CHECK_MS);
    stopWatching();
    if (unexpected !== undefined) this.#failHeld(() => unexpected);
    this.#isRunning = false;
    this.#routes.advance();
    for (const [shard, held] of this.#suspended) {
      shard.pipeline.resume();
      held.sort((left, right) => left.id - right.id);
      for (const pending of held) this.#resend(shard, pending);
    }
    this.#suspended.clear();
  }

  /** Suspends all outdated pipelines. True if no suspended pipeline has an operation left. */
  #drain(): boolean {
    for (const shard of this.#routes.outdated()) this.#suspend(shard);
    return [...this.#suspended.keys()].every(({ pipeline }) =>
      pipeline.drain()
    );
  }

  /** Returns the held operations of the shard. */
  #suspend(shard: Shard): PendingOperation[] {
    shard.pipeline.isSuspended = true;
    const held = this.#suspended.get(shard) ?? [];
    this.#suspended.set(shard, held);
    return held;
  }

  #resend(from: Shard, pending: PendingOperation): void {
    const { shardHash } = pending;
    const heirs = this.#routes.heirsOf(from, shardHash)
      .map((shard) => ({ shard, result: shard.pipeline.adopt(pending) }));
    // Only the delete of a range can have keys with different shard keys.
    pending.resolve(
      shardHash === null
        ? Promise.allSettled(heirs.map(({ result }) => result)).then(() =>
          heirs
        )
        : heirs[0]!.result,
    );
    this.#release(pending);
  }

  /** Rejects each held operation for which `reasonOf` returns something. */
  #failHeld(reasonOf: (pending: PendingOperation) => unknown): void {
    for (const [shard, held] of this.#suspended) {
      const left = held.filter((pending) => {
        const reason = reasonOf(pending);
        if (reason === undefined) return true;
        // An abort's reason is passed on as it is. `rejected` would replace a `DkvError` with a
        // copy, whose stack shows the waiting caller.
        if (pending.signal?.aborted) pending.reject(pending.signal.reason);
        else pending.resolve(rejected(reason));
        this.#release(pending);
        return false;
      });
      this.#suspended.set(shard, left);
    }
  }

  #release({ memoryBytes, isWrite }: PendingOperation): void {
    this.#connections.waitingBytes -= memoryBytes;
    if (isWrite) this.#connections.endWrite();
  }
}

/** Why a held operation must end now; undefined if it may wait longer. */
function lateReason(
  { signal, timeout }: PendingOperation,
  nowMs: number,
): unknown {
  if (signal?.aborted) return signal.reason;
  if (nowMs < timeout.endMs) return undefined;
  const text = "The deadline passed while the call's shard was being split";
  return new DkvError("DEADLINE_EXCEEDED", text);
}
