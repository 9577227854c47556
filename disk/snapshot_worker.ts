/**
 * The worker of `snapshots.ts`: copies the committed state of a SQLite file into a new file, and
 * verifies the copy, on its own thread and connection.
 *
 * @module
 */

import { backup, DatabaseSync } from "node:sqlite";
import { ReplicaStorage } from "./replica_storage.ts";
import { DkvError } from "../base/errors.ts";
import type { Configuration, SnapshotMeta } from "../replicate/message.ts";

export interface CopyRequest {
  /** What to copy; null to verify an existing copy. */
  readonly source: string | null;
  readonly target: string;
  /** As in {@linkcode ReplicaStorageOptions}. */
  readonly bootstrap: Configuration;
}

/** The state in the copy, or the reason why there is no copy. */
export type CopyResult =
  | { readonly meta: SnapshotMeta }
  | { readonly problem: string; readonly isCorrupt: boolean };

const scope = self as unknown as {
  onmessage: (event: MessageEvent<CopyRequest>) => void;
  postMessage(result: CopyResult): void;
};

/**
 * More pages than a file can have. A copy made in one step is consistent, and doesn't have to start
 * over when the node commits.
 */
const ALL_PAGES = 2 ** 31 - 1;

scope.onmessage = async ({ data }) => {
  scope.postMessage(await copy(data));
};

// Deno forbids `VACUUM INTO` without --allow-all, because it attaches a database.
async function copyFile(source: string, target: string): Promise<void> {
  const db = new DatabaseSync(source);
  try {
    await backup(db, target, { rate: ALL_PAGES });
  } finally {
    db.close();
  }
}

async function copy(
  { source, target, bootstrap }: CopyRequest,
): Promise<CopyResult> {
  try {
    if (source !== null) await copyFile(source, target);
    return { meta: ReplicaStorage.verifyCopy(target, bootstrap) };
  } catch (error) {
    const isCorrupt = error instanceof DkvError &&
      error.code === "DATA_CORRUPT";
    return { problem: (error as Error).message, isCorrupt };
  }
}
