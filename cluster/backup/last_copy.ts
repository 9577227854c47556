/**
 * Keeps a new backup from replacing the last copy of other data. After the loss of all disks, the
 * nodes form a new, empty cluster, whose nightly job saves to the usual name. So `save.ts` gives
 * the older file another name if that file is from a cluster with another id.
 *
 * Refusing the new backup instead wouldn't do: a restored cluster also has a new id, and would get
 * no backups until somebody notices.
 *
 * @module
 */

import { existsSync, statSync } from "node:fs";
import { renameFile } from "../../base/files/files.ts";
import { type BackupContents, headerOf } from "./scan.ts";

/** Stands for the cluster of a file that isn't a readable backup, such as a snapshot of etcd. */
const UNKNOWN = "unknown";

/**
 * Renames the file at `path` to `PATH.CLUSTERID`, unless it is empty, or `saved` is a complete
 * backup of the same cluster. Returns a warning that has the new name; null if nothing is renamed.
 */
export async function keepOlderFile(
  path: string,
  saved: Pick<BackupContents, "header" | "missing">,
): Promise<string | null> {
  if (!statSync(path, { throwIfNoEntry: false })?.size) return null;
  const clusterId = await clusterOf(path);
  const isOwn = clusterId === saved.header.clusterId;
  if (isOwn && saved.missing.length === 0) return null;
  let kept = `${path}.${clusterId}`;
  for (let count = 2; existsSync(kept); count++) {
    kept = `${path}.${clusterId}.${count}`;
  }
  renameFile(path, kept);
  const reason = isOwn
    ? "may have data that the new backup lacks"
    : clusterId === UNKNOWN
    ? "is no backup that dkv can read"
    : "is a backup of another cluster";
  return `The older file ${path} ${reason}, so it is kept as ${kept}`;
}

/** The id of a backup's cluster, if that id is safe as a part of a file's name. */
async function clusterOf(path: string): Promise<string> {
  const { clusterId = "" } = await headerOf(path).catch(() => null) ?? {};
  return /^[\w-]{1,64}$/.test(clusterId) ? clusterId : UNKNOWN;
}
