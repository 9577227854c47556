/**
 * The program of the watchdog thread of `../freezes.ts`. In each round, the watchdog sleeps
 * briefly, counts the time in which it has run in the shared slot `AWAKE_MS`, and sends the pulses
 * that are due (`../pulse.ts`).
 *
 * @module
 */

import {
  AWAKE_MS,
  HAS_STARTED,
  MUST_STOP,
  ROUND_MS,
  UNREAD_TARGETS,
} from "../watchdog_state.ts";
import { PulseState, type PulseTarget, type WatchdogRound } from "../pulse.ts";
import { PulseConnection } from "./pulse_connection.ts";

/** With a longer sleep, the first pulse of a stall could come after the election timeout. */
const SLEEP_MS = ROUND_MS / 2;

/** A node that gets pulses. It has a connection only while the messages to it are late. */
interface Receiver {
  readonly target: PulseTarget;
  readonly state: PulseState;
  connection: PulseConnection | null;
}

const receivers = new Set<Receiver>();
/** The memory that the main thread sends as its first message. */
let shared: Int32Array<SharedArrayBuffer>;

self.addEventListener("message", (event) => {
  const { data } = event as MessageEvent<typeof shared | PulseTarget>;
  if (data instanceof Int32Array) {
    shared = data;
    return void run();
  }
  const state = new PulseState(data.memory);
  receivers.add({ target: data, state, connection: null });
  Atomics.sub(shared, UNREAD_TARGETS, 1);
});

async function run(): Promise<void> {
  let last = { nowMs: Math.round(performance.now()), cpuMs: usedCpuMs() };
  let hasSockets = false;
  Atomics.store(shared, HAS_STARTED, 1);
  while (Atomics.load(shared, MUST_STOP) === 0) {
    // Block the thread unless it needs its event loop, because a timer of Deno 2.9.3 wakes the
    // thread up to four times. The event loop is needed for sockets, and to receive the targets
    // that the main thread has posted, which `UNREAD_TARGETS` counts.
    if (hasSockets || Atomics.load(shared, UNREAD_TARGETS) > 0) {
      await new Promise((resolve) => setTimeout(resolve, SLEEP_MS));
    } else Atomics.wait(shared, MUST_STOP, 0, SLEEP_MS);
    const now = { nowMs: Math.round(performance.now()), cpuMs: usedCpuMs() };
    const passedMs = now.nowMs - last.nowMs;
    // A much longer sleep than intended means that the process didn't run.
    if (passedMs < 2 * ROUND_MS) Atomics.add(shared, AWAKE_MS, passedMs);
    const cpuMs = now.cpuMs - last.cpuMs;
    hasSockets = sendPulses({ wallMs: Date.now(), passedMs, cpuMs });
    last = now;
  }
}

/** Returns true if a connection is open, or is about to close. */
function sendPulses(round: WatchdogRound): boolean {
  let hasSockets = false;
  for (const receiver of receivers) {
    const { target, state } = receiver;
    if (receiver.connection?.isClosed) receiver.connection = null;
    if (state.round(round)) {
      receiver.connection ??= new PulseConnection(
        target,
        () => state.answered(),
      );
      receiver.connection.send();
    }
    if (state.isClosed) receivers.delete(receiver);
    if (!state.isLate) receiver.connection?.close();
    hasSockets ||= receiver.connection !== null;
  }
  return hasSockets;
}

/**
 * The CPU time of the whole process. A stalled process that uses almost none is probably waiting
 * for a disk that hangs, and sends no pulses.
 *
 * Deno has this function without declaring its type. The same function of `node:process` would cost
 * the thread 9 MB.
 */
function usedCpuMs(): number {
  const deno = Deno as unknown as {
    cpuUsage(): { user: number; system: number };
  };
  const { user, system } = deno.cpuUsage();
  return (user + system) / 1000;
}
