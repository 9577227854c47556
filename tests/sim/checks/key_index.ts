/**
 * Checks that the key indexes return the keys that were written, and that a run has tested them on
 * disk. With too large a budget, all keys would stay in the memtables, and the run would pass
 * whatever the merges do.
 *
 * @module
 */

import { assert } from "../../../base/errors.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import type { PageRows } from "../../../store/lsm/page_file.ts";
import type { Cluster } from "../cluster.ts";
import { must } from "../violation.ts";

const WRITTEN = "key index: pages merged";
const READ = "key index: pages read";
/** This many revisions overflow the largest simulated memtable, even if they change one key. */
const REVISIONS_MIN = 100;

const mergedPages = new WeakMap<PageRows, number>();

/** How many pages the merges of one replica have written. A node only counts all its replicas. */
export function mergedPagesOf(pages: PageRows): number {
  const count = mergedPages.get(pages);
  assert(count !== undefined, "Nobody counts the pages of this replica");
  return count;
}

/**
 * Counts the pages of runs that a replica writes and reads. The pages of logs have negative ids.
 */
export function countIndexPages(pages: PageRows, cluster: Cluster): void {
  const { read, write } = pages;
  mergedPages.set(pages, 0);
  pages.read = (id) => {
    if (id > 0) cluster.count(READ);
    return read.call(pages, id);
  };
  pages.write = (id, data) => {
    if (id > 0) {
      cluster.count(WRITTEN);
      mergedPages.set(pages, mergedPagesOf(pages) + 1);
    }
    write.call(pages, id, data);
  };
}

/** Call at the end of a run. Makes the check of a verification on every running replica. */
export function checkStoredKeys(cluster: Cluster): void {
  for (const { members } of cluster.liveGroups) {
    for (const { isUp, group, disk, member } of members) {
      if (!isUp || disk.isRotten) continue;
      const { keyCheck } = group!.store;
      allSteps(keyCheck.check());
      must(
        keyCheck.fault === null,
        "reads return what was written",
        () => `the key index of ${member} ${keyCheck.fault}`,
      );
    }
  }
}

/** Call at the end of a run. */
export function checkIndexUse(cluster: Cluster): void {
  if (cluster.counts.has(WRITTEN) && cluster.counts.has(READ)) return;
  cluster.count("key index: runs with too few writes");
  for (const { oracle } of cluster.groups.values()) {
    must(
      oracle.revision < REVISIONS_MIN,
      "the key index merges and reads from disk",
      () => `not within ${oracle.revision} revisions`,
    );
  }
}
