/**
 * Counts or drops the jobs and schedules of a backup, for the option `--jobs` of `dkv restore`.
 * Each message of a queue that hasn't completed counts as a job. Due jobs and schedules run as soon
 * as a program listens, so a copy of production's data would otherwise send production's mails
 * again.
 *
 * @module
 */

import type { MessageRow } from "../../proto/generated/entry.ts";
import { belongsToSchedule, isScheduleKey } from "../../store/queues/keys.ts";
import type { Key } from "../../store/range.ts";
import type { VersionBlock } from "../../store/rows.ts";
import { VersionCursor } from "../../store/versions/block_meta.ts";
import type { Backup, BackupGroup } from "./backup.ts";
import { preparedBlocks } from "./prepare.ts";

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
    this.#jobs += messages.filter(isJob).length;
  }
}

function isJob({ head }: MessageRow): boolean {
  return head?.state !== "completed";
}

/** Reads all groups of a backup, and counts what a restore would bring. */
export async function countJobs(backup: Backup): Promise<RestoredJobs> {
  const total = { jobs: 0, schedules: 0 };
  for (const group of backup.databases.flatMap(({ groups }) => groups)) {
    const count = new JobCount();
    for await (const page of preparedBlocks(group)) {
      for (const block of page) count.addVersions(block);
    }
    for await (const page of group.messages()) count.addMessages(page);
    total.jobs += count.jobs;
    total.schedules += count.schedules;
  }
  return total;
}

/** Leaves out all jobs and schedules. Queues keep their settings and completed messages. */
export function withoutJobs(backup: Backup): Backup {
  const databases = backup.databases.map((database) => ({
    ...database,
    groups: database.groups.map(groupWithoutJobs),
  }));
  return { ...backup, databases };
}

function groupWithoutJobs(group: BackupGroup): BackupGroup {
  return {
    ...group,
    // The stored blocks still have the schedules. Without blocks, a restore reads `versions`.
    blocks: null,
    async *versions() {
      for await (const page of group.versions()) {
        yield page.filter(({ key }) => !belongsToSchedule(key));
      }
    },
    async *messages() {
      for await (const page of group.messages()) {
        yield page.filter((message) => !isJob(message));
      }
    },
  };
}
