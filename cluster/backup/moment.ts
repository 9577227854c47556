/**
 * Finds the log entry that was current at a Unix time. Every option `--at` is resolved here, for a
 * running group as well as for a backup.
 *
 * Leaders stamp the entries with their clocks, and clocks can jump. Each jump begins a new era
 * (`store/eras.ts`), and nobody knows in which era the clocks were right. A time is certain if it
 * appears only in eras whose clocks agree with the current clocks. Any other time is interpreted
 * once with the clocks of each era, and is refused unless all interpretations arrive at the same
 * revision. In this example, the clocks were five hours ahead for a while:
 *
 * ```text
 *   stamps   10:00  10:01 │ 15:02  15:03 │ 10:04  10:05  now
 *   shift    0            │ 5 h          │ 0
 *   --at     certain      │ refused      │ certain
 * ```
 *
 * @module
 */

import { offsetText } from "../../base/encoding/text.ts";
import { DkvError } from "../../base/errors.ts";
import { CLOCK_ERROR_MS_MAX, steadyMs } from "../../store/eras.ts";
import type { Point } from "../disk/timeline_block.ts";
import type { Boundary } from "../disk/timeline_table.ts";

/** The number of revisions that an error names. */
const CANDIDATES_MAX = 8;

/**
 * A search that leaves reading the timeline to its caller, so it works both on SQLite and on backup
 * files. It yields a condition, and the caller passes back the two adjacent entries between which
 * the condition becomes true.
 */
export type TimelineSearch<Result> = Generator<
  (point: Point) => boolean,
  Result,
  Boundary
>;

/** The part of a group's history in which a time is searched. */
export interface Period {
  /** The database or shard, for errors. */
  readonly name: string;
  readonly first: Point;
  /** The last entry of the period, with its times advanced to the end of the period. */
  readonly now: Point;
  /**
   * True to compare the time with the stamps of the entries as they are, even if the clocks have
   * been corrected since.
   */
  readonly isAsStamped?: boolean | undefined;
}

/**
 * One interpretation of the requested time: the entries before and after it, assuming that the time
 * was read from the clocks of one era.
 */
interface Reading extends Boundary {
  /** How far these clocks were ahead of the current clocks. */
  readonly aheadMs: number;
  /** The revision at that time; undefined if the time is outside of the period. */
  readonly revision: number | undefined;
  /** True if the time falls into the era itself, so that the era's clocks really showed it. */
  readonly isShown: boolean;
  /**
   * How much of the time between the two entries passed without a leader. A leader would have
   * noticed if the clocks had jumped forward; without a leader, such a jump looks like an outage.
   */
  readonly unobservedMs: number;
}

/**
 * The entries before and after a Unix time. The caller checks that the period has the time.
 *
 * @throws {DkvError} TIME_AMBIGUOUS, naming the revisions that the time may mean
 */
export function* findMoment(
  timeMs: number,
  period: Period,
): TimelineSearch<Boundary> {
  const readings: Reading[] = [];
  /** The revisions at which the clocks were set back. */
  const setBackAt: number[] = [];
  for (let clocks: Point | null = period.first; clocks !== null;) {
    readings.push(yield* read(timeMs, { clocks, period }));
    const era: number = clocks.era;
    if (era === period.now.era) break;
    const { before, after }: Boundary = yield (point) => point.era > era;
    if (before && after && after.shiftMs < before.shiftMs) {
      setBackAt.push(before.revision);
    }
    clocks = after;
  }
  const isDoubted = (reading: Reading) =>
    readings.some((other) => mayHide(reading, other));
  const shown = readings.filter((reading) =>
    reading.isShown &&
    !(period.isAsStamped ? isDoubted(reading) : mayHide(reading, reading))
  );
  const isCertain = (reading: Reading) =>
    period.isAsStamped ||
    (Math.abs(reading.aheadMs) <= CLOCK_ERROR_MS_MAX && !isDoubted(reading));
  // If the time appears only in eras that can be trusted, these readings decide. Otherwise, the
  // readings of all eras must agree.
  const heard = shown.length > 0 && shown.every(isCertain) ? shown : readings;
  const last = heard.at(-1)!;
  const candidates = new Map<number | undefined, string>();
  // Clocks that were set back while no node was running hide how long that outage lasted. A time
  // that the other readings place before or after the outage may therefore lie within the outage.
  if (heard === readings && last.revision !== undefined) {
    for (const revision of setBackAt) {
      candidates.set(
        revision,
        `revision ${revision}, when the clocks were set back`,
      );
    }
  }
  for (const reading of heard) {
    candidates.set(reading.revision, textOf(reading));
  }
  if (candidates.size === 1) return last;
  const time = new Date(timeMs).toJSON();
  throw new DkvError(
    "TIME_AMBIGUOUS",
    `The clocks of the nodes have jumped, so in ${period.name}, ${time} may be ` +
      [...candidates.values()].slice(-CANDIDATES_MAX).join(", or "),
  );
}

function* read(
  timeMs: number,
  { clocks, period: { first, now } }: { clocks: Point; period: Period },
): TimelineSearch<Reading> {
  const wantedMs = timeMs - clocks.shiftMs;
  const { before, after } = yield (point) => steadyMs(point) > wantedMs;
  const isInside = before !== null && wantedMs >= steadyMs(first) &&
    wantedMs <= steadyMs(now) + CLOCK_ERROR_MS_MAX;
  const [from, to] = [before ?? first, after ?? now];
  return {
    before: isInside ? before : null,
    after,
    aheadMs: clocks.shiftMs - now.shiftMs,
    revision: isInside ? before.revision : undefined,
    isShown: isInside && before.era === clocks.era,
    unobservedMs: steadyMs(to) - steadyMs(from) - (to.timeMs - from.timeMs),
  };
}

/**
 * True if the time without a leader in the first reading is long enough to hide an unnoticed
 * forward jump, of the size by which the clocks of the second reading were ahead.
 */
function mayHide({ unobservedMs }: Reading, { aheadMs }: Reading): boolean {
  return aheadMs > CLOCK_ERROR_MS_MAX &&
    unobservedMs >= aheadMs - CLOCK_ERROR_MS_MAX;
}

function textOf({ revision, aheadMs }: Reading): string {
  const what = revision ? `revision ${revision}` : "outside of the history";
  return Math.abs(aheadMs) <= CLOCK_ERROR_MS_MAX
    ? `${what} by the current clocks`
    : `${what} by the clocks that were ${offsetText(aheadMs)}`;
}
