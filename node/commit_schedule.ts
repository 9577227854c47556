/**
 * Spreads the commits of a node's groups over time. Shards with equal load are all due at once, and
 * their commits together would block the node for so long that its groups elect other leaders.
 *
 * @module
 */

import type { ReplicaStorage } from "../disk/replica_storage.ts";

/** The pause after a commit is this many times as long as the commit, within the bounds below. */
const PAUSE_FACTOR = 3;
const PAUSE_MS_MIN = 100;
const PAUSE_MS_MAX = 1000;

interface Replica {
  readonly disk: Pick<ReplicaStorage, "dirty" | "maintain">;
}

export class CommitSchedule {
  readonly #replicas: () => Iterable<Replica>;
  readonly #nowMs: () => number;
  /** The position of the replica that is asked first, so that a busy one can't starve the others. */
  #first = 0;
  #pausedUntilMs = -Infinity;

  constructor(
    replicas: () => Iterable<Replica>,
    nowMs = () => performance.now(),
  ) {
    this.#replicas = replicas;
    this.#nowMs = nowMs;
  }

  /** Call on every tick. Makes at most one commit. */
  tick(): void {
    if (this.#nowMs() < this.#pausedUntilMs) return;
    const replicas = [...this.#replicas()];
    for (let asked = 0; asked < replicas.length; asked++) {
      const at = (this.#first + asked) % replicas.length;
      const { disk } = replicas[at]!;
      if (!disk.dirty) continue;
      const startMs = this.#nowMs();
      if (!disk.maintain()) continue;
      const endMs = this.#nowMs();
      const pauseMs = Math.min(PAUSE_FACTOR * (endMs - startMs), PAUSE_MS_MAX);
      this.#pausedUntilMs = endMs + Math.max(PAUSE_MS_MIN, pauseMs);
      this.#first = at + 1;
      return;
    }
    this.#pausedUntilMs = this.#nowMs() + PAUSE_MS_MIN;
  }
}
