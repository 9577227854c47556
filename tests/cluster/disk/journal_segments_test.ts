/** How long a sync in the background seems to take. */

import { assertGreater, assertLess } from "@std/assert";
import { SegmentFiles } from "../../../cluster/disk/journal_segments.ts";
import { needs, tempDir } from "../../harness/needs.ts";

const BLOCKED_MS = 200;

/**
 * Blocks the event loop during a sync in the background, and returns the reported duration of the
 * sync. With `isCommit`, the event loop has waited for a commit meanwhile.
 */
async function syncMsWhileBlocked({ isCommit }: { isCommit: boolean }) {
  await using folder = await tempDir();
  let commitsMs = 0;
  const segment = new SegmentFiles(`${folder.path}/a.db`, {
    commitsMs: () => commitsMs,
  }).open(1);
  try {
    segment.write(0, new Uint8Array(8192));
    segment.sync(); // The measured sync then has nothing to write, and is fast on any disk.
    const { promise, resolve } = Promise.withResolvers<number>();
    segment.startSync((_error, durationMs) => resolve(durationMs));
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, BLOCKED_MS);
    if (isCommit) commitsMs += BLOCKED_MS;
    return await promise;
  } finally {
    segment.close();
  }
}

needs(
  ["read", "write"],
  "segments: a commit that blocks hides no slow disk, and a busy event loop feigns none",
  async () => {
    assertGreater(await syncMsWhileBlocked({ isCommit: true }), BLOCKED_MS - 1);
    assertLess(await syncMsWhileBlocked({ isCommit: false }), BLOCKED_MS);
  },
);
