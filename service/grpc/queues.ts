/**
 * The handlers of the service `Queues` of `proto/kvstore.proto`. The store chooses the messages of
 * a listener (`store/queues/listeners.ts`). So a stream only watches the keys of its listener, on
 * any replica, and losing the stream loses nothing.
 *
 * @module
 */

import { randomInt } from "node:crypto";
import { DkvError, hasCode } from "../../base/errors.ts";
import { queuePartsOf } from "../../proto/formats/queue_path.ts";
import type * as api from "../../proto/generated/kvstore.ts";
import type { WatchEvent } from "../../store.ts";
import { TRUSTED } from "../../store/caller.ts";
import { checkQueue, readQueue } from "../../store/operations/queue.ts";
import { checkCount } from "../../store/operations/validate.ts";
import {
  baseOf,
  basesIn,
  firstKeys,
  KIND,
  listenerOf,
  queueOf,
  rangeWith,
} from "../../store/queues/keys.ts";
import { readListener, runningRange } from "../../store/queues/listeners.ts";
import * as reads from "../../store/queues/reads.ts";
import { type Key, type KeyRange, rangeOf } from "../../store/range.ts";
import type { CallOptions } from "../admission.ts";
import type { KeyValueService } from "../key_value_service.ts";
import type { Context, HandlersOf, StreamCall } from "../server/handler.ts";

const QUEUES_PER_PAGE_MAX = 1000;
/** A response of a stream ends with the message that reaches this size. */
const RESPONSE_BYTES = 256 * 1024;

export const QUEUES: HandlersOf<typeof api.QUEUES_METHODS, Context> = {
  async *Listen(request, { service, header }, options) {
    checkQueue(request.queue);
    using stream = new ListenerStream(service, request, options);
    for await (const messages of stream.responses()) {
      yield { header: header(), messages };
    }
  },

  ListQueues: (request, { service }, options) =>
    service.inspect(
      { type: "inspectData" },
      options,
      function* (group) {
        const queues: api.QueueStatus[] = [];
        for (const base of basesIn(() => group.store.ranges, request)) {
          const queue = queueOf(base);
          if (service.admission.isAllowed(readQueue(queue), options.caller)) {
            if (queues.length === QUEUES_PER_PAGE_MAX) {
              return { queues, next: queue };
            }
            const { store, wallMs } = group;
            queues.push(reads.queueStatus(store.ranges, base, wallMs));
          }
          yield;
        }
        // An empty list would claim that there are no queues.
        if (queues.length === 0 && request.start === "") {
          const { prefix } = request;
          const all = queuePartsOf(prefix) ? prefix : `${prefix}queue:`;
          service.admission.check(readQueue(all), options.caller);
        }
        return { queues, next: "" };
      },
    ),

  GetQueue: ({ queue }, { service }, options) =>
    inspect({ service, queue, ...options }, (mvcc, base) => ({
      status: reads.queueStatus(mvcc, base, service.group.wallMs),
      listeners: reads.queueListeners(mvcc, base),
      schedules: reads.queueSchedules(mvcc, base),
    })),

  ListMessages(request, { service }, options) {
    checkCount("limit", request.limit);
    checkCount("value_bytes_max", request.valueBytesMax ?? 0);
    return inspect(
      { service, queue: request.queue, ...options },
      (mvcc, base) => reads.listMessages(mvcc, base, request),
      ({ messages }) => messages,
    );
  },

  GetMessage: ({ queue, id }, { service }, options) =>
    inspect(
      { service, queue, ...options },
      (mvcc, base) => ({ message: reads.findMessage(mvcc, base, id) }),
      ({ message }) => message ? [message] : [],
    ),
};

/** Reads one queue, in one step. */
function inspect<Result>(
  options: CallOptions & { service: KeyValueService; queue: Key },
  read: (mvcc: reads.QueueSource, base: Key) => Result,
  messagesOf: (result: Result) => readonly api.QueueMessage[] = () => [],
): Promise<Result> {
  const { service, queue } = options;
  checkQueue(queue);
  return service.inspect(
    readQueue(queue),
    { ...options, bytesOf: (result) => bytesOf(messagesOf(result)) },
    function* (group) {
      yield;
      return read(group.store.ranges, baseOf(queue));
    },
  );
}

function bytesOf(messages: readonly api.QueueMessage[]): number {
  return messages.reduce((sum, one) => sum + reads.messageBytes(one), 0);
}

/** One call of `Listen`. */
class ListenerStream implements Disposable {
  readonly #service: KeyValueService;
  readonly #request: api.ListenRequest;
  readonly #call: StreamCall;
  readonly #base: Key;
  /** Tells this stream from other streams of the same listener. */
  readonly #id = randomInt(1, 2 ** 48);
  readonly #watches = new DisposableStack();
  /** The revisions of the running keys whose messages are still to be sent, the oldest first. */
  readonly #unsent = new Map<Key, number>();
  /** The delivery of the last message that was sent. */
  #sentThrough = 0;
  /** Null once the stream should end without an error. */
  #end: DkvError | null | undefined;
  /** True if the store may have this stream's listener. */
  #mayBeListening = false;
  #wake = () => {};

  constructor(
    service: KeyValueService,
    request: api.ListenRequest,
    call: StreamCall,
  ) {
    this.#service = service;
    this.#request = request;
    this.#call = call;
    this.#base = baseOf(request.queue);
    call.signal.addEventListener("abort", () => this.#finish(null));
  }

  async *responses(): AsyncGenerator<api.QueueMessage[]> {
    await (this.#request.lease === 0n ? this.#awaitReady() : this.#listen());
    yield [];
    const { reader } = this.#call;
    while (this.#end === undefined) {
      if (this.#unsent.size === 0) {
        await new Promise<void>((resolve) => this.#wake = resolve);
        continue;
      }
      const messages = await this.#service.reads.run(
        () => this.#takeUnsent(),
        { kind: "push", reader, timeoutMs: Infinity, bytesOf },
      );
      if (messages.length === 0 || this.#end !== undefined) continue;
      this.#sentThrough = messages.at(-1)!.delivery;
      yield messages;
    }
    if (this.#end !== null) throw this.#end;
  }

  async #awaitReady(): Promise<void> {
    const access = readQueue(this.#request.queue);
    await this.#service.admission.checkNow(access, this.#call);
    const ready = rangeWith(this.#base + KIND.ready);
    this.#watch(ready, () => this.#finish(null));
    if (firstKeys(this.#mvcc, ready, 1).length > 0) this.#finish(null);
  }

  async #listen(): Promise<void> {
    const request = this.#request;
    await this.#service.write(
      { type: "listen", request, stream: this.#id },
      this.#call,
    ).catch((error) => {
      this.#mayBeListening = hasCode(error, "OUTCOME_UNKNOWN");
      throw error;
    });
    this.#mayBeListening = true;
    const name = listenerOf(request.lease);
    const running = runningRange(this.#base, name);
    this.#watch(running, ({ type, key, modRevision }) => {
      if (type === "put") this.#unsent.set(key, modRevision);
      else this.#unsent.delete(key);
    });
    const held = firstKeys(this.#mvcc, running)
      .sort((a, b) => a.modRevision - b.modRevision);
    for (const { key, modRevision } of held) this.#unsent.set(key, modRevision);
    const listener = rangeOf(this.#base + KIND.listener + name);
    this.#watch(listener, () => this.#checkListener());
    this.#checkListener();
  }

  get #mvcc(): reads.QueueSource {
    return this.#service.group.store.ranges;
  }

  #watch(range: KeyRange, onEvent: (event: WatchEvent) => void): void {
    const watch = this.#service.watch({
      caller: this.#call.caller,
      range,
      fromRevision: 0,
      deliver: (events) => {
        events.forEach(onEvent);
        this.#wake();
        return true;
      },
      cancel: (error) =>
        this.#finish(
          error.code === "REVISION_COMPACTED"
            ? new DkvError("UNREACHABLE", "The node was behind. Listen again")
            : error,
        ),
    });
    this.#watches.defer(watch.stop);
  }

  /** Ends the stream if its listener has left, was lost, or has another stream. */
  #checkListener(): void {
    const { lease } = this.#request;
    const listener = readListener(this.#mvcc, this.#base, listenerOf(lease));
    if (listener?.stream === this.#id) return;
    this.#mayBeListening = false;
    if (listener !== null) {
      const text = "Another stream has taken over the listener";
      return this.#finish(new DkvError("UNREACHABLE", text));
    }
    const hasLeft = this.#service.group.store.leaseInfo(lease) !== null;
    const text = `The lease ${lease} of the listener has ended`;
    this.#finish(hasLeft ? null : new DkvError("LEASE_NOT_FOUND", text));
  }

  #takeUnsent(): api.QueueMessage[] {
    const { queue } = this.#request;
    this.#service.admission.check(readQueue(queue), this.#call.caller);
    const messages: api.QueueMessage[] = [];
    let bytes = 0;
    for (const [key, revision] of this.#unsent) {
      if (bytes >= RESPONSE_BYTES) break;
      this.#unsent.delete(key);
      const record = this.#mvcc.find(key);
      // After a snapshot, the events are behind the state for a while.
      if (record?.modRevision !== revision) continue;
      const message = reads.messageAt(this.#mvcc, this.#base, record);
      bytes += reads.messageBytes(message);
      messages.push(message);
    }
    return messages;
  }

  #finish(error: DkvError | null): void {
    if (this.#end === undefined) this.#end = error;
    this.#wake();
  }

  /**
   * Keeps further messages from a program that may be dead. If that fails, the end of its lease
   * frees them.
   */
  [Symbol.dispose](): void {
    this.#watches.dispose();
    const { queue, lease } = this.#request;
    if (!this.#mayBeListening) return;
    const [stream, sentThrough] = [this.#id, this.#sentThrough];
    this.#service.write(
      { type: "pauseListener", queue, lease, stream, sentThrough },
      { caller: TRUSTED, timeoutMs: null },
    ).catch(() => {});
  }
}
