/**
 * The curves in the charts of the console's page Queues. The store has no history of a queue, only
 * totals that grow. So the page takes a sample at each poll, and computes rates from the
 * differences.
 *
 * @module
 */

import type { ListedQueue } from "../client/admin/queue_overview.ts";

/** The part of a queue's status from which the curves are made. */
export type Figures = Pick<
  ListedQueue,
  "queue" | "ageMs" | "enqueuedTotal" | "completedTotal" | "failedTotal"
>;

/** One moment in the charts. A value is null where it is unknown, which leaves a gap. */
export interface ChartPoint {
  /** Unix time in milliseconds. */
  readonly atMs: number;
  /** Messages per second since the previous point, as are `completed` and `failed`. */
  readonly enqueued: number | null;
  readonly completed: number | null;
  readonly failed: number | null;
  /** How long the oldest ready message has waited. */
  readonly ageMs: number | null;
}

/** The charts show at most this much of the past. */
export const SPAN_MS = 15 * 60_000;
/**
 * Samples that are closer than this are ignored. The page loads its data again after each action,
 * and a single message within a few milliseconds would look like a peak of the rate.
 */
const INTERVAL_MS_MIN = 1000;
/** Samples that are further apart than this aren't joined: the page was hidden or cut off. */
const INTERVAL_MS_MAX = 20_000;

const NO_RATES = { enqueued: null, completed: null, failed: null };

/** The recent past of one queue, or of several queues together. */
export class QueueSamples {
  #points: readonly ChartPoint[] = [];
  /** The figures of the last sample, by the path of their queue. */
  #previous = new Map<string, Figures>();

  /** The oldest first. */
  get points(): readonly ChartPoint[] {
    return this.#points;
  }

  /** Adds the figures that the queues had at a Unix time in milliseconds. */
  add(queues: readonly Figures[], atMs: number): void {
    const elapsedMs = atMs - (this.#points.at(-1)?.atMs ?? -Infinity);
    if (elapsedMs < INTERVAL_MS_MIN) return;
    const ageMs = queues.reduce((max, queue) => Math.max(max, queue.ageMs), 0);
    const added: ChartPoint[] = elapsedMs <= INTERVAL_MS_MAX
      ? [{ atMs, ageMs, ...this.#ratesOf(queues, elapsedMs) }]
      : [
        { atMs: atMs - 1, ageMs: null, ...NO_RATES },
        { atMs, ageMs, ...NO_RATES },
      ];
    const recent = this.#points.filter((point) => point.atMs > atMs - SPAN_MS);
    this.#points = [...recent, ...added];
    this.#previous = new Map(queues.map((queue) => [queue.queue, queue]));
  }

  /**
   * Sums the rates of the queues. The totals of a queue begin at 0 again after a restore, or after
   * the queue was unused. So a queue whose totals have fallen is left out, as is a queue that the
   * previous sample didn't have: nobody knows in what time it has reached its totals.
   */
  #ratesOf(queues: readonly Figures[], elapsedMs: number) {
    const rates = { enqueued: 0, completed: 0, failed: 0 };
    const seconds = elapsedMs / 1000;
    for (const now of queues) {
      const before = this.#previous.get(now.queue);
      if (before === undefined) continue;
      const enqueued = now.enqueuedTotal - before.enqueuedTotal;
      const completed = now.completedTotal - before.completedTotal;
      const failed = now.failedTotal - before.failedTotal;
      if (Math.min(enqueued, completed, failed) < 0) continue;
      rates.enqueued += enqueued / seconds;
      rates.completed += completed / seconds;
      rates.failed += failed / seconds;
    }
    return rates;
  }
}

/** How many charts keep their samples while the user looks at other pages. */
const REMEMBERED_MAX = 200;
/** By the subject of the charts; the most recently used comes last. */
const remembered = new Map<string, QueueSamples>();

/** The samples for a subject, such as one queue of one database. They last until a reload. */
export function samplesOf(...subject: readonly string[]): QueueSamples {
  const name = JSON.stringify(subject);
  const samples = remembered.get(name) ?? new QueueSamples();
  remembered.delete(name);
  remembered.set(name, samples);
  const [oldest = ""] = remembered.keys();
  if (remembered.size > REMEMBERED_MAX) remembered.delete(oldest);
  return samples;
}
