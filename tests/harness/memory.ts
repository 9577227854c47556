/**
 * Measures the CPU time and memory of other processes. Works on Linux only. A separate `deno`
 * process reads `/proc`, because tests and benchmarks have no permission to.
 *
 * @module
 */

import { outcomeOf } from "./outcome.ts";

/** Prints `ticks KiB` for each process that exists. */
const SAMPLER = `
for (const pid of Deno.args) {
  try {
    const stat = Deno.readTextFileSync("/proc/" + pid + "/stat");
    const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    const status = Deno.readTextFileSync("/proc/" + pid + "/status");
    const kib = /VmRSS:\\s+(\\d+) kB/.exec(status)?.[1];
    console.log(Number(fields[11]) + Number(fields[12]) + " " + kib);
  } catch {}
}
`;

/** The unit of CPU time in `/proc`: 1 / USER_HZ, which is 10 ms on all common platforms. */
const TICK_MS = 10;
const SAMPLE_MS = 2000;

/** The resources that a process uses. */
export interface Usage {
  /** CPU time since the process started. */
  readonly cpuMs: number;
  /** Resident memory. */
  readonly rssBytes: number;
}

/** Processes that have exited are missing in the result; all are missing without `/proc`. */
export async function usageOf(pids: readonly number[]): Promise<Usage[]> {
  const args = ["eval", "--quiet", "--no-config", SAMPLER, ...pids.map(String)];
  const lines = (await outcomeOf(args)).stdout.matchAll(/^(\d+) (\d+)$/gm);
  return Array.from(lines, ([, ticks, kib]) => ({
    cpuMs: Number(ticks) * TICK_MS,
    rssBytes: Number(kib) * 1024,
  }));
}

/** The highest resident memory of the processes, in bytes. Null without `/proc`. */
export async function memoryOf(...pids: number[]): Promise<number | null> {
  const sizes = (await usageOf(pids)).map(({ rssBytes }) => rssBytes);
  return sizes.length === 0 ? null : Math.max(...sizes);
}

/**
 * Prints the peak of the resident memory in KiB. With a second argument, resets it first: see
 * proc(5).
 */
const PEAK_SAMPLER = `
const [pid, resets] = Deno.args;
if (resets) Deno.writeTextFileSync("/proc/" + pid + "/clear_refs", "5");
console.log(/VmHWM:\\s+(\\d+)/.exec(Deno.readTextFileSync("/proc/" + pid + "/status"))[1]);
`;

/** The most resident memory that a process has had; NaN without `/proc`. */
export async function peakBytesOf(
  pid: number,
  ...reset: ["reset"] | []
): Promise<number> {
  const args = ["eval", "--quiet", "--no-config", PEAK_SAMPLER, String(pid)];
  return 1024 * parseInt((await outcomeOf([...args, ...reset])).stdout);
}

/**
 * By how much the resident memory of a process grows at most while `run` runs; NaN without `/proc`.
 */
export async function peakGrowthOf<T>(pid: number, run: () => Promise<T>) {
  const before = await peakBytesOf(pid, "reset");
  const result = await run();
  return { result, addedBytes: await peakBytesOf(pid) - before };
}

/** Prints `id nanoseconds` for each thread of the processes. Fails if a process doesn't exist. */
const THREAD_SAMPLER = `
for (const pid of Deno.args) {
  const tasks = "/proc/" + pid + "/task/";
  for (const { name } of Deno.readDirSync(tasks)) {
    try {
      console.log(name, Deno.readTextFileSync(tasks + name + "/schedstat").split(" ")[0]);
    } catch {}
  }
}
`;

/** The CPU time of each thread so far, by its id. Empty without `/proc`. */
async function cpuMsByThread(pids: readonly number[]) {
  const args = ["eval", "--quiet", "--no-config", THREAD_SAMPLER];
  const { success, stdout } = await outcomeOf([...args, ...pids.map(String)]);
  const lines = success ? [...stdout.matchAll(/^(\d+) (\d+)$/gm)] : [];
  return new Map(lines.map(([, id, ns]) => [id, Number(ns) / 1e6]));
}

/**
 * Measures the CPU time that the processes use together while `run` runs; NaN without `/proc`. It
 * asks the scheduler, because clock ticks are too coarse for idle nodes. Threads that end meanwhile
 * don't count.
 */
export async function cpuMsDuring<T>(
  pids: readonly number[],
  run: () => Promise<T>,
) {
  const before = await cpuMsByThread(pids);
  const startMs = performance.now();
  const result = await run();
  const elapsedMs = performance.now() - startMs;
  const after = await cpuMsByThread(pids);
  let cpuMs = after.size === 0 ? NaN : 0;
  for (const [id, ms] of after) cpuMs += ms - (before.get(id) ?? 0);
  return { result, cpuMs, elapsedMs };
}

/** Tracks the highest resident memory of any process. */
export class Memory implements AsyncDisposable {
  /** Null without `/proc`. */
  highestMib: number | null = null;
  readonly #timer: ReturnType<typeof setInterval>;
  #sampling: Promise<void> | null = null;

  /** @param pids Returns the processes to measure. */
  constructor(pids: () => readonly number[]) {
    this.#timer = setInterval(() => {
      this.#sampling ??= memoryOf(...pids()).then((bytes) => {
        this.#sampling = null;
        if (bytes === null) return;
        const mib = Math.round(bytes / 2 ** 20);
        this.highestMib = Math.max(this.highestMib ?? 0, mib);
      });
    }, SAMPLE_MS);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    clearInterval(this.#timer);
    await this.#sampling;
  }
}
