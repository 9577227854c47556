/** How long a sync in the background seems to take while the event loop is blocked. */

import { assertGreater, assertLess } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { SegmentFiles } from "../../../cluster/disk/journal_segments.ts";
import { needs, tempDir } from "../../harness/needs.ts";

function block(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

/**
 * Returns the reported duration of a sync that lasts as long as the function `disk`. That function
 * may call `commit`, which blocks the event loop as the commit of a SQLite file does.
 */
async function reportedMs(
  disk: (commit: (ms: number) => void) => unknown,
): Promise<number> {
  await using folder = await tempDir();
  let commitsMs = 0;
  const segment = new SegmentFiles(`${folder.path}/a.db`, {
    commitsMs: () => commitsMs,
  }).open(1);
  const { syncData } = Deno.FsFile.prototype;
  Deno.FsFile.prototype.syncData = async () => {
    await delay(1);
    await disk((ms) => {
      block(ms);
      commitsMs += ms;
    });
  };
  try {
    return await new Promise((resolve) =>
      segment.startSync((_error, durationMs) => resolve(durationMs))
    );
  } finally {
    Deno.FsFile.prototype.syncData = syncData;
    segment.close();
  }
}

needs(
  ["read", "write"],
  "segments: a sync that is noticed late doesn't look slow",
  async () => {
    assertLess(await reportedMs(() => block(200)), 100);
  },
);

needs(
  ["read", "write"],
  "segments: a commit that blocks doesn't hide a slow sync",
  async () => {
    assertGreater(await reportedMs((commit) => commit(200)), 190);
  },
);

needs(
  ["read", "write"],
  "segments: a busy event loop doesn't hide a slow sync",
  async () => {
    const busyMs = await reportedMs(async () => {
      for (let round = 0; round < 8; round++) {
        block(40);
        await delay(1);
      }
    });
    assertGreater(busyMs, 200);
  },
);
