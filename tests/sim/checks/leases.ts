/**
 * No lease or key expires early, measured by the true time and allowing for the fastest clock.
 *
 * @module
 */

import { type Clock, trueWallMs } from "../clock.ts";
import type { Applied, Expiry, Oracle } from "../oracle.ts";
import { must } from "../violation.ts";

/** One tick can be late, so that two follow each other closely. */
const SLACK_TICKS = 1;
/** A long jump counts as this many ticks, like a stall in `cluster/ticker.ts`. */
const STALL_TICKS = 2;

/**
 * The skew of clocks, what `cluster/group/wall_clock.ts` tolerates, and a jump that leaves readings
 * valid.
 */
const WALL_ERROR_MS_MAX = 6000;

interface LeaseState {
  readonly ttlMs: number;
  /** When the last renewal was requested. */
  renewedMs: number;
}

/** The expected lifetimes of all leases. */
export class LeaseTimes {
  readonly #clock: Clock;
  readonly #oracle: Oracle;
  readonly #options: { fastestPerMille: number; tickMs: number };
  /** When each write was first requested, by client and sequence number. */
  readonly #calls = new Map<string, number>();
  readonly #leases = new Map<bigint, LeaseState>();
  /** When any machine's clock jumped. */
  readonly #jumps: number[] = [];

  constructor(
    { clock, oracle }: { clock: Clock; oracle: Oracle },
    options: { fastestPerMille: number; tickMs: number },
  ) {
    this.#clock = clock;
    this.#oracle = oracle;
    this.#options = options;
  }

  /**
   * A clock jumped forward. Its machine counts a few extra ticks, because it can't distinguish a
   * jump from a pause.
   */
  jumped(): void {
    this.#jumps.push(this.#clock.nowMs);
  }

  /** A client requests a write for the first time. */
  called(client: string, sequence: number): void {
    this.#calls.set(`${client}/${sequence}`, this.#clock.nowMs);
  }

  /** Processes a committed command. */
  applied({ command: { request, writeId }, result, isChange }: Applied): void {
    if (!isChange || writeId === null) return;
    const callMs = this.#calls.get(`${writeId.client}/${writeId.sequence}`);
    if (callMs === undefined) return;
    if (result.type !== "lease") return;
    const { lease, ttlMs } = result;
    if (request.type === "grant") {
      this.#leases.set(lease, { ttlMs, renewedMs: callMs });
    } else if (request.type === "keepAlive") {
      const held = this.#leases.get(lease)!;
      held.renewedMs = Math.max(held.renewedMs, callMs);
    }
  }

  /** Checks the time of day in a committed entry, by which keys expire. */
  stamped(wallMs: number): void {
    const aheadMs = wallMs - trueWallMs(this.#clock);
    must(
      aheadMs <= WALL_ERROR_MS_MAX,
      "keys don't expire early",
      () => `the time in entry ${this.#oracle.index} is ${aheadMs} ms ahead`,
    );
  }

  /** Checks the lifetime of an expired lease. */
  expired({ lease }: Expiry): void {
    const held = this.#leases.get(lease);
    if (held === undefined) return;
    this.#leases.delete(lease);
    const { fastestPerMille, tickMs } = this.#options;
    const lastedMs = this.#clock.nowMs - held.renewedMs;
    const jumps = this.#jumps.filter((atMs) => atMs >= held.renewedMs).length;
    const slackTicks = SLACK_TICKS + jumps * STALL_TICKS;
    const leastMs = Math.floor(held.ttlMs * 1000 / fastestPerMille) -
      slackTicks * tickMs;
    must(
      lastedMs >= leastMs,
      "leases don't expire early",
      () =>
        `lease ${lease} of ${held.ttlMs} ms expired ${lastedMs} ms after its last renewal, ` +
        `at index ${this.#oracle.index}`,
    );
  }
}
