/**
 * The worker of `snapshots.ts`: copies the committed state of a SQLite file into a new file, and
 * verifies files, on its own thread and connection.
 *
 * It must not import a `.proto` file, even indirectly: in a worker, Deno 2.9.3 requires read
 * permission for that, and a node may read only its data.
 *
 * @module
 */

import { backup, DatabaseSync } from "node:sqlite";
import type { DkvError, ErrorCode } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { translateError } from "./errors.ts";
import { PAGE_BYTES } from "./schema.ts";
import { metaOf, SqliteRows } from "./sqlite.ts";
import type { Configuration, SnapshotMeta } from "../../replicate/message.ts";
import { verifyLiveFile } from "./verify.ts";
import { type CancelFlag, pauseAfterSteps } from "./worker_throttle.ts";

interface CopyRequest {
  readonly source: string;
  readonly target: string;
  /** The first members of the group. They apply if the file has no saved configuration. */
  readonly bootstrap: Configuration;
}

interface VerifyRequest {
  readonly source: string;
  /** With a flag, the worker pauses between its steps, and gives up once the flag is set. */
  readonly slowUntil: CancelFlag | undefined;
}

export type WorkerRequest = CopyRequest | VerifyRequest;

/**
 * The worker's response: the error, or else which log entry and members the copy has. `meta` is
 * null after a verification.
 */
export type WorkerResult =
  | { readonly meta: SnapshotMeta | null }
  | { readonly code: ErrorCode; readonly message: string };

const scope = self as unknown as {
  onmessage: (event: MessageEvent<WorkerRequest>) => void;
  postMessage(result: WorkerResult): void;
};

/**
 * How long the worker waits for a locked file. The node locks its file for a moment while it
 * installs a snapshot.
 */
const BUSY_MS_MAX = 10_000;

scope.onmessage = async ({ data }) => {
  try {
    scope.postMessage({
      meta: "target" in data ? await copy(data) : verify(data),
    });
  } catch (error) {
    const { code = "INTERNAL", message } = translateError(
      data.source,
      error,
    ) as DkvError;
    scope.postMessage({ code, message });
  }
};

/** A connection that could write would create the file anew if the node has just deleted it. */
function openReader(path: string): DatabaseSync {
  return new DatabaseSync(path, { readOnly: true, timeout: BUSY_MS_MAX });
}

function verify({ source, slowUntil }: VerifyRequest): null {
  const pause = slowUntil && pauseAfterSteps(slowUntil);
  using db = openReader(source);
  verifyLiveFile(db, source, { pause });
  return null;
}

async function copy(
  { source, target, bootstrap }: CopyRequest,
): Promise<SnapshotMeta> {
  {
    // Deno forbids `VACUUM INTO` without --allow-all, because it attaches a database.
    using db = openReader(source);
    // Without one read transaction around all its steps, SQLite's backup would start over whenever
    // the node commits between two steps.
    db.exec("BEGIN; SELECT count(*) FROM sqlite_schema");
    using file = Deno.openSync(target, { create: true, write: true });
    // The copy is synced after each step. One large sync would hold up the writes of clients.
    await backup(db, target, {
      rate: LIMITS.copySyncBytes / PAGE_BYTES,
      progress: () => file.syncDataSync(),
    });
  }
  const rows = new SqliteRows({ path: target });
  try {
    const meta = metaOf(rows, bootstrap);
    // Turns off the write-ahead log, so that the one file has the whole snapshot.
    rows.commits.toSingleFile();
    return meta;
  } finally {
    rows.abandon();
  }
}
