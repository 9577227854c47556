/**
 * Merges the layers of a replica's key index (`store/lsm/tree.ts`) while its disk can take that. A
 * merge frees about as many pages as it writes, but the written pages take memory until their
 * commit, and space in the write-ahead log until their checkpoint. Writes don't depend on this
 * module: they make the merges that they need.
 *
 * @module
 */

import type { Store } from "../../store.ts";
import type { ReplicaStorage } from "../disk/replica_storage.ts";

/** Advances a merge by one step. Returns false if no merge is running, or if the disk is busy. */
export function mergeInBackground(
  merges: Pick<Store["merges"], "mergeAhead">,
  disk: ReplicaStorage,
): boolean {
  const { rows } = disk;
  // During a long entry, no commit could take the written pages out of the memory. And the open
  // transaction must not grow if it is too large already (`isOverdue`), or if its commit has failed
  // on a full disk (`isPostponed`).
  if (disk.isInEntry || rows.commits.isOverdue || rows.commits.isPostponed) {
    return false;
  }
  // The write-ahead log has a _backlog_ if its checkpoints are behind, if a reader of the SQLite
  // file holds them up, or if the next commit fills the log. An idle replica makes no commit that
  // would continue the checkpoints after such a reader has left.
  if (rows.commits.hasWalBacklog) rows.commits.shrinkWal();
  const hasMerged = !rows.commits.hasWalBacklog && merges.mergeAhead();
  // Without this request, the merge would wait up to half a minute for the next regular commit.
  if (hasMerged && rows.commits.hasWalBacklog) disk.requestCommit();
  return hasMerged;
}
