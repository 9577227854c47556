/**
 * Measures CPU time and memory. For other processes, that works on Linux only: a separate `deno`
 * process reads `/proc`, because tests and benchmarks have no permission to.
 *
 * @module
 */

import { collectGarbage } from "../../base/resources/garbage.ts";
import { outcomeOf, outputOf } from "./outcome.ts";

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

/**
 * The bytes of this thread's objects and buffers, without garbage. Resident memory includes
 * garbage, which varies by 100 MB from one run with large values to the next.
 */
export function liveBytes(): number {
  collectGarbage();
  // V8 frees buffers in the background. The next collection waits for that.
  collectGarbage();
  const { heapUsed, external } = Deno.memoryUsage();
  return heapUsed + external;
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

/**
 * Prints `ticks written read` for a process and its children. The kernel adds the figures of an
 * ended child to its parent, so the sampler begins again if the children change meanwhile.
 */
const WORK_SAMPLER = `
const [root] = Deno.args;
const read = (pid, file) => Deno.readTextFileSync("/proc/" + pid + "/" + file);
const statOf = (pid) => read(pid, "stat").split(") ").at(-1).split(" ");
const isChild = (pid) => {
  try { return statOf(pid)[1] === root; } catch { return false; }
};
const children = () => Array.from(Deno.readDirSync("/proc"), ({ name }) => name).filter(isChild);
for (let attempt = 1;; attempt++) {
  try {
    const before = children();
    let ticks = 0, written = 0, fetched = 0;
    for (const pid of [root, ...before]) {
      for (const field of statOf(pid).slice(11, 15)) ticks += Number(field);
      const io = read(pid, "io");
      written += Number(/wchar: (\\d+)/.exec(io)[1]);
      fetched += Number(/read_bytes: (\\d+)/.exec(io)[1]);
    }
    if (children().join() !== before.join()) throw new Error("The children keep changing");
    console.log(ticks + " " + written + " " + fetched);
    break;
  } catch (error) {
    if (attempt === 10) throw error;
  }
}
`;

/** The work of a process and its children since their start. */
export interface Work {
  readonly cpuMs: number;
  /** The bytes passed to `write` and similar calls, whether or not they have reached a disk. */
  readonly writtenBytes: number;
  /** The bytes that came from a disk, and not from the cache of the system. */
  readonly readBytes: number;
}

/** Throws without `/proc`, or if the process has exited. */
export async function workOf(pid: number): Promise<Work> {
  const args = ["eval", "--quiet", "--no-config", WORK_SAMPLER, String(pid)];
  const [ticks, written, read] = (await outputOf(args)).split(" ");
  return {
    cpuMs: Number(ticks) * TICK_MS,
    writtenBytes: Number(written),
    readBytes: Number(read),
  };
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

const MAIN_READS_SAMPLER = `
const [pid] = Deno.args;
console.log(/read_bytes: (\\d+)/.exec(Deno.readTextFileSync("/proc/" + pid + "/task/" + pid + "/io"))[1]);
`;

/** The part of {@linkcode Work.readBytes} for which the main thread of the process has waited. */
export async function mainThreadReadBytesOf(pid: number): Promise<number> {
  const args = [
    "eval",
    "--quiet",
    "--no-config",
    MAIN_READS_SAMPLER,
    String(pid),
  ];
  return Number(await outputOf(args));
}
