/**
 * Writes continuously during the demo, and records which writes were acknowledged.
 *
 * @module
 */

import { type Client, DkvError } from "../../client/client.ts";
import { closedLoop } from "../load.ts";

/** An acknowledged write. */
export interface Acknowledged {
  readonly value: string;
  readonly revision: number;
}

/** Pause after a failed write. */
const PAUSE_MS = 20;

/** Several writers, each of which puts one new key after the other. */
export class Load {
  readonly prefix: string;
  /** By key. */
  readonly acknowledged = new Map<string, Acknowledged>();
  /** The time of each acknowledgement in milliseconds since the start, ascending. */
  readonly timesMs: number[] = [];
  /** Number of writes whose outcome is unknown. */
  unknown = 0;
  readonly #startedMs = performance.now();
  readonly #writers: Promise<unknown>;
  readonly #stop = new AbortController();

  /** Starts the writers. They share the clients evenly. */
  constructor(
    clients: readonly Client[],
    { prefix, writers }: { prefix: string; writers: number },
  ) {
    this.prefix = prefix;
    this.#writers = closedLoop(
      (n, writer) => this.#write(clients[writer % clients.length]!, n),
      { inFlight: writers, signal: this.#stop.signal },
    );
    // `stop` reports errors; until then they are not unhandled.
    this.#writers.catch(() => {});
  }

  /** Milliseconds since the start. */
  get elapsedMs(): number {
    return performance.now() - this.#startedMs;
  }

  /** The longest time between two acknowledgements, the second of them after `sinceMs`. */
  gapMs(sinceMs: number): number {
    let gapMs = 0;
    for (const [at, timeMs] of this.timesMs.entries()) {
      const previousMs = this.timesMs[at - 1] ?? timeMs;
      if (timeMs > sinceMs) gapMs = Math.max(gapMs, timeMs - previousMs);
    }
    return gapMs;
  }

  /** Resolves when every writer has finished its last write. */
  async stop(): Promise<void> {
    this.#stop.abort();
    await this.#writers;
  }

  async #write(client: Client, number: number): Promise<void> {
    const key = `${this.prefix}${number}`;
    const value = `value ${number}`;
    try {
      const { revision } = await client.put(key, value);
      this.acknowledged.set(key, { value, revision });
      this.timesMs.push(this.elapsedMs);
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      if (!error.noEffect) this.unknown++;
      await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    }
  }
}
