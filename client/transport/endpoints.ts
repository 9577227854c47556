/**
 * Makes the calls that don't go through the pipeline, and repeats them after failures. `call` and
 * `write` send one request, and `write` adds a write id, so that the store applies the request only
 * once. Both build on `retry`, which also takes other kinds of attempt, such as the stream of a
 * list. A call goes through these steps:
 *
 * 1. `#admit` starts the call's timeout, the `Deadline`.
 * 2. If the call needs a _slot_, `#inSlot` waits until few enough calls are in flight (`slots.ts`).
 * 3. `#retry` chooses a node, with the methods of `node_choice.ts`. A read goes to the node that
 *    `readerOf` names, if any. Otherwise, the call goes to the _current_ node, which is the leader
 *    if possible. If there is no current node, the call waits for a search.
 * 4. A write states a recent index of the log, its `position` (`log_positions.ts`). If that index
 *    is too old, the client first asks the node for a newer index.
 * 5. The attempt runs. Its timeout doubles with each attempt, but never exceeds the call's time.
 * 6. After a `DkvError`, `afterFailure` (`retry.ts`) decides whether to avoid the node, and whether
 *    to fail, or to pause and go back to step 3. It also tracks `maybeApplied`: whether an attempt
 *    of a write may have taken effect. A call that fails in that state throws OUTCOME_UNKNOWN.
 *
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";
import type { ClientMethod } from "../../base/encoding/protobuf.ts";
import { delay, performance } from "../../base/time/timer.ts";
import { formatWriteId } from "../../proto/formats/write_id.ts";
import { withCaller } from "./caller.ts";
import type { CallLimits, Method } from "./channel.ts";
import { closedError } from "./connections.ts";
import type { CallOptions } from "../calls/arguments.ts";
import { Deadline } from "./deadline.ts";
import type { LogPosition } from "./log_positions.ts";
import {
  afterFailure,
  finalError,
  isAnswer,
  type RetryDecision,
} from "./retry.ts";
import { Session } from "./session.ts";
import { Slots } from "./slots.ts";
import { ATTEMPT_MS, PATIENT_ATTEMPTS_MAX } from "./timeout.ts";
import { keepRequestAlive } from "./worker_requests.ts";
import { callOf, type Endpoint } from "./endpoint.ts";
import { NodeChoice, type ReadRouting } from "./node_choice.ts";

/**
 * How many calls outside of the pipeline are in flight to one database. Without the limit, a large
 * `Promise.all` would open hundreds of connections, and its calls would time out in the nodes.
 */
const SLOTS = { min: 16, max: 128 };
/** The memory of such a call while it waits for a slot. */
const WAITING_CALL_BYTES = 6500;

/** Options of {@linkcode Endpoints.retry}. The default timeout is the timeout of the client. */
export interface RetryOptions extends CallOptions {
  /** True if the call changes something, so that a lost response leaves its outcome unknown. */
  readonly write?: boolean;
  /** Set it for a read. A read may go to any serving node, and not only to the current node. */
  readonly read?: ReadRouting | undefined;
  /** Replaces the timeout of the first attempt, for calls that are expensive to repeat. */
  readonly firstAttemptMs?: number | undefined;
  /**
   * True if an attempt may take all the time of the call, at a node whose connection allows that
   * (`allowsLongWaits`).
   */
  readonly waitsLong?: boolean;
  /**
   * True for a request of a call that has begun earlier. A closing client refuses new calls, but
   * still sends such requests.
   */
  readonly continuesCall?: boolean;
  /**
   * True if the call waits while too many others are in flight (`slots.ts`). That is the
   * default for `read`, and in `call` and `write`. Renewals of leases and streams never wait.
   */
  readonly needsSlot?: boolean;
  /** Called before the first attempt, when the call no longer waits for a slot. */
  readonly onStart?: () => void;
  /** Called when an attempt has been handed to its connection, so that a call can follow it. */
  readonly onSent?: () => void;
}

/** Options of the retries of a write that has a write id. */
interface WriteOptions extends RetryOptions {
  /** The newest index that the client knows of the log that the write goes to. */
  readonly position?: LogPosition;
}

/**
 * The limits of an attempt, counted from 1. If the call has a slot (`slots.ts`), its attempt gets
 * more time whenever a response ahead of it arrives, so a node is given up only if its connection
 * is silent. Such a response also starts the client's default timeout of the whole call again
 * (`moveUp`), but only in the first attempts. Otherwise, a call that keeps failing would never end
 * in a busy client.
 */
function limitsOfAttempt(
  { attempts, endpoint }: { attempts: number; endpoint: Endpoint },
  options: RetryOptions & { deadline: Deadline },
): CallLimits {
  const { firstAttemptMs = ATTEMPT_MS, deadline, needsSlot, signal } = options;
  const attemptMs = options.waitsLong && endpoint.connection.allowsLongWaits
    ? Infinity
    : firstAttemptMs * 2 ** (attempts - 1);
  const timeoutMs = Math.max(1, Math.min(attemptMs, deadline.leftMs));
  const onProgress = (atMs: number) => {
    if (attempts <= PATIENT_ATTEMPTS_MAX) deadline.moveUp(atMs);
    return atMs + Math.min(attemptMs, deadline.leftAt(atMs));
  };
  return needsSlot ? { timeoutMs, signal, onProgress } : { timeoutMs, signal };
}

/** The nodes of one database or shard, and the calls to them. */
export class Endpoints extends NodeChoice {
  readonly session: Session = new Session();
  readonly #slots: Slots = new Slots(this.connections, SLOTS);

  /**
   * Calls `attempt`, each time with a node that seems to be up, until it succeeds, fails with an
   * error that a retry can't fix, or times out. `attempt` must be safe to repeat.
   *
   * @throws {DkvError} the error of the last attempt; OUTCOME_UNKNOWN for a write that may have
   *   been applied.
   */
  retry<Result>(
    attempt: (endpoint: Endpoint, limits: CallLimits) => Promise<Result>,
    options: WriteOptions,
  ): Promise<Result> {
    const { readOnce } = this.connections;
    const { write, timeoutMs, signal } = options;
    // Only the client for a page such as the console sets `readOnce` (`../admin/single_node.ts`).
    // That client has one node, and must show an outage at once, so a read without a `timeoutMs`
    // gets one attempt.
    if (!readOnce || write || timeoutMs) return this.#admit(attempt, options);
    return readOnce(() => {
      signal?.throwIfAborted();
      return attempt(this.all[0]!, { signal });
    });
  }

  /** Starts the timeout of a call, and runs the call once it has the slot that it may need. */
  #admit<Result>(
    attempt: (endpoint: Endpoint, limits: CallLimits) => Promise<Result>,
    options: WriteOptions,
  ): Promise<Result> {
    const { connections } = this;
    if (connections.isClosing && !options.continuesCall) {
      return Promise.reject(closedError());
    }
    const deadline = new Deadline(options, connections);
    const { needsSlot = options.read !== undefined } = options;
    const call = () =>
      this.#retry(attempt, { ...options, needsSlot, deadline });
    return needsSlot ? this.#inSlot(call, deadline) : call();
  }

  /** Runs a call as soon as a slot is free, which is usually before this method returns. */
  #inSlot<Result>(
    call: () => Promise<Result>,
    deadline: Deadline,
  ): Promise<Result> {
    const slots = this.#slots;
    // An async function would take one of the ten places in an error's stack from the program.
    return new Promise((resolve) => {
      const ticket = slots.take(deadline);
      deadline.addBytes(WAITING_CALL_BYTES);
      const end = ({ isAnswered }: { isAnswered: boolean }) => {
        if (isAnswered) deadline.noteAnswer();
        deadline.addBytes(-WAITING_CALL_BYTES);
        slots.release(ticket);
      };
      const result = ticket.state === "served"
        ? call()
        : slots.wait(ticket).then(call);
      resolve(result.then((value) => {
        slots.measure(ticket);
        end({ isAnswered: true });
        return value;
      }, (error) => {
        end({ isAnswered: isAnswer(error) });
        throw error;
      }));
    });
  }

  async #retry<Result>(
    attempt: (endpoint: Endpoint, limits: CallLimits) => Promise<Result>,
    options: WriteOptions & { deadline: Deadline },
  ): Promise<Result> {
    const { signal, read, position, deadline } = options;
    options.onStart?.();
    const leftMs = () => Math.max(1, deadline.leftMs);
    let maybeApplied = false;
    // The last attempt may have so little time that its node seems unreachable. If a node has said
    // before that it has no leader, the caller learns that instead.
    let noLeader: DkvError | undefined;
    const startMs = performance.now();
    const explain = (error: unknown) =>
      error instanceof DkvError && error.code === "UNREACHABLE"
        ? noLeader ?? this.connections.explainSilence(error, startMs)
        : error;
    try {
      for (let attempts = 1;; attempts++) {
        signal?.throwIfAborted();
        const reader = read && this.readerOf(read, attempts);
        const endpoint = reader ??
          await (this.current ??
            this.findWithin({ timeoutMs: leftMs(), signal }));
        let isSent = false;
        try {
          if (position?.isFresh === false) {
            const refreshed = this.#refreshPosition(position, endpoint);
            await new Deadline({ timeoutMs: leftMs(), signal }).wait(
              refreshed,
              "No node told its log index",
            );
          }
          isSent = true;
          const limits = limitsOfAttempt({ attempts, endpoint }, options);
          const sent = attempt(endpoint, limits);
          options.onSent?.();
          return await (read?.affinity?.observe(endpoint.address, sent) ??
            sent);
        } catch (error) {
          if (!(error instanceof DkvError)) throw error;
          if (error.code === "NO_LEADER") noLeader = error;
          const next: RetryDecision = afterFailure(error, {
            isWrite: options.write === true && isSent,
            attempts,
            maybeApplied,
            leftMs: leftMs(),
            random: Math.random(),
            usesFetch: endpoint.connection.usesFetch,
          });
          if (isSent) maybeApplied = next.maybeApplied;
          // A lost attempt may still reach the store, so the session must outlast the client's
          // close.
          this.session.hasLostWrites ||= maybeApplied;
          // An aborted attempt fails with UNREACHABLE, but its node may well be healthy.
          signal?.throwIfAborted();
          if (next.avoidsNode) this.avoid(endpoint, error);
          if (next.type === "fail") throw error;
          await delay(next.pauseMs, signal);
        }
      }
    } catch (error) {
      const reason = signal?.aborted
        ? signal.reason
        : withCaller(explain(error));
      // Later writes tell the store that a write was given up, and the store then refuses the lost
      // attempts. A lost attempt could otherwise replace the value of a later write.
      if (maybeApplied) this.session.giveUp();
      throw finalError(reason, { maybeApplied });
    }
  }

  /**
   * Makes a call that is safe to repeat, with retries. With `write`, it is the same as
   * {@linkcode write}.
   */
  async call<Request, Response>(
    method: ClientMethod<Request, Response>,
    request: NoInfer<Request>,
    options: RetryOptions = {},
  ): Promise<Response> {
    if (options.write) return await this.write(method, request, options);
    const call = callOf(method, request);
    const attempt = (endpoint: Endpoint, limits: CallLimits) =>
      endpoint.call(call, limits);
    return await this.traced(
      method,
      () => this.retry(attempt, { needsSlot: true, ...options }),
    );
  }

  /**
   * Makes a call with retries and a write id, so that it is applied once. The client waits for it
   * before it closes.
   */
  write<Request, Response>(
    method: ClientMethod<Request, Response>,
    request: NoInfer<Request>,
    options: RetryOptions,
  ): Promise<Response> {
    const call = callOf(method, request);
    const { session, connections } = this;
    return this.traced(method, async () => {
      // The write gets its sequence number only once it has a slot. While it waited, an old number
      // would hold up the writes of the pipeline (`SEQUENCES_MAX` in `session.ts`).
      let sequence = 0;
      const onStart = () => {
        sequence = session.begin();
        options.onStart?.();
      };
      connections.beginWrite();
      try {
        const position = this.positions.of(method);
        // A log index from before the first attempt, which the retries repeat. By this index, the
        // store tells a new write from a late copy of a write that it has forgotten.
        let since: number | undefined;
        let write = this.retry(async (endpoint, limits) => {
          since ??= position.index;
          const { client, doneBelow, givenUp } = session;
          const writeId = formatWriteId({
            client,
            sequence,
            doneBelow,
            givenUp,
            since,
          });
          try {
            const response = await endpoint.call(call, { ...limits, writeId });
            position.confirm();
            return response;
          } catch (error) {
            // `retry` makes another attempt only if no earlier attempt can have been applied.
            if (hasCode(error, "SESSION_EXPIRED")) {
              position.expire();
              since = undefined;
            }
            throw error;
          }
        }, { needsSlot: true, ...options, write: true, position, onStart });
        // The write returns only when the client's caches and mirrors no longer show the old data.
        for (const feeds of connections.feeds) {
          write = feeds.track(write, options);
        }
        return await write;
      } finally {
        if (sequence > 0) session.unsettled.delete(sequence);
        connections.endWrite();
      }
    });
  }

  /**
   * Asks a node for the current index of the database's log, for the writes of the pipeline. If the
   * node fails, it is avoided, and the position stays as it is.
   */
  async refreshPosition(endpoint: Endpoint): Promise<void> {
    try {
      await this.#refreshPosition(this.positions.own, endpoint);
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      this.avoid(endpoint, error);
    }
  }

  #refreshPosition(position: LogPosition, endpoint: Endpoint): Promise<void> {
    const query = (nodeId?: string) =>
      endpoint.status({ timeoutMs: ATTEMPT_MS, nodeId });
    const refreshed = this.positions.refresh(position, query);
    keepRequestAlive(refreshed);
    return refreshed;
  }

  /** Runs a call, in a span if the program traces. */
  traced<Result>(
    { path }: Method,
    run: () => Promise<Result>,
  ): Promise<Result> {
    const name = path.replace(/.*\/(.)/, (_, first) => first.toLowerCase());
    return this.connections.tracing?.call(name, run) ?? run();
  }
}
