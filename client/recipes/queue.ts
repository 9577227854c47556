/**
 * Named queues, with delivery at least once. `proto/formats/queue_format.ts` shows their keys, and
 * `queue_listener.ts` delivers the messages.
 *
 * @module
 */

import { OutcomeUnknownError } from "../../base/errors.ts";
import { allWrites } from "../../base/outcome.ts";
import {
  dueMsOf,
  idOf,
  QUEUE_STATES,
  revivedMessage,
  waitingKey,
} from "../../proto/formats/queue_format.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkArgument,
  checkBytes,
  checkOptions,
} from "../arguments.ts";
import type { QueueStore } from "./store.ts";
import type { Value } from "../keys.ts";
import {
  LISTEN_OPTIONS,
  type ListenOptions,
  type MessageHandler,
  QueueListener,
} from "./queue_listener.ts";
import {
  MESSAGE_OPTIONS,
  type MessageOptions,
  newMessage,
  QueueMessage,
} from "./queue_message.ts";
import type { Entry } from "../result.ts";

/** How many messages a queue has in each state. The numbers are read one by one, not at one moment. */
export interface QueueStatus {
  /** Messages that wait for a listener. */
  readonly ready: number;
  /** Messages that wait for the end of their delay, or for a retry. */
  readonly delayed: number;
  /** Messages that a handler has. */
  readonly running: number;
  /** Messages that have failed too often. */
  readonly dead: number;
  /** For how many milliseconds the oldest message that is due has waited for a listener; 0 if none is due. */
  readonly ageMs: number;
}

/** Dead letters that are retried at a time. */
const RETRIES_IN_FLIGHT = 64;

/**
 * A queue of messages, which any number of programs add to and listen to. `Client.queue` returns one.
 *
 * ```ts
 * import { connect, json } from "@dkv/dkv";
 *
 * await using kv = await connect("127.0.0.1:50051");
 * const mail = kv.queue("mail");
 * await mail.enqueue(json({ to: "ann" }));
 *
 * const sent = Promise.withResolvers();
 * const listener = await mail.listen((message) => sent.resolve(message.json()));
 * console.log(await sent.promise);
 * await listener.stop();
 * ```
 *
 * Each message is delivered at least once, and to one handler at a time. It is delivered again if the
 * handler throws, or if its program crashes or is cut off. Older messages come first, but listeners
 * run concurrently and may reorder them. In a sharded database, a queue is in one shard.
 */
export class Queue {
  /** The name that was passed to `Client.queue`. */
  readonly name: string;
  readonly #keys: QueueStore;

  /**
   * Use `Client.queue`. `keys` are the keys with the prefix of the queue.
   *
   * @internal
   */
  constructor(name: string, keys: QueueStore) {
    this.name = name;
    this.#keys = keys;
  }

  /**
   * Adds a message of at most 1 MiB, and returns its id once a majority of the nodes has it on disk.
   * {@linkcode Atomic.enqueue} does this together with other writes.
   *
   * @throws {OutcomeUnknownError} if the message may or may not have been added.
   * @throws {DkvError} VALUE_TOO_LARGE, QUOTA_EXCEEDED
   */
  async enqueue(
    value: Value,
    options: MessageOptions & CallOptions = {},
  ): Promise<string> {
    checkBytes("value", value);
    checkOptions(options, { ...MESSAGE_OPTIONS, ...CALL_OPTIONS });
    const { delayMs: _, backoffMs: __, ...call } = options;
    const message = newMessage({ ...options, value });
    await this.#keys.put(message.key, message.value, call);
    return message.id;
  }

  /**
   * Calls `handler` for messages until the listener is stopped, or the client closed. A message is
   * deleted when its handler returns, however long that takes. Resolves when the listener has started.
   *
   * @throws {DkvError} PERMISSION_DENIED unless the user may read the keys of the queue;
   * DEADLINE_EXCEEDED if the cluster doesn't respond within `leaseTtlMs`.
   */
  async listen(
    handler: MessageHandler,
    options: ListenOptions = {},
  ): Promise<QueueListener> {
    checkArgument("handler", { kind: "callback", value: handler });
    checkOptions(options, LISTEN_OPTIONS);
    return await QueueListener.start(this.#keys, { ...options, handler });
  }

  /**
   * Counts the messages.
   *
   * @throws {DkvError} PERMISSION_DENIED
   */
  async status(options: CallOptions = {}): Promise<QueueStatus> {
    checkOptions(options, CALL_OPTIONS);
    const { results } = await this.#keys.transact({
      then: ["ready/", "delayed/"].map((prefix) => (
        { type: "list", prefix, limit: 1, keysOnly: true }
      )),
    }, options);
    const oldestMs = results.flatMap((one) =>
      "entries" in one ? one.entries : []
    )
      .map(({ key }) => dueMsOf(key));
    const [ready = 0, delayed = 0, running = 0, dead = 0] = await Promise.all(
      QUEUE_STATES.map((state) =>
        this.#keys.count({ prefix: `${state}/`, ...options })
      ),
    );
    const ageMs = Math.max(0, Date.now() - Math.min(...oldestMs));
    return { ready, delayed, running, dead, ageMs };
  }

  /**
   * Iterates over the messages that have failed too often, the oldest first. They stay until you retry
   * or drop them.
   *
   * @throws {DkvError} PERMISSION_DENIED
   */
  async *deadLetters(
    options: CallOptions = {},
  ): AsyncGenerator<QueueMessage, void, undefined> {
    checkOptions(options, CALL_OPTIONS);
    for await (
      const entry of this.#keys.list({ prefix: "dead/", ...options })
    ) {
      yield new QueueMessage(entry);
    }
  }

  /**
   * Makes one dead letter ready again, with all its retries, or all of them with `{ all: true }`. Returns
   * their number. Each one is a write of its own.
   *
   * @throws {OutcomeUnknownError} if it fails after some have been moved, or may have been.
   */
  async retry(
    which: string | { readonly all: true },
    options: CallOptions = {},
  ): Promise<number> {
    checkOptions(options, CALL_OPTIONS);
    const letters = this.#keys.list({ range: rangeOf(which), ...options });
    const batch: Entry[] = [];
    let count = 0;
    const flush = async () => {
      const moves = batch.splice(0).map((one) => this.#revive(one, options));
      count += (await allWrites(moves)).filter(Boolean).length;
    };
    try {
      for await (const entry of letters) {
        if (batch.push(entry) === RETRIES_IN_FLIGHT) await flush();
      }
      await flush();
      return count;
    } catch (error) {
      if (count === 0) throw error;
      throw new OutcomeUnknownError(error, `At least ${count} were moved`);
    }
  }

  /**
   * Deletes one dead letter, or all of them with `{ all: true }`. Returns their number.
   *
   * @throws {OutcomeUnknownError} if they may or may not have been deleted.
   */
  async drop(
    which: string | { readonly all: true },
    options: CallOptions = {},
  ): Promise<number> {
    return (await this.#keys.delete({ range: rangeOf(which) }, options))
      .deleted;
  }

  async #revive(entry: Entry, options: CallOptions): Promise<boolean> {
    const { ok } = await this.#keys.atomic().check(entry.key, entry)
      .delete(entry.key)
      .put(waitingKey(idOf(entry.key), null), revivedMessage(entry.value))
      .commit(options);
    return ok;
  }
}

/** The keys of some dead letters. A missing id must not select all of them. */
function rangeOf(which: string | { readonly all: true }) {
  if (typeof which === "string") {
    return { start: `dead/${which}`, end: `dead/${which}\0` };
  }
  if (which?.all === true) return { start: "dead/", end: "dead0" };
  throw new TypeError("Expected the id of a message, or { all: true }");
}
