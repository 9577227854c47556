/**
 * The messages that a listener has claimed, and the lease by which it keeps them. Every change of a
 * message is a transaction that moves its key (`proto/formats/queue_format.ts`):
 *
 * ```text
 *   ready, delayed ──claim──▶ running ──handler returns──▶ deleted
 *          ▲                     ├──────handler throws───▶ delayed, or dead after the last retry
 *          └─────lease ends──────┘
 * ```
 *
 * A claim requires the listener's key, which ends with its lease, and a lease never returns. So once that
 * key is gone, any other listener may take the messages back.
 *
 * @module
 */

import {
  BACKOFF_MS,
  decodeMessage,
  encodeMessage,
  idOf,
  type StoredMessage,
  waitingKey,
} from "../../proto/formats/queue_format.ts";
import type { QueueStore } from "./store.ts";
import type { Lease } from "../lease.ts";
import type { CallOptions } from "../arguments.ts";
import type { Entry } from "../result.ts";

/** The key of a running message. */
export type Claim = Pick<Entry, "key" | "value" | "modRevision">;

/** Replaces a claim by something else than a dead letter. Returns false if it doesn't apply. */
export type Undelivered = (
  claim: Claim,
  options: CallOptions,
) => Promise<boolean>;

export const LISTENERS = "listeners/";
export const RUNNING = "running/";
/** The last value of a listener's key if it leaves no messages behind. It saves all others a search. */
export const LEFT = "left";

/** A message that crashes its programs must not do so forever. */
const INTERRUPTIONS_MAX = 10;
const ERROR_CHARACTERS_MAX = 1000;
/** Messages that are taken back at a time. */
const RECOVERIES_IN_FLIGHT = 64;

/** The keys of a queue, and what happens to messages that fail too often. */
export interface QueueKeys {
  readonly keys: QueueStore;
  readonly undelivered?: Undelivered | undefined;
}

export class Claims {
  /** The part of the keys that names this listener. */
  readonly owner: string;
  /** Aborted when other listeners may get the messages. */
  readonly signal: AbortSignal;
  readonly #queue: QueueKeys;
  readonly #lease: Lease;
  readonly #ended = new AbortController();
  /** A call must get its result as long as the lease lasts. Otherwise, a message would be repeated. */
  readonly #call: CallOptions;
  /** The number of claims that are not finished. */
  open = 0;
  /** True once a call has failed: running keys may exist that no handler has. */
  isUncertain = false;

  private constructor(queue: QueueKeys, lease: Lease) {
    this.#queue = queue;
    this.#lease = lease;
    this.owner = lease.id.toString(16);
    this.signal = this.#ended.signal;
    lease.signal.addEventListener(
      "abort",
      () => this.lose(lease.signal.reason),
    );
    this.#call = { timeoutMs: 2 * lease.ttlMs };
  }

  /** Creates a lease and the listener's key. */
  static async open(queue: QueueKeys, ttlMs: number): Promise<Claims> {
    const claims = new Claims(queue, await queue.keys.lease({ ttlMs }));
    await claims.#announce("").catch(async (error) => {
      claims.isUncertain = true;
      await claims.close();
      throw error;
    });
    return claims;
  }

  /** Call when the listener's key is gone. */
  lose(reason: unknown): void {
    this.isUncertain = true;
    this.#ended.abort(reason);
  }

  /** Claims all of these waiting messages; none if one of them has changed. */
  async take(messages: readonly Entry[]): Promise<Claim[]> {
    const atomic = this.#queue.keys.atomic()
      .check(LISTENERS + this.owner, { lease: this.#lease.id });
    const keyOf = ({ key }: Entry) => `${RUNNING}${this.owner}/${idOf(key)}`;
    for (const one of messages) {
      atomic.check(one.key, one).delete(one.key).put(keyOf(one), one.value);
    }
    const { ok, revision } = await this.#write(atomic.commit(this.#call));
    if (!ok) return [];
    this.open += messages.length;
    return messages.map((one) => (
      { key: keyOf(one), value: one.value, modRevision: revision }
    ));
  }

  /** Deletes a message, or schedules its retry. It has no effect if another listener has taken it back. */
  async finish(
    claim: Claim,
    failure: { error: unknown } | null,
  ): Promise<void> {
    try {
      await this.#write<unknown>(
        failure === null
          ? this.#queue.keys.delete(claim.key, this.#call)
          : this.#retry(claim, failure.error),
      );
    } finally {
      this.open--;
    }
  }

  /** Revokes the lease, so that other listeners recover its unfinished messages. If that fails, the lease expires. */
  async close(): Promise<void> {
    if (this.open > 0) this.lose(new Error("The listener was stopped"));
    if (!this.isUncertain) await this.#announce(LEFT).catch(() => {});
    await this.#lease.revoke().catch(() => {});
  }

  async #announce(value: string): Promise<void> {
    const options = { lease: this.#lease.id };
    await this.#queue.keys.put(LISTENERS + this.owner, value, options);
  }

  #write<Result>(call: Promise<Result>): Promise<Result> {
    return call.catch((error) => {
      this.isUncertain = true;
      throw error;
    });
  }

  async #retry(claim: Claim, error: unknown): Promise<void> {
    const { header, value } = decodeMessage(claim.value);
    const { failures = 0 } = header;
    const pauseMs = (header.backoffMs ?? BACKOFF_MS)[failures];
    const text = describe(error).slice(0, ERROR_CHARACTERS_MAX);
    await move(this.#queue, {
      claim,
      to: pauseMs === undefined
        ? null
        : waitingKey(idOf(claim.key), Date.now() + pauseMs),
      message: {
        header: { ...header, failures: failures + 1, error: text },
        value,
      },
      options: this.#call,
    });
  }
}

/** Takes back the messages of a listener whose key is gone. Several listeners may do this at once. */
export async function recover(queue: QueueKeys, owner: string): Promise<void> {
  const prefix = `${RUNNING}${owner}/`;
  for (let limit = RECOVERIES_IN_FLIGHT; limit === RECOVERIES_IN_FLIGHT;) {
    const { entries } = await queue.keys.page({ prefix, limit });
    limit = entries.length;
    await Promise.all(entries.map((claim) => {
      const { header, value } = decodeMessage(claim.value);
      const interruptions = (header.interruptions ?? 0) + 1;
      const error = "Its listener crashed, or was cut off or stopped";
      return move(queue, {
        claim,
        to: interruptions < INTERRUPTIONS_MAX
          ? waitingKey(idOf(claim.key), null)
          : null,
        message: { header: { ...header, interruptions, error }, value },
        options: {},
      });
    }));
  }
}

/** Moves a running message to a waiting key, or with null to the dead letters, unless it is gone. */
async function move(
  { keys, undelivered }: QueueKeys,
  { claim, to, message, options }: {
    claim: Claim;
    to: string | null;
    message: StoredMessage;
    options: CallOptions;
  },
): Promise<void> {
  if (to === null && await undelivered?.(claim, options)) return;
  await keys.atomic().check(claim.key, claim).delete(claim.key)
    .put(to ?? `dead/${idOf(claim.key)}`, encodeMessage(message))
    .commit(options);
}

/** A handler can throw anything. */
function describe(error: unknown): string {
  try {
    return String(error);
  } catch {
    return "An object without text";
  }
}
