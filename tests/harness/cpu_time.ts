/**
 * Measures work in CPU time. By the clock, the same work takes many times as long on a busy
 * machine.
 *
 * @module
 */

import process from "node:process";

/** The CPU time that `run` takes on this thread. Other test files run on other threads. */
export function cpuTimeMsOf(run: () => void): number {
  const before = process.threadCpuUsage();
  run();
  const { user, system } = process.threadCpuUsage(before);
  return (user + system) / 1000;
}
