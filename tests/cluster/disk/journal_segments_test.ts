/** How long a sync in the background seems to take while the event loop is blocked. */

import { assertGreater, assertLess } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { SegmentFiles } from "../../../cluster/disk/journal_segments.ts";
import { needs, tempDir } from "../../harness/needs.ts";

function block(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

/** Returns the reported duration of a sync that lasts as long as the function `disk`. */
async function reportedMs(disk: () => unknown): Promise<number> {
  await using folder = await tempDir();
  const segment = new SegmentFiles(`${folder.path}/a.db`).open(1);
  const { syncData } = Deno.FsFile.prototype;
  Deno.FsFile.prototype.syncData = async () => {
    await delay(1);
    await disk();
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
