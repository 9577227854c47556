/**
 * Notices when the whole process was frozen: by SIGSTOP, with its container, or with its virtual
 * machine. To the main thread, a freeze during an fsync looks just like a slow disk. So a second
 * thread, the watchdog, counts the time in which it runs. A slow disk or a busy event loop doesn't
 * stop the watchdog, and a freeze does. The watchdog sleeps, and adds to its count each time that
 * it wakes, which ends one _round_.
 *
 * A freeze concerns the whole process, so all nodes in a process share one watchdog. The watchdog
 * also tells other nodes that this process is slow rather than frozen: see `pulse.ts`.
 *
 * A handler for SIGCONT would cost less than a thread, but would miss paused containers and virtual
 * machines.
 *
 * @module
 */

import type { Cancel } from "./time/clock.ts";
import {
  AWAKE_MS,
  HAS_STARTED,
  MUST_STOP,
  ROUND_MS,
  SLOTS,
  UNREAD_TARGETS,
} from "./watchdog_state.ts";
import type { PulseTarget } from "./pulse.ts";

/** A shorter freeze goes unnoticed. The watchdog's count may lag by two of its rounds. */
const FREEZE_MS_MIN = 2.5 * ROUND_MS;
/** How often the main thread looks for a freeze, if no measurement makes it look earlier. */
const CHECK_MS = 1000;

/** The watchdog thread, and the main thread's last reading of the watchdog's count. */
class Watchdog {
  readonly #shared = new Int32Array(new SharedArrayBuffer(4 * SLOTS));
  readonly #worker = new Worker(
    new URL("./watchdog/freeze_worker.ts", import.meta.url),
    { type: "module" },
  );
  readonly #timer = setInterval(runningMs, CHECK_MS);
  #readAtMs = performance.now();
  #awakeMs = 0;
  #hasStarted = false;

  constructor() {
    this.#worker.postMessage(this.#shared);
    // A node works without the watchdog, and then just notices no freezes.
    this.#worker.onerror = (event) => {
      event.preventDefault();
      Atomics.store(this.#shared, HAS_STARTED, 0);
    };
  }

  /** For how long the process was frozen since the last call; usually 0. */
  takeFrozenMs(nowMs: number): number {
    const awakeMs = Atomics.load(this.#shared, AWAKE_MS);
    const passedMs = nowMs - this.#readAtMs;
    // The count has 32 bits, and wraps around after 25 days.
    const countedMs = (awakeMs - this.#awakeMs) | 0;
    const wasCounting = this.#hasStarted;
    this.#hasStarted = Atomics.load(this.#shared, HAS_STARTED) === 1;
    this.#readAtMs = nowMs;
    this.#awakeMs = awakeMs;
    if (!wasCounting || passedMs - countedMs < FREEZE_MS_MIN) return 0;
    // Up to one round of the counted time may have passed before the last call.
    return passedMs - Math.max(0, countedMs - ROUND_MS);
  }

  addPulseTarget(target: PulseTarget): void {
    Atomics.add(this.#shared, UNREAD_TARGETS, 1);
    this.#worker.postMessage(target);
  }

  stop(): void {
    clearInterval(this.#timer);
    Atomics.store(this.#shared, MUST_STOP, 1);
    Atomics.notify(this.#shared, MUST_STOP);
    this.#worker.terminate();
  }
}

/** Null while nobody watches for freezes. */
let watchdog: Watchdog | null = null;
const listeners = new Set<(frozenMs: number) => void>();
/** The total duration of all freezes so far. */
let totalFrozenMs = 0;
/** The value of {@linkcode lastThawMs}. */
let thawMs = -Infinity;

/**
 * Like `performance.now()`, but the clock stands still while the process is frozen. Use it to
 * measure a duration for which something else would be blamed, such as the disk. It notices freezes
 * only while somebody uses {@linkcode watchFreezes}.
 */
export function runningMs(): number {
  const nowMs = performance.now();
  const frozenMs = watchdog?.takeFrozenMs(nowMs) ?? 0;
  if (frozenMs > 0) {
    totalFrozenMs += frozenMs;
    thawMs = nowMs;
    for (const listener of listeners) listener(Math.round(frozenMs));
  }
  return nowMs - totalFrozenMs;
}

/** When the end of the last freeze was noticed, by `performance.now()`; -Infinity without any. */
export function lastThawMs(): number {
  runningMs(); // Looks for a freeze that has only just ended.
  return thawMs;
}

/** Has the watchdog send pulses. It works only while somebody uses {@linkcode watchFreezes}. */
export function addPulseTarget(target: PulseTarget): void {
  watchdog?.addPulseTarget(target);
}

/** Calls `onFreeze` after each freeze of half a second or more, with the approximate duration. */
export function watchFreezes(onFreeze: (frozenMs: number) => void): Cancel {
  watchdog ??= new Watchdog();
  listeners.add(onFreeze);
  return () => {
    listeners.delete(onFreeze);
    if (listeners.size > 0) return;
    watchdog?.stop();
    watchdog = null;
  };
}
