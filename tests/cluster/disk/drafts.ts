/**
 * Drafts in real files, and a way to run the work that adopts them.
 *
 * @module
 */

import type { DiskSteps } from "../../../cluster/disk/disk_steps.ts";
import { type Draft, DraftFile } from "../../../cluster/disk/draft.ts";
import { ObsoleteFiles } from "../../../cluster/disk/obsolete_files.ts";
import { IndexMemory } from "../../../store/lsm/memory.ts";

/** Opens or creates a draft that takes the name `target` when it is adopted. */
export function draftAt(
  path: string,
  target: string,
  obsolete = new ObsoleteFiles(),
): Draft {
  const indexMemory = new IndexMemory();
  return new DraftFile(path, { indexMemory, obsolete, pathOf: () => target });
}

/** Runs work to its end. `onWait` is called at the beginning of each wait. */
export async function finished<T>(
  work: DiskSteps<T>,
  onWait = () => {},
): Promise<T> {
  let next = work.next();
  while (!next.done) {
    onWait();
    const error = next.value ? await new Promise(next.value) : null;
    next = error === null ? work.next() : work.throw(error);
  }
  return next.value;
}
