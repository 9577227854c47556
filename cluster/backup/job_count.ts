/**
 * Counts the jobs and schedules that a restore sends. They run as soon as a program listens, so an
 * operator who restores a copy of production's data must be told.
 *
 * @module
 */

import type { MessageRow } from "../../proto/generated/entry.ts";
import { isScheduleKey } from "../../store/queues/keys.ts";
import type { Key } from "../../store/range.ts";
import type { VersionBlock } from "../../store/rows.ts";
import { VersionCursor } from "../../store/versions/block_meta.ts";

/** What the queues of a restore hold. */
export interface RestoredJobs {
  /** The messages that haven't completed, dead letters included. */
  readonly jobs: number;
  readonly schedules: number;
}

/** Counts for one group. */
export class JobCount implements RestoredJobs {
  #jobs = 0;
  /** The keys of the schedules whose last version so far is a put. */
  readonly #schedules = new Set<Key>();

  get jobs(): number {
    return this.#jobs;
  }

  get schedules(): number {
    return this.#schedules.size;
  }

  /** Call with all blocks of the group, in the order of their revisions. */
  addVersions({ meta }: VersionBlock): void {
    for (const row = new VersionCursor(0, meta); row.next();) {
      const { key } = row;
      if (!isScheduleKey(key)) continue;
      const isDelete = row.version === 0;
      if (isDelete) this.#schedules.delete(key);
      else this.#schedules.add(key);
    }
  }

  addMessages(messages: readonly MessageRow[]): void {
    for (const { head } of messages) {
      if (head?.state !== "completed") this.#jobs++;
    }
  }
}
