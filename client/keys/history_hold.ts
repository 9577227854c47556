/**
 * Keeps a revision from being compacted while a list, a query, a diff or a revert still needs it. A
 * timer takes and renews the hold, so quick work makes no call for it.
 *
 * A list with `allowStale` stays with one node as long as that node answers. If that node is cut
 * off, the others keep the list's versions only if the client can reach one of them.
 *
 * @see docs/decisions.md#a-hold-delays-the-compaction
 * @module
 */

import { CLIENT_LIMITS } from "../../base/client_limits.ts";
import { hasCode } from "../../base/errors.ts";
import {
  clearTimeout,
  performance,
  setTimeout,
  type Timer,
} from "../../base/time/timer.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import { HISTORY_HOLD } from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../calls/arguments.ts";
import type { Shard, Shards } from "../databases/shards.ts";
import type { CallLimits } from "../transport/channel.ts";
import type { Endpoints } from "../transport/endpoints.ts";
import { type Call, callOf, type Endpoint } from "../transport/endpoint.ts";

/**
 * The delay before a hold is taken, except with `isPast`. It is short enough for the lowest
 * `historyMs`, the setting for how long nodes keep the history. Each response says when to renew
 * the hold.
 */
const FIRST_CALL_MS = 250;
/** The pause after a call that has failed. */
const RETRY_MS = 500;
/** A closing client waits this long for the end of a hold, which would lapse anyway. */
const RELEASE_TIMEOUT_MS = 500;

/** What some work reads. @internal */
export interface HeldState {
  /** For work that goes on in the successors of a split. A list stays in its shard instead. */
  readonly follows?: { readonly shards: Shards; readonly shard: Shard };
  /** Keys that the user may read. */
  readonly range: api.Range;
  readonly revision: number;
  /** True for work that needs all that is left of the history after the revision. */
  readonly orOldest?: boolean;
  /** True if the program has chosen the revision, whose history may thus end at any moment. */
  readonly isPast: boolean;
  /**
   * True for a stale read. Its hold goes to all nodes, because the node of the read may be cut off
   * from the leader. A search for a leader would delay stale reads while there is none.
   */
  readonly allowStale?: boolean | undefined;
  /** The run of a transaction, whose end also ends the lists that its function has left open. */
  readonly run?: { readonly isOver: boolean } | undefined;
  /** Ends the work, which may notice that only much later. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * The work must keep a reference to its hold. A hold without such a reference ends at a garbage
 * collection, because an iterator that a program has dropped never runs its `finally`.
 *
 * @internal
 */
export class HistoryHold {
  readonly #endpoints: Endpoints;
  readonly #state: HeldState;
  readonly #id = Math.floor(Math.random() * Number.MAX_SAFE_INTEGER);
  readonly #endMs = performance.now() + CLIENT_LIMITS.historyHoldMsMax;
  readonly #stopped = new AbortController();
  #cancelTimer = () => {};
  #isSent = false;

  constructor(endpoints: Endpoints, state: HeldState) {
    this.#endpoints = endpoints;
    this.#state = state;
    this.#renewAfter(state.isPast ? 0 : FIRST_CALL_MS);
  }

  /**
   * Takes the hold now, and waits for any compaction that is under way.
   *
   * @throws {DkvError} REVISION_COMPACTED, and the errors of every call
   */
  async confirm({ timeoutMs, signal }: CallOptions): Promise<void> {
    const { revision } = this.#state;
    this.#renewAfter(FIRST_CALL_MS);
    await this.#send({ revision, confirm: true }, { timeoutMs, signal });
  }

  /** Never rejects: without its hold, the work still has the rest of `historyMs`. */
  async renew(): Promise<void> {
    const { revision, run } = this.#state, { signal } = this.#stopped;
    const isOver = run?.isOver || this.#state.signal?.aborted;
    if (isOver || performance.now() >= this.#endMs) return this.release();
    const delayMs = await this.#send({ revision }, { signal })
      .catch(() => RETRY_MS);
    if (!signal.aborted) this.#renewAfter(delayMs);
  }

  /** Stops the renewals, so that the hold lapses within about a minute. */
  stop(): void {
    this.#cancelTimer();
    this.#stopped.abort();
  }

  /** Ends the hold now. */
  release(): void {
    this.stop();
    if (!this.#isSent) return;
    const { connections } = this.#endpoints;
    // The call counts as a write, so that a closing client waits for the call.
    connections.beginWrite();
    // The revision 0 ends a hold.
    this.#send({ revision: 0 }, { timeoutMs: RELEASE_TIMEOUT_MS })
      .catch(() => {})
      .finally(() => connections.endWrite());
    this.#isSent = false;
  }

  #renewAfter(delayMs: number): void {
    const { isClosing, dependents } = this.#endpoints.connections;
    this.#cancelTimer();
    if (isClosing) return;
    this.#cancelTimer = startTimer(weakly(this), { delayMs, dependents });
  }

  /** Returns the time until the next renewal. */
  async #send(
    request: Pick<api.HoldRequest, "revision" | "confirm">,
    limits: CallOptions,
  ): Promise<number> {
    const { follows, range, allowStale, orOldest } = this.#state;
    const call = callOf(HISTORY_HOLD, {
      ...request,
      range,
      allowStale,
      orOldest,
      holdId: this.#id,
      followsSplits: follows !== undefined,
    });
    const sendTo = (endpoints: Endpoints, left: CallOptions) =>
      endpoints.retry((node, attempt) => {
        if (!allowStale) return node.call(call, attempt);
        const others = endpoints.all.filter((other) => other !== node);
        return callAll([node, ...others], { call, limits: attempt });
      }, left);
    this.#isSent = true;
    if (!follows) return (await sendTo(this.#endpoints, limits)).renewalMs;
    const responses = await follows.shards.across([follows.shard], {
      ...limits,
      target: range,
    }, ({ endpoints }, left) => sendTo(endpoints, left));
    return responses[0]?.renewalMs ?? RETRY_MS;
  }
}

/**
 * Sends a hold to several nodes, of which one must accept the hold.
 *
 * @throws {DkvError} WRONG_SHARD if any node knows of a split; otherwise the first node's error
 */
async function callAll(
  nodes: readonly Endpoint[],
  { call, limits }: { call: Call<api.HoldResponse>; limits: CallLimits },
): Promise<api.HoldResponse> {
  const errors: unknown[] = [];
  const responses = await Promise.all(
    nodes.map((node, at) =>
      node.call(call, limits).catch((error) => void (errors[at] = error))
    ),
  );
  const split = errors.find((error) => hasCode(error, "WRONG_SHARD"));
  const response = responses.find(Boolean);
  if (split || !response) throw split ?? errors[0];
  return response;
}

interface Reference {
  deref(): HistoryHold | undefined;
}

/** Some edge runtimes have no weak references. */
function weakly(hold: HistoryHold): Reference {
  return typeof WeakRef === "function"
    ? new WeakRef(hold)
    : { deref: () => hold };
}

/**
 * Starts a timer that keeps neither its hold nor the process alive, and that ends with the client.
 * Returns the function that cancels the timer.
 */
function startTimer(
  hold: Reference,
  { delayMs, dependents }: {
    delayMs: number;
    dependents: Set<{ close(): void }>;
  },
): () => void {
  const close = () => {
    clearTimeout(timer);
    dependents.delete(dependent);
  };
  const dependent = { close };
  const timer: Timer = setTimeout(() => {
    close();
    hold.deref()?.renew();
  }, delayMs);
  timer.unref?.(); // Browsers have no `unref`.
  dependents.add(dependent);
  return close;
}
