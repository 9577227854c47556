/**
 * The progress bar of the commands that delete keys in batches.
 *
 * @module
 */

import type { DeleteRangeOptions } from "../client/client.ts";
import { ProgressBar, StopSignals } from "./terminal.ts";

/**
 * Runs a delete with a progress bar. After Ctrl-C, the error says how far the delete got. `onBatch`
 * gets the Unix time of each batch that has deleted anything, from which `way_back.ts` makes the
 * command that brings the keys back.
 */
export async function withDeleteProgress<Result>(
  run: (options: DeleteRangeOptions) => Promise<Result>,
  onBatch?: (timeMs: number) => void,
): Promise<Result> {
  using stop = new StopSignals();
  const bar = new ProgressBar("deleting");
  const onProgress = (deleted: number, total: number, timeMs?: number) => {
    if (timeMs !== undefined) onBatch?.(timeMs);
    if (deleted < total) bar.update(deleted, deleted / total);
  };
  return await run({ onProgress, signal: stop.abortSignal }).finally(() =>
    bar.end()
  );
}
