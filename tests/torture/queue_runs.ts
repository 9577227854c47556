/**
 * What the handlers of `queue_worker.ts` have seen, and the rules that must hold for it. The
 * store's own records aren't asked: a message that it has handed out may start late, or never.
 *
 * @module
 */

/** The period of the rate limit. */
export const PERIOD_MS = 1000;
/** By how much docs/queues.md allows a start to be late on a busy machine. */
const TOLERANCE_MS = 250;

/** A line that a worker prints. All workers run on one machine, so their clocks agree. */
export interface RunEvent {
  readonly type: "start" | "end";
  readonly pid: number;
  /** Numbers the calls of the handler in one process. */
  readonly run: number;
  readonly atMs: number;
  readonly id: string;
  readonly key: string;
  /**
   * True if the message came with the error of an earlier run. A lost listener doesn't count.
   */
  readonly hasFailed: boolean;
}

/** One call of a handler. */
type Run = RunEvent & { endMs: number };

export class Runs {
  /** How often a chore has started while all credits of its listener were taken. */
  crowdedStarts = 0;
  readonly #runs = new Map<string, Run>();

  /** Takes a line of a worker's output. */
  read(line: string): void {
    if (line === "crowded") this.crowdedStarts++;
    else if (line.startsWith("{")) this.add(JSON.parse(line));
  }

  add(event: RunEvent): void {
    const name = `${event.pid}/${event.run}`;
    if (event.type === "end") this.#runs.get(name)!.endMs = event.atMs;
    else this.#runs.set(name, { ...event, endMs: Infinity });
  }

  /** Ends the runs of a process that was killed. Call it after the last line of the process. */
  killed(pid: number, atMs: number): void {
    for (const run of this.#runs.values()) {
      if (run.pid === pid) run.endMs = Math.min(run.endMs, atMs);
    }
  }

  /** In the order of their starts. */
  get all(): Run[] {
    return [...this.#runs.values()].sort((a, b) => a.atMs - b.atMs);
  }

  /** The most starts within one period of the rate limit, less its tolerance. */
  get peak(): number {
    const { all } = this;
    let [first, peak] = [0, 0];
    for (const [last, { atMs }] of all.entries()) {
      while (atMs - all[first]!.atMs >= PERIOD_MS - TOLERANCE_MS) first++;
      peak = Math.max(peak, last - first + 1);
    }
    return peak;
  }

  /** The pairs of runs with one key, of which the second began before the first had ended. */
  get overlaps(): Run[][] {
    return [...Map.groupBy(this.all, ({ key }) => key).values()]
      .flatMap((runs) => runs.slice(1).map((run, at) => [runs[at]!, run]))
      .filter(([first, second]) => second!.atMs < first!.endMs);
  }

  /** The first runs of the messages that had already used a retry by then. */
  get retriesWithoutStart(): Run[] {
    return [...Map.groupBy(this.all, ({ id }) => id).values()]
      .map(([first]) => first!).filter(({ hasFailed }) => hasFailed);
  }
}
