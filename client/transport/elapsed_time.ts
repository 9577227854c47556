/**
 * A clock that goes on while the machine is suspended. `performance.now()` and all timers may stand
 * still then. `Date.now()` goes on, but may be set back. So this clock advances with whichever of
 * the two has advanced more.
 *
 * A wall clock that is set ahead looks just like a suspension. So use this clock to distrust what
 * the client knows, and to ask the cluster again. Don't use it to end a call or a lease.
 *
 * @module
 */

import {
  clearInterval,
  performance,
  setInterval,
  type Timer,
  wallClockMs,
} from "../../base/time/timer.ts";

/** A smaller difference between the two clocks may come from rounding, which browsers do. */
const JUMP_MS_MIN = 100;
/** How often the clocks are compared while somebody watches for jumps. */
export const JUMP_CHECK_MS = 100;
/**
 * After this many calls of `coarseElapsedMs` within one millisecond, the further calls in that
 * millisecond are a "burst", and share their readings of `performance.now()`.
 */
const BURST_CALLS_MIN = 64;
/**
 * This many calls of a burst share a reading. Without a limit, this clock would stand still while a
 * program's tests have stopped `Date.now()`.
 */
const CALLS_PER_READING = 8;

const clock = {
  /** The most that `Date.now()` has led `performance.now()` since it was last set back. */
  leadMs: Infinity,
  skippedMs: 0,
  /** The value of `skippedMs` that the watchers know of. */
  reportedMs: 0,
};
const burst = { wallMs: 0, calls: 0, elapsedMs: 0 };
const watchers = new Set<() => void>();
let timer: Timer | undefined;

/** `performance.now()` plus {@linkcode skippedMs}. @internal */
export function elapsedMs(): number {
  return read(wallClockMs());
}

/**
 * Like {@linkcode elapsedMs}, but up to a millisecond ahead. Reading both clocks takes most of the
 * time of a cache hit, so most calls of a burst only check that the wall clock is unchanged.
 *
 * @internal
 */
export function coarseElapsedMs(): number {
  const wallMs = wallClockMs();
  burst.calls = wallMs === burst.wallMs ? burst.calls + 1 : 0;
  if (burst.calls < BURST_CALLS_MIN || burst.calls % CALLS_PER_READING === 0) {
    burst.wallMs = wallMs;
    burst.elapsedMs = read(wallMs);
  }
  return burst.elapsedMs + 1;
}

/** The wall clock is read first, so that a pause between the readings can't look like a jump. */
function read(wallMs: number): number {
  const nowMs = performance.now();
  const gainMs = wallMs - nowMs - clock.leadMs;
  if (gainMs > 0) {
    clock.leadMs += gainMs;
    clock.skippedMs += gainMs;
  } else if (gainMs < -JUMP_MS_MIN) {
    // The wall clock was set back. After a mere pause, the new reading gives the old lead again.
    clock.leadMs = wallClockMs() - nowMs;
  }
  return nowMs + clock.skippedMs;
}

/** The total time that has passed on the wall clock, but not by `performance.now()`. @internal */
export function skippedMs(): number {
  elapsedMs();
  return clock.skippedMs;
}

/** True if the wall clock has jumped ahead, and the watchers are yet to be called. @internal */
export function isJumpPending(): boolean {
  return skippedMs() - clock.reportedMs > JUMP_MS_MIN;
}

/**
 * Calls `onJump` whenever the wall clock has jumped ahead, until the returned function is called.
 * All watchers of a program share one timer.
 *
 * @internal
 */
export function watchJumps(onJump: () => void): () => void {
  if (watchers.size === 0) {
    clock.reportedMs = skippedMs();
    timer = setInterval(reportJump, JUMP_CHECK_MS);
  }
  watchers.add(onJump);
  return () => {
    if (watchers.delete(onJump) && watchers.size === 0) clearInterval(timer);
  };
}

function reportJump(): void {
  burst.calls = 0; // With a stopped wall clock, a burst would never end.
  if (!isJumpPending()) return;
  clock.reportedMs = clock.skippedMs;
  for (const onJump of watchers) onJump();
}
