/**
 * Deletes the files of `dkv backup --follow` that its retention period no longer needs.
 *
 * The command deletes a file only if the file is old by its own clock and by the nodes' clocks.
 *
 * @module
 */

import { syncDirectory } from "../../base/files/files.ts";
import { archiveFiles } from "./archive.ts";

export class BackupRetention {
  readonly #directory: string;
  readonly #retainMs: number;
  /**
   * The later of this machine's and the cluster's clock at the first pruning, minus the monotonic
   * time. Together with the monotonic clock, it caps all later readings, so a clock that jumps
   * forward can't get backups deleted early.
   */
  #originMs: number | undefined;

  constructor(directory: string, retainMs: number) {
    this.#directory = directory;
    this.#retainMs = retainMs;
  }

  /**
   * Deletes the files before the newest base that is older than the retention period. The base must
   * be that old by this machine's clock, by the cluster's clock and by the monotonic clock, because
   * either of the first two may jump ahead. Returns false if no file was that old.
   */
  prune(clusterMs: number): boolean {
    const clocks = [Date.now(), clusterMs];
    this.#originMs ??= Math.max(...clocks) - performance.now();
    const nowMs = Math.min(...clocks, this.#originMs + performance.now());
    const horizonMs = nowMs - this.#retainMs;
    const files = archiveFiles(this.#directory);
    const first = files.findLastIndex(({ kind, path }) =>
      kind === "base" && completedMs(path) <= horizonMs
    );
    // A crash must leave no gap after the oldest remaining base, where readers begin. So each base
    // is durably gone before the files that follow it.
    for (const { path, kind } of files.slice(0, Math.max(0, first))) {
      Deno.removeSync(path);
      if (kind === "base") syncDirectory(this.#directory);
    }
    return first > 0;
  }
}

/**
 * Raises the modification time of a new base to the cluster's time, if that is later. Otherwise, a
 * base that was written while this machine's clock was behind would seem old, and the files before
 * it would be deleted too early.
 */
export function markCompleted(basePath: string, clusterMs: number): void {
  const time = new Date(Math.max(completedMs(basePath), clusterMs));
  Deno.utimeSync(basePath, time, time);
}

/**
 * The Unix time at which a base was completed: the modification time of its file. Copying the
 * directory may reset that time, which is safe, because bases that seem newer only keep files
 * longer.
 */
export function completedMs(basePath: string): number {
  return Deno.statSync(basePath).mtime?.getTime() ?? Date.now();
}
