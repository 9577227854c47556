/**
 * A time leads to the revision that was current at that true time, or is refused, however the
 * clocks have jumped.
 *
 * @module
 */

import { DkvError } from "../../../base/errors.ts";
import type { ReadGate } from "../../../cluster/group/read_gate.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import type { SimReplica } from "../replica.ts";
import type { LogEntry } from "../../../replicate/message.ts";
import { locateSteps } from "../../../service/grpc/history.ts";
import { trueWallMs } from "../clock.ts";
import type { SimGroup } from "../group.ts";
import { must } from "../violation.ts";

/** What `store/eras.ts` tolerates, and the skew of the clocks. */
const ERROR_MS_MAX = 2100;
const SAMPLE_MS = 200;

/** The true times of the entries of a group. */
export class Moments {
  readonly #group: SimGroup;
  /** When each entry was first in a log, by index and term. */
  readonly #appendedMs = new Map<string, number>();

  constructor(group: SimGroup) {
    this.#group = group;
  }

  appended({ index, term }: LogEntry): void {
    const name = `${index} ${term}`;
    if (this.#appendedMs.has(name)) return;
    this.#appendedMs.set(name, trueWallMs(this.#group.clock));
  }

  /** Call for a new shard, whose log begins with the entries of its parent. */
  inherit(parent: Moments): void {
    for (const { index, term } of this.#group.oracle.committed) {
      this.#appendedMs.set(`${index} ${term}`, parent.#timeOf(index));
    }
  }

  /** Asks a replica for all moments of the run. Call when the clocks are right again. */
  check({ group, gate }: SimReplica): void {
    const replica = group!;
    const { clock, cluster } = this.#group;
    // If the history begins with wrong clocks that a restart has corrected, nothing shows that they
    // were wrong.
    const { after: first } = replica.timeline(({ revision, wallTimeMs }) =>
      revision >= replica.store.compactRevision && wallTimeMs > 0
    );
    if (first === null) return;
    const firstMs = this.#timeOf(first.appliedIndex);
    if (firstMs - first.wallTimeMs > ERROR_MS_MAX) return;
    const endMs = trueWallMs(clock);
    for (let ms = trueWallMs({ nowMs: 0 }); ms < endMs; ms += SAMPLE_MS) {
      const revision = locate(gate, { timeMs: ms, database: replica.id });
      cluster.count(revision === null ? "times refused" : "times found");
      if (revision === null) continue;
      const low = this.#revisionAt(ms - ERROR_MS_MAX);
      const high = this.#revisionAt(ms + ERROR_MS_MAX);
      must(
        low <= revision && revision <= high,
        "a time never leads to a wrong past",
        () =>
          `${replica.member} of ${replica.id} finds revision ${revision} at ${ms}, not ${low} to ${high}`,
      );
    }
  }

  #timeOf(index: number): number {
    const { term } = this.#group.oracle.entry(index)!;
    return this.#appendedMs.get(`${index} ${term}`) ?? 0;
  }

  #revisionAt(timeMs: number): number {
    return this.#group.oracle.expected.findLast((_, index) =>
      index === 0 || this.#timeOf(index) <= timeMs
    )!.revision;
  }
}

/** Null if the replica refuses the time. */
function locate(
  gate: ReadGate,
  time: { timeMs: number; database: string },
): number | null {
  try {
    using views = gate.open({ type: "inspect" }, { caller: TRUSTED });
    const steps = locateSteps(views.timeline, time);
    for (let step = steps.next();; step = steps.next()) {
      if (step.done) return step.value.revision;
    }
  } catch (error) {
    if (error instanceof DkvError) return null;
    throw error;
  }
}
