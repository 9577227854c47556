/**
 * The node around a group in tests: a clock that the test advances, and a healthy disk.
 *
 * @module
 */

import { BUILT_IN_ZONES } from "../../../base/built_in_zones.ts";
import { CLUSTER_VERSION_MAX } from "../../../base/version.ts";
import type { GroupOutputs } from "../../../cluster/group/group_options.ts";
import type { Configuration } from "../../../replicate/message.ts";
import { KeyLoader } from "../../../store/key_loader.ts";

/** The Unix time at which a {@linkcode TestClock} begins. */
const START_WALL_MS = Date.UTC(2026, 0, 1);

/** A clock that stands still until the test advances it. Its timers run when they are due. */
export class TestClock {
  #nowMs = 0;
  #lastTickMs = 0;
  /** The earliest first. */
  readonly #timers: { atMs: number; run: () => void }[] = [];

  get nowMs(): number {
    return this.#nowMs;
  }

  get sinceTickMs(): number {
    return this.#nowMs - this.#lastTickMs;
  }

  get hasTimers(): boolean {
    return this.#timers.length > 0;
  }

  after(delayMs: number, run: () => void): void {
    this.#timers.push({ atMs: this.#nowMs + delayMs, run });
    this.#timers.sort((a, b) => a.atMs - b.atMs);
  }

  /** Lets time pass, and runs the timers that become due. */
  advance(ms: number): void {
    const endMs = this.#nowMs + ms;
    while ((this.#timers[0]?.atMs ?? Infinity) <= endMs) {
      const { atMs, run } = this.#timers.shift()!;
      this.#nowMs = atMs;
      run();
    }
    this.#nowMs = endMs;
  }

  /** Lets time pass until the last timer has run. */
  finishTimers(): void {
    this.advance((this.#timers.at(-1)?.atMs ?? this.#nowMs) - this.#nowMs);
  }

  /** Lets the rest of a tick pass. Call it before the groups get the tick. */
  tick(tickMs: number): void {
    this.advance(Math.max(0, tickMs - this.sinceTickMs));
    this.#lastTickMs = this.#nowMs;
  }
}

/**
 * The outputs of a group whose messages get lost, whose jobs run at once, and whose members all
 * have the same clock. `cluster` has the nodes of the cluster. A test overrides what it observes.
 */
export function testOutputs(
  clock: TestClock,
  cluster: Configuration,
): GroupOutputs {
  return {
    send: () => {},
    wake: () => {},
    runJob: (step) => {
      while (step());
      return true;
    },
    now: () => ({ nowMs: clock.nowMs, diskMs: 0 }),
    sinceTickMs: () => clock.sinceTickMs,
    wallMsOf: () => START_WALL_MS + clock.nowMs,
    after: (delayMs, run) => clock.after(delayMs, run),
    clusterConfiguration: () => cluster,
    clusterVersion: () => CLUSTER_VERSION_MAX,
    timeZones: () => BUILT_IN_ZONES,
    sendSnapshot: () => {},
    installSnapshot: () => new KeyLoader(),
    timed: () => {},
    usersChanged: () => {},
    catalogueChanged: () => {},
    roleChanged: () => {},
    hasChild: () => true,
    isSplitFinished: () => true,
    standbyIndex: () => Infinity,
    refused: () => {},
    writeRefusal: () => null,
    isDiskTight: () => false,
    isReserveLow: () => false,
    headroomRefusal: () => null,
    diskExhausted: () => false,
    unfitReason: () => null,
    refusalToRemove: () => null,
    log: () => {},
  };
}
