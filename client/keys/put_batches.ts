/**
 * Sends any number of puts with bounded memory, for `putMany` and `dkv import`.
 *
 * ```text
 *   puts ─▶ batch ─▶ transaction ┐
 *                    transaction ├─▶ a few in flight ─▶ settled in the order of the puts
 *                    transaction ┘
 * ```
 *
 * A batch is one transaction for each shard key. A batch that the store refuses is divided, until
 * the refusal concerns a single put. Batches can be applied in any order, so a unique index may
 * refuse a value that another batch frees: the caller decides when such puts get another try.
 *
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { DkvError, hasClass } from "../../base/errors.ts";
import { writeAccepted } from "../../base/refused_writes.ts";
import type { CallOptions } from "../calls/arguments.ts";
import { keyOf, type Value } from "../calls/keys.ts";
import type { Expiry } from "../operations/options.ts";
import type { RequiredIndexes } from "../operations/required_indexes.ts";
import { groupOf } from "./batch.ts";
import type { Requests } from "./requests.ts";

/** Every cluster accepts this many operations in a transaction, whatever its settings are. */
const BATCH_PUTS = CLIENT_LIMITS.transactionOperationsSettingMin;
/** The size of a batch's keys and values. A larger put is a batch by itself. */
const BATCH_BYTES = 256 * 1024;
/** Enough to hide the round trips, and little enough that other calls wait only briefly. */
const IN_FLIGHT_BATCHES_MAX = 16;
const IN_FLIGHT_BYTES_MAX = 16 * 1024 * 1024;

/** @internal */
export interface BatchedPut {
  /** The key without the prefix of the requests, with one character for each byte. */
  readonly name: string;
  readonly value: Value;
  readonly expiry: Expiry;
  /** Set once the store has confirmed the put. */
  isStored?: boolean;
}

/** @internal */
export interface BatchOptions<Put> {
  /** Writes puts with one shard key, usually by {@linkcode putTogether}. */
  readonly write: (puts: readonly Put[]) => Promise<void>;
  /**
   * Gets each batch, after all earlier batches. Indexes have refused the puts that aren't stored.
   * An error ends the load.
   */
  readonly settle: (puts: readonly Put[]) => Promise<void>;
}

/** Writes puts in one transaction. @internal */
export async function putTogether(
  requests: Requests,
  { puts, limits = {}, required }: {
    puts: readonly BatchedPut[];
    limits?: CallOptions;
    required?: RequiredIndexes;
  },
): Promise<void> {
  const then = puts.map(({ name, value, expiry }) => (
    { type: "put" as const, key: keyOf(name), value, ...expiry, ...required }
  ));
  // The largest value only fits into a request of its own.
  if (then.length === 1) await requests.run({ ...then[0]!, ...limits });
  else await requests.transact({ then }, limits);
}

/** @internal */
export class PutBatches<Put extends BatchedPut> {
  readonly #requests: Requests;
  readonly #options: BatchOptions<Put>;
  /** The batches that were sent, the oldest first. `settled` fails if an earlier batch has. */
  readonly #inFlight: {
    readonly puts: readonly Put[];
    readonly bytes: number;
    readonly written: Promise<unknown>;
    readonly settled: Promise<void>;
  }[] = [];
  #inFlightBytes = 0;
  #hasFailed = false;
  /**
   * The keys of the open batch and of the unsettled batches. A key that occurs again waits until it
   * has left this set, so that its last put wins.
   */
  readonly #busy = new Set<string>();
  #open: Put[] = [];
  #openBytes = 0;

  constructor(requests: Requests, options: BatchOptions<Put>) {
    this.#requests = requests;
    this.#options = options;
  }

  /** After a failure: the put at which the load has stopped. All earlier puts are settled. */
  get firstUnstored(): Put | undefined {
    return this.#inFlight.flatMap(({ puts }) => puts).concat(this.#open)
      .find((put) => !put.isStored);
  }

  /** Returns a promise only if the put has to wait for room. It rejects if a batch has failed. */
  add(put: Put): Promise<void> | void {
    const bytes = put.name.length + put.value.length;
    const isFull = this.#open.length >= BATCH_PUTS ||
      (this.#open.length > 0 && this.#openBytes + bytes > BATCH_BYTES);
    if (isFull || this.#hasFailed || this.#busy.has(put.name)) {
      return this.#makeRoom(put.name).then(() => this.add(put));
    }
    this.#open.push(put);
    this.#openBytes += bytes;
    this.#busy.add(put.name);
  }

  /** Sends the last batch, and waits for all batches. Even after a failure, none is in flight. */
  async finish(): Promise<void> {
    this.#send();
    await this.drain();
    while (this.#inFlight.length > 0) await this.#takeOldest();
  }

  /** Waits until the batches that were sent have ended, well or not. */
  async drain(): Promise<void> {
    await Promise.allSettled(
      this.#inFlight.flatMap(({ written, settled }) => [written, settled]),
    );
  }

  async #makeRoom(name: string): Promise<void> {
    this.#send();
    while (
      this.#hasFailed || this.#busy.has(name) ||
      this.#inFlight.length >= IN_FLIGHT_BATCHES_MAX ||
      this.#inFlightBytes > IN_FLIGHT_BYTES_MAX
    ) await this.#takeOldest();
  }

  /** A batch that has failed stays the oldest, so each later call gets its error. */
  async #takeOldest(): Promise<void> {
    await this.#inFlight[0]!.settled;
    this.#inFlightBytes -= this.#inFlight.shift()!.bytes;
  }

  #send(): void {
    const [puts, bytes] = [this.#open, this.#openBytes];
    if (puts.length === 0 || this.#hasFailed) return;
    [this.#open, this.#openBytes] = [[], 0];
    const groups = new Map<string, Put[]>();
    for (const put of puts) {
      const group = groupOf(this.#requests, keyOf(put.name));
      groups.get(group)?.push(put) ?? groups.set(group, [put]);
    }
    const written = Promise.allSettled(
      Array.from(groups.values(), (group) => this.#write(group)),
    );
    const earlier = this.#inFlight.at(-1)?.settled;
    const settled = Promise.all([written, earlier]).then(async ([results]) => {
      const errors = results.flatMap((result) =>
        result.status === "rejected" ? [result.reason] : []
      );
      if (errors.length > 0) await this.#findRefusal(puts, errors);
      await this.#options.settle(puts);
      for (const { name } of puts) this.#busy.delete(name);
    });
    settled.catch(() => this.#hasFailed = true);
    this.#inFlight.push({ puts, bytes, written, settled });
    this.#inFlightBytes += bytes;
  }

  /** Stores the puts, unless the indexes refuse them. */
  async #write(puts: readonly Put[]): Promise<void> {
    const byName = new Map(puts.map((put) => [put.name, put]));
    await writeAccepted([...byName.keys()], async (names) => {
      const part = names.map((name) => byName.get(name)!);
      await this.#options.write(part);
      for (const put of part) put.isStored = true;
    });
  }

  /** Writes the rest of a refused batch one by one, so that the error belongs to a known put. */
  async #findRefusal(puts: readonly Put[], errors: unknown[]): Promise<void> {
    const inDoubt = errors.find((error) =>
      error instanceof DkvError && !error.noEffect
    );
    const outage = errors.find((error) =>
      hasClass(error, "busy", "unavailable", "timeout")
    );
    if (inDoubt ?? outage) throw inDoubt ?? outage;
    for (const put of puts) if (!put.isStored) await this.#write([put]);
  }
}
