/**
 * Finds the log entry that was current at a Unix time. Every option `--at` is resolved here, for a
 * running group as well as for a backup.
 *
 * Leaders stamp the entries with their clocks, and clocks can jump. Each jump begins a new era
 * (`store/eras.ts`), and nobody knows in which era the clocks were right. A time is certain if it
 * appears only in eras whose clocks agree with the current clocks. Any other time is interpreted
 * once with the clocks of each era, and is refused unless all interpretations arrive at the same
 * revision. In this example, the clocks were five hours ahead for a while. The _shift_ of an era is
 * the sum of all jumps before it:
 *
 * ```text
 *   stamps   10:00  10:01 │ 15:02  15:03 │ 10:04  10:05  now
 *   shift    0            │ 5 h          │ 0
 *   --at     certain      │ refused      │ certain
 * ```
 *
 * A `Point` is the revision and the clocks after one log entry: its stamp, era and shift, and the
 * log time, `timeMs`. A `Boundary` is two adjacent points.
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
type Reading =
  & Boundary
  & {
    /** How far these clocks were ahead of the current clocks. */
    readonly aheadMs: number;
    /**
     * How much of the time between the two entries passed without a leader. A leader would have
     * noticed if the clocks had jumped forward; without a leader, such a jump looks like an outage.
     */
    readonly unobservedMs: number;
  }
  & (
    /** By these clocks, the time is before or after the period. */
    | { readonly kind: "outside" }
    /** These clocks would have shown the time in another era, had they not jumped. */
    | { readonly kind: "extrapolated"; readonly revision: number }
    /** The time falls into the era itself. */
    | { readonly kind: "shown"; readonly revision: number }
  );

/**
 * What a reading is worth. `certain`: clocks that can be trusted have shown the time. `doubtful`:
 * other clocks have shown it. `none`: nothing proves that these clocks have ever shown it.
 *
 * If some readings are certain and none is doubtful, the certain ones must agree. Otherwise, all
 * readings must agree.
 */
type Evidence = "certain" | "doubtful" | "none";

/**
 * The entries before and after a Unix time. The caller checks that the period has the time.
 *
 * @throws {DkvError} TIME_AMBIGUOUS, naming the revisions that the time may mean
 */
export function* findMoment(
  timeMs: number,
  period: Period,
): TimelineSearch<Boundary> {
  const { readings, setBackAt } = yield* readInEachEra(timeMs, period);
  const { certain, doubtful } = Object.groupBy(
    readings,
    (reading) => evidenceOf(reading, { readings, period }),
  );
  const isDecided = certain !== undefined && doubtful === undefined;
  const deciding = isDecided ? certain : readings;
  const last = deciding.at(-1)!;
  // By revision; null stands for a time outside of the period.
  const candidates = new Map<number | null, string>();
  // Clocks that were set back while no node was running hide how long that outage lasted. A time
  // that the other readings place before or after the outage may therefore lie within the outage.
  if (!isDecided && last.kind !== "outside") {
    for (const revision of setBackAt) {
      candidates.set(
        revision,
        `revision ${revision}, when the clocks were set back`,
      );
    }
  }
  for (const reading of deciding) {
    candidates.set(revisionOf(reading), textOf(reading));
  }
  if (candidates.size === 1) return last;
  const time = new Date(timeMs).toJSON();
  throw new DkvError(
    "TIME_AMBIGUOUS",
    `The clocks of the nodes have jumped, so in ${period.name}, ${time} may be ` +
      [...candidates.values()].slice(-CANDIDATES_MAX).join(", or "),
  );
}

/** One reading for each era, oldest first, and the revisions at which the clocks were set back. */
function* readInEachEra(
  timeMs: number,
  period: Period,
): TimelineSearch<{ readings: Reading[]; setBackAt: number[] }> {
  const readings: Reading[] = [];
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
  return { readings, setBackAt };
}

function* read(
  timeMs: number,
  { clocks, period: { first, now } }: { clocks: Point; period: Period },
): TimelineSearch<Reading> {
  // Subtract the shifts, so that the times of all eras can be ordered.
  const wantedMs = timeMs - clocks.shiftMs;
  const { before, after } = yield (point) => steadyMs(point) > wantedMs;
  const isInside = before !== null && wantedMs >= steadyMs(first) &&
    wantedMs <= steadyMs(now) + CLOCK_ERROR_MS_MAX;
  const [from, to] = [before ?? first, after ?? now];
  const reading = {
    after,
    aheadMs: clocks.shiftMs - now.shiftMs,
    // The time of day goes on without a leader, but the log time doesn't.
    unobservedMs: steadyMs(to) - steadyMs(from) - (to.timeMs - from.timeMs),
  };
  if (!isInside) return { ...reading, before: null, kind: "outside" };
  const kind = before.era === clocks.era ? "shown" : "extrapolated";
  return { ...reading, before, kind, revision: before.revision };
}

function evidenceOf(
  reading: Reading,
  { readings, period }: { readings: readonly Reading[]; period: Period },
): Evidence {
  if (reading.kind !== "shown") return "none";
  const mayHideAny = readings.some((other) => mayHide(reading, other));
  if (period.isAsStamped) return mayHideAny ? "none" : "certain";
  // These clocks may have jumped over the time, on their way ahead.
  if (mayHide(reading, reading)) return "none";
  const isRight = Math.abs(reading.aheadMs) <= CLOCK_ERROR_MS_MAX;
  return isRight && !mayHideAny ? "certain" : "doubtful";
}

function revisionOf(reading: Reading): number | null {
  return reading.kind === "outside" ? null : reading.revision;
}

/**
 * True if the time without a leader in the first reading is long enough to hide an unnoticed
 * forward jump, of the size by which the clocks of the second reading were ahead.
 */
function mayHide({ unobservedMs }: Reading, { aheadMs }: Reading): boolean {
  return aheadMs > CLOCK_ERROR_MS_MAX &&
    unobservedMs >= aheadMs - CLOCK_ERROR_MS_MAX;
}

function textOf(reading: Reading): string {
  const revision = revisionOf(reading), { aheadMs } = reading;
  const what = revision ? `revision ${revision}` : "outside of the history";
  return Math.abs(aheadMs) <= CLOCK_ERROR_MS_MAX
    ? `${what} by the current clocks`
    : `${what} by the clocks that were ${offsetText(aheadMs)}`;
}
