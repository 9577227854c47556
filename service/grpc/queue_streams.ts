/**
 * The streams of the service `Queues`: `Listen` sends a listener its messages, and `WatchMessage`
 * follows one message until it is completed, dead or removed. The store chooses the messages of a
 * listener (`store/queues/listeners.ts`). So a stream only reads what its replica has applied, on
 * any node, and losing the stream loses nothing.
 *
 * Both streams run the same loop on a `QueueChanges`: `next` waits until the queue may have
 * changed, `read` waits until the client has taken enough of its earlier responses and then reads
 * the replica's present state, and the stream sends the changes since its last response. So one
 * response can cover several changes.
 *
 * @module
 */

import { randomInt } from "node:crypto";
import { DkvError, hasCode } from "../../base/errors.ts";
import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import type { MessageWaiter } from "../../cluster/group/message_waiters.ts";
import type { Views } from "../../cluster/group/views.ts";
import type * as api from "../../proto/generated/kvstore.ts";
import { TRUSTED } from "../../store/users/caller.ts";
import { readQueue } from "../../store/operations/queue.ts";
import { baseOf, KIND, listenerOf } from "../../store/queues/keys.ts";
import { sizeOf } from "../../store/queues/whole_message.ts";
import { TOPIC } from "../../store/queues/topics.ts";
import { type Key, rangeOf } from "../../store/range.ts";
import type { KeyValueService } from "../key_value_service.ts";
import type { StreamCall } from "../server/handler.ts";

/** A response of `Listen` is at most this large, unless it has only one message. */
const RESPONSE_BYTES = 256 * 1024;

/** What the streams need from the service of their database. */
type StreamService = Pick<
  KeyValueService,
  "admit" | "gate" | "readQueue" | "reads" | "replica" | "watch" | "write"
>;

/** A call of a stream, and the queue that it names. */
export interface QueueCall {
  readonly service: StreamService;
  readonly queue: Key;
  readonly call: StreamCall;
}

/** About how much memory messages take, for the budget of responses that clients haven't read. */
export function messagesBytes(messages: readonly api.QueueMessage[]): number {
  let bytes = 0;
  for (const message of messages) {
    // If a request has asked for only the beginning of a value, that part still keeps the whole
    // value in memory.
    bytes += sizeOf(message) + message.valueBytes - message.value.length;
  }
  return bytes;
}

/**
 * Serves a call of `Listen`. The store knows a listener by its lease, and remembers the random
 * number of the listener's current stream.
 *
 * 1. The command `listen` registers the listener with this stream.
 * 2. The first response has no messages, but the time of the store.
 * 3. Each further response has the messages that the store has handed to the listener since the
 *    last response, and names its messages that were cancelled since then. `sentThrough` is the
 *    number of the last delivery that was sent.
 * 4. The stream ends normally if the client cancels it or the listener has left. It fails if the
 *    lease has ended, if another stream has taken over, or if its watch fails.
 * 5. If the store may still count on this stream (`mayBeListening`), the command `pauseListener`
 *    keeps the store from giving further messages to a program that may be dead. If that write
 *    fails, the messages become free when the listener's lease ends.
 *
 * A listener for all tenants may set a _capacity_: how many messages it wants to hold at once in
 * this shard. For such a listener without `prefetch`, the field `exhausted` has that capacity while
 * the shard has further messages for the listener. Each change of the field causes a response, even
 * without messages (`ListenResponse` in kvstore.proto).
 */
export async function* listen(
  target: QueueCall,
  request: api.ListenRequest,
): AsyncGenerator<Omit<api.ListenResponse, "header">> {
  const { service, queue, call } = target;
  const { lease } = request;
  const stream = randomInt(1, 2 ** 48); // Differs among the streams of one listener.
  let sentThrough = 0;
  /** The version of the capacity in the last response's `exhausted`. Each change raises it. */
  let sentVersion: number | undefined;
  /** The cancelled deliveries that the listener holds, and has been told of. */
  let sentCancels: ReadonlySet<number> = new Set();
  let mayBeListening = false;
  using changes = new QueueChanges(target);

  /** Ends the stream if its listener has left, was lost, or has another stream. */
  function checkListener(): void {
    using views = changes.openViews();
    const current = views.queues.streamOf(queue, lease);
    if (current === stream) return;
    mayBeListening = false;
    if (current !== null) {
      const text = "Another stream has taken over the listener";
      return changes.end(new DkvError("UNREACHABLE", text));
    }
    const hasLeft = views.leases.find(lease) !== null;
    const text = `The lease ${lease} of the listener has ended`;
    changes.end(hasLeft ? null : new DkvError("LEASE_NOT_FOUND", text));
  }

  try {
    await service.write({ type: "listen", request, stream }, call)
      .catch((error) => {
        mayBeListening = hasCode(error, "OUTCOME_UNKNOWN");
        throw error;
      });
    mayBeListening = true;
    const name = listenerOf(lease);
    changes.subscribe(TOPIC.delivered(queue, name));
    changes.watch(KIND.listener + name, checkListener);
    checkListener();
    const nowMs = timeMsOf(changes);
    yield { messages: [], origins: [], cancelled: [], nowMs, rateLimit: null };
    while (await changes.next()) {
      const { hasMore, ...unsent } = await changes.read((views) =>
        unsentOf(views, { queue, lease, sentThrough })
      );
      if (hasMore) changes.wake();
      const { messages, exhausted } = unsent;
      const cancelled = unsent.cancelled.filter((delivery) =>
        !sentCancels.has(delivery)
      );
      const hasNews = messages.length > 0 || cancelled.length > 0 ||
        exhausted?.version !== sentVersion;
      if (!hasNews || changes.hasEnded) continue;
      sentThrough = messages.at(-1)?.delivery ?? sentThrough;
      sentVersion = exhausted?.version;
      if (cancelled.length > 0) sentCancels = new Set(unsent.cancelled);
      yield { ...unsent, cancelled };
    }
  } finally {
    if (mayBeListening) {
      service.write(
        { type: "pauseListener", queue, lease, stream, sentThrough },
        { caller: TRUSTED, timeoutMs: null },
      ).catch(() => {});
    }
  }
}

/** What a listener holds beyond the delivery `sentThrough`, and its state in the store. */
function unsentOf(
  { queues }: Views,
  { queue, lease, sentThrough }: {
    queue: Key;
    lease: bigint;
    sentThrough: number;
  },
) {
  return {
    ...queues.deliveries(queue, lease, {
      after: sentThrough,
      bytesMax: RESPONSE_BYTES,
    }),
    exhausted: queues.exhaustedCapacity(queue, lease),
  };
}

/** The Unix time of the store. */
function timeMsOf(changes: QueueChanges): number {
  using views = changes.openViews();
  return views.timeline.state.wallTimeMs;
}

/**
 * Serves a call of `WatchMessage`: streams a message's changes until its job ends.
 *
 * An id can name several messages, one after the other, and later messages have higher _numbers_.
 * `since` is the number of the newest message with the id when the call begins, so the end of an
 * older message doesn't end the stream.
 *
 * The _end_ is the message as it was when it completed or died. The store may remove the message in
 * the same log entry, so `messageWaiters` keeps a copy. The stream reads that copy if there is one,
 * and otherwise the store. It responds with the first of these that applies:
 *
 * 1. No message, if there is none. That ends the stream.
 * 2. Only the progress, if the message has one, and the client already has this message in this
 *    state and delivery.
 * 3. The message, without its value if the client has that value. A completed or dead message ends
 *    the stream.
 */
export async function* watchMessage(
  target: QueueCall,
  id: string,
): AsyncGenerator<Omit<api.WatchMessageResponse, "header">> {
  const { service, queue, call } = target;
  const { messageWaiters } = service.replica;
  using changes = new QueueChanges(target);
  // The wait begins at once, because the message may end while the replica catches up.
  const waiter: MessageWaiter = {
    since: null,
    sentNumber: 0,
    wake: changes.wake,
  };
  using _waiting = messageWaiters.add({ queue, id }, waiter);
  // The replica must have caught up. Otherwise, a message that was just enqueued would be absent.
  await service.admit(readQueue(queue), call);
  changes.watch(KIND.settings, changes.wake);
  const since = waiter.since = newestNumber();

  function newestNumber(): number {
    using views = changes.openViews();
    return views.queues.newestNumber(queue, id);
  }

  /** The state and the delivery of the last message that was sent. */
  let sentStage = "";
  let isOver = false;

  function readNews(views: Views) {
    const end = messageWaiters.endFor(waiter);
    // Unlike its changes of keys, a paused transaction's changes of queues are visible at once. It
    // is then too early to read, because the client would see only a part of the transaction.
    if (end === undefined && views.queues.isInTransaction) {
      return { messages: [], isEarly: true };
    }
    const found = end ?? views.queues.messageSince(queue, { id, since });
    isOver = found === undefined || hasEnded(found.message);
    if (found === undefined) return { messages: [] };
    const { number, message } = found;
    const hasSameValue = number === waiter.sentNumber;
    const stage = `${message.state} ${message.delivery}`;
    if (hasSameValue && stage === sentStage && message.progress) {
      return { messages: [], progress: message.progress };
    }
    sentStage = stage;
    waiter.sentNumber = number;
    const value = hasSameValue ? NO_BYTES : message.value;
    return { messages: [{ ...message, value }], hasSameValue };
  }

  // The end is sent even if the shard has split since then, or the node was cut off.
  while (!isOver) {
    const hasNews = await changes.next().catch((error) => {
      if (messageWaiters.endFor(waiter) === undefined) throw error;
      return true;
    });
    if (!hasNews) return;
    const { messages, progress, hasSameValue = false, isEarly } = await changes
      .read(readNews);
    if (isEarly) {
      // A transaction has paused between its changes of queues. `admit` waits until it has ended.
      await service.admit(readQueue(queue), call);
      changes.wake();
      continue;
    }
    yield { message: messages[0] ?? null, hasSameValue, progress };
  }
}

function hasEnded({ state }: api.QueueMessage): boolean {
  return state === "completed" || state === "dead";
}

/** What a stream has read from a queue for its client. */
interface News {
  readonly messages: readonly api.QueueMessage[];
  readonly progress?: Uint8Array | undefined;
}

/** Lets a stream wait until there may be something new for it in a queue, or until it must end. */
class QueueChanges implements Disposable {
  readonly #target: QueueCall;
  readonly #subscriptions = new DisposableStack();
  /** True if something has happened since the stream last read the queue. */
  #isStale = true;
  /** Undefined while the stream goes on. Then the error that ends it, or null for a normal end. */
  #end: DkvError | null | undefined;
  #resolve = () => {};

  constructor(target: QueueCall) {
    this.#target = target;
    const { signal } = target.call;
    if (signal.aborted) this.end(null);
    signal.addEventListener("abort", () => this.end(null));
  }

  get hasEnded(): boolean {
    return this.#end !== undefined;
  }

  /** Wakes the stream whenever the store signals a topic (`store/queues/topics.ts`). */
  subscribe(topic: string): void {
    const { queueSignals } = this.#target.service.replica;
    this.#subscriptions.defer(queueSignals.subscribe(topic, this.wake));
  }

  /**
   * Watches one of the queue's keys, given without the prefix (the base) that all its keys share.
   * Each stream needs a watch: the watch ends the stream if the user loses the permission, if the
   * replica stops or is cut off, or if the shard splits.
   */
  watch(key: Key, onChange: () => void): void {
    const { service, queue, call } = this.#target;
    const watch = service.watch({
      caller: call.caller,
      range: rangeOf(baseOf(queue) + key),
      fromRevision: 0,
      deliver: () => {
        try {
          onChange();
        } catch (error) {
          // After a split, the watch still gets the changes before it, but the views refuse reads.
          if (!hasCode(error, "WRONG_SHARD")) throw error;
          this.end(error);
        }
        return true;
      },
      cancel: (error) =>
        this.end(
          error.code === "REVISION_COMPACTED"
            ? new DkvError("UNREACHABLE", "The node was behind. Call again")
            : error,
        ),
    });
    this.#subscriptions.defer(watch.stop);
  }

  readonly wake = (): void => {
    this.#isStale = true;
    this.#resolve();
  };

  /** Ends the stream with an error, or normally with null. Only the first call counts. */
  end(error: DkvError | null): void {
    if (this.#end === undefined) this.#end = error;
    this.#resolve();
  }

  /**
   * Resolves with true when the stream should read the queue, which it does at first without
   * waiting. Resolves with false if the stream has ended normally, and rejects if it has failed.
   */
  async next(): Promise<boolean> {
    if (!this.#isStale && !this.hasEnded) {
      await new Promise<void>((resolve) => this.#resolve = resolve);
    }
    if (this.#end) throw this.#end;
    this.#isStale = false;
    return !this.hasEnded;
  }

  /** Reads messages as soon as the client has taken enough of its earlier responses. */
  read<Result extends News>(
    read: (views: Views) => Result,
  ): Promise<Result> {
    const { service, queue, call } = this.#target;
    const access = readQueue(queue);
    return service.readQueue.run(() => {
      this.#isStale = false;
      using views = this.openViews();
      views.check(access);
      const news = read(views);
      const bytes = messagesBytes(news.messages) + (news.progress?.length ?? 0);
      service.reads.countSent(bytes, access, call);
      return news;
    }, {
      kind: "push",
      reader: call.reader,
      timeoutMs: Infinity,
      bytesOf: ({ messages }) => messagesBytes(messages),
    });
  }

  /**
   * Opens views of the store without checking permissions: they were checked at the beginning. The
   * views throw WRONG_SHARD after a split, so a stream never sends a message of another shard.
   */
  openViews(): Views {
    const { service, queue, call } = this.#target;
    return service.gate.openForAdmitted(call.caller, readQueue(queue));
  }

  [Symbol.dispose](): void {
    this.#subscriptions.dispose();
  }
}
