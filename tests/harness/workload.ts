/**
 * Keeps a number of operations in flight and measures their rate and latency.
 *
 * @module
 */

const KEYS = 10_000;
const WARM_MS = 1000;
/** The value that workloads write. */
export const VALUE: Uint8Array<ArrayBuffer> = new Uint8Array(100).fill(120);

export interface Workload {
  readonly name: string;
  readonly inFlight: number;
  run(key: string): Promise<unknown>;
}

export interface Round {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

/** Warms up, then measures for `measureMs`. */
export async function measure(
  workload: Workload,
  measureMs: number,
): Promise<Round> {
  await loops(workload, WARM_MS);
  const startMs = performance.now();
  const latenciesMs = await loops(workload, measureMs);
  const elapsedMs = performance.now() - startMs;
  const count = latenciesMs.length;
  latenciesMs.sort((a, b) => a - b);
  const at = (share: number) => latenciesMs[Math.floor(count * share)] ?? NaN;
  return {
    perSecond: 1000 * count / elapsedMs,
    p50Ms: at(0.5),
    p99Ms: at(0.99),
  };
}

/** Keeps `inFlight` operations in flight and returns their latencies. */
export async function loops(
  { inFlight, run }: Workload,
  forMs: number,
): Promise<number[]> {
  const latenciesMs: number[] = [];
  const endMs = performance.now() + forMs;
  let next = 0;
  const loop = async () => {
    for (let now = performance.now(); now < endMs;) {
      await run(`key/${next++ % KEYS}`);
      const after = performance.now();
      latenciesMs.push(after - now);
      now = after;
    }
  };
  await Promise.all(Array.from({ length: inFlight }, loop));
  return latenciesMs;
}

export function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[values.length >> 1] ?? NaN;
}

/** The median and the range: `0.9 (0.8 to 1.1)`. */
export function shown(values: readonly number[], digits: number): string {
  const [low, high] = [Math.min(...values), Math.max(...values)];
  const [mid, from, to] = [median(values), low, high].map((value) =>
    value.toFixed(digits)
  );
  return `${mid} (${from} to ${to})`;
}
