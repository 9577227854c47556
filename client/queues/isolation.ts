/**
 * Lets a process run one "suspect" at a time, among all its listeners. A suspect is a message that
 * the store runs alone on a listener, because it may be what crashes the program
 * (`store/queues/hand_out.ts`). The store judges each listener by itself, but a crash ends all
 * listeners of a process. If two suspects ran together, each crash would count against both, and
 * the harmless suspect would become a dead letter, too.
 *
 * So a listener that gets a suspect while another suspect runs gives it back unstarted, which
 * counts as nothing, and listens again when the process is free. A listener of all tenants keeps
 * the suspect instead, because the store blames only the suspects whose start it has reported.
 *
 * The state is global, because all clients and listeners of a program crash together.
 *
 * @module
 */

import { after, clearTimeout, delay } from "../../base/time/timer.ts";

/**
 * A suspect's handler starts this late, so that other listeners can first give back the suspects
 * that they get at the same moment, as they do after a restart. A handler that crashes at once
 * would leave them no time for that.
 */
const HAND_BACK_MS = 250;
/**
 * A suspect without crashes keeps other suspects out for at most this time. Each crash multiplies
 * the time by `GROWTH`, up to 36 hours in the last run before the suspect becomes a dead letter.
 * Without a limit, a job that waits for the result of another suspect would wait for ever.
 */
const RESERVED_MS = 500;
const GROWTH = 4;

export const isolation: {
  /** The number of listeners in the process. */
  listeners: number;
  /** Resolves when the next suspect may start; null if it may start now. */
  reserved: Promise<void> | null;
} = { listeners: 0, reserved: null };

/** For how long a suspect against which `crashes` count may keep other messages from starting. */
export function reservedMsOf(crashes: number): number {
  return RESERVED_MS * GROWTH ** crashes;
}

/**
 * Reserves the process for a suspect against which `crashes` count, and calls `run`. Call it only
 * while `isolation.reserved` is null.
 */
export async function runIsolated<Result>(
  crashes: number,
  run: () => Promise<Result>,
): Promise<Result> {
  const { promise, resolve } = Promise.withResolvers<void>();
  isolation.reserved = promise;
  const release = () => {
    if (isolation.reserved === promise) isolation.reserved = null;
    resolve();
  };
  const timer = after(reservedMsOf(crashes), release);
  try {
    if (isolation.listeners > 1) await delay(HAND_BACK_MS);
    return await run();
  } finally {
    clearTimeout(timer);
    release();
  }
}
