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
  KIND,
  listenerOf,
  rangeWith,
} from "../../store/queues/keys.ts";
import { runningRange } from "../../store/queues/listeners.ts";
import { messageBytes } from "../../store/queues/reads.ts";
import type { QueueView } from "../../store/reads/queue_view.ts";
import type { Views } from "../../cluster/group/views.ts";
import { type Key, type KeyRange, rangeOf } from "../../store/range.ts";
import type { CallOptions } from "../admission.ts";
import type { KeyValueService } from "../key_value_service.ts";
import type { Context, HandlersOf, StreamCall } from "../server/handler.ts";

const QUEUES_PER_PAGE_MAX = 1000;
/** A response of `Listen` takes no further messages once it has this size. */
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
    service.reads.read(
      { type: "inspectData" },
      options,
      function* (views) {
        const view = views.queues;
        const queues: api.QueueStatus[] = [];
        for (const queue of view.names(request)) {
          if (views.isAllowed(readQueue(queue))) {
            if (queues.length === QUEUES_PER_PAGE_MAX) {
              return { queues, next: queue };
            }
            queues.push(view.status(queue));
          }
          yield;
        }
        // The list leaves out the queues that the caller may not read. If none is left, an empty
        // list would claim that there are no queues, so report a missing permission instead.
        if (queues.length === 0 && request.start === "") {
          const { prefix } = request;
          const all = queuePartsOf(prefix) ? prefix : `${prefix}queue:`;
          views.check(readQueue(all));
        }
        return { queues, next: "" };
      },
    ),

  GetQueue: ({ queue }, { service }, options) =>
    inspect({ service, queue, ...options }, (view) => ({
      status: view.status(queue),
      listeners: view.listeners(queue),
      schedules: view.schedules(queue),
      settings: null,
      sequence: view.sequence,
    })),

  ListMessages(request, { service }, options) {
    checkCount("limit", request.limit);
    checkCount("value_bytes_max", request.valueBytesMax ?? 0);
    return inspect(
      { service, queue: request.queue, ...options },
      (view) => view.messages(request),
      ({ messages }) => messages,
    );
  },

  GetMessage: ({ queue, id }, { service }, options) =>
    inspect(
      { service, queue, ...options },
      (view) => ({ message: view.message(queue, id) }),
      ({ message }) => message ? [message] : [],
    ),

  WatchMessage({ queue }) {
    checkQueue(queue);
    const text = "The queue keeps no completed messages";
    throw new DkvError("MESSAGE_NOT_KEPT", text);
  },
};

/** Reads one queue, in one step. */
function inspect<Result>(
  options: CallOptions & { service: KeyValueService; queue: Key },
  read: (view: QueueView) => Result,
  messagesOf: (result: Result) => readonly api.QueueMessage[] = () => [],
): Promise<Result> {
  const { service, queue } = options;
  checkQueue(queue);
  return service.reads.read(
    readQueue(queue),
    { ...options, bytesOf: (result) => bytesOf(messagesOf(result)) },
    function* ({ queues }) {
      // The step may be long. After a yield, the read queue runs it in turn with other large reads.
      yield;
      return read(queues);
    },
  );
}

function bytesOf(messages: readonly api.QueueMessage[]): number {
  return messages.reduce((sum, message) => sum + messageBytes(message), 0);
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
  /**
   * The messages that the store has given to the listener, and that this stream hasn't sent yet,
   * the oldest first. Each is the key of a running message, with the revision of its delivery.
   */
  readonly #unsent = new Map<Key, number>();
  /** The revision at which the last message that was sent had been given to the listener. */
  #sentThrough = 0;
  /** Undefined while the stream goes on. Then the error that ends it, or null for a normal end. */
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
      const messages = await this.#service.readQueue.run(
        () => this.#takeUnsent(),
        { kind: "push", reader, timeoutMs: Infinity, bytesOf },
      );
      if (messages.length === 0 || this.#end !== undefined) continue;
      this.#sentThrough = messages.at(-1)!.delivery;
      yield messages;
    }
    if (this.#end !== null) throw this.#end;
  }

  /** Serves a call without a lease: it takes no messages, and ends once a message is ready. */
  async #awaitReady(): Promise<void> {
    const access = readQueue(this.#request.queue);
    await this.#service.admit(access, this.#call);
    const ready = rangeWith(this.#base + KIND.ready);
    this.#watch(ready, () => this.#finish(null));
    using views = this.#openViews();
    if (views.queues.hasReady(this.#request.queue)) this.#finish(null);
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
    using views = this.#openViews();
    const held = views.queues.deliveries(request.queue, request.lease);
    for (const { key, modRevision } of held) this.#unsent.set(key, modRevision);
    const listener = rangeOf(this.#base + KIND.listener + name);
    this.#watch(listener, () => this.#checkListener());
    this.#checkListener();
  }

  /**
   * Opens views of the store without checking permissions again. They were checked when the call
   * began, and the store cancels the call's watches if its user loses them.
   */
  #openViews(): Views {
    return this.#service.gate.openForAdmitted(this.#call.caller);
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
    const { queue, lease } = this.#request;
    using views = this.#openViews();
    const stream = views.queues.streamOf(queue, lease);
    if (stream === this.#id) return;
    this.#mayBeListening = false;
    if (stream !== null) {
      const text = "Another stream has taken over the listener";
      return this.#finish(new DkvError("UNREACHABLE", text));
    }
    const hasLeft = views.leases.find(lease) !== null;
    const text = `The lease ${lease} of the listener has ended`;
    this.#finish(hasLeft ? null : new DkvError("LEASE_NOT_FOUND", text));
  }

  #takeUnsent(): api.QueueMessage[] {
    const { queue } = this.#request;
    using views = this.#openViews();
    views.check(readQueue(queue));
    const { queues } = views;
    const messages: api.QueueMessage[] = [];
    let bytes = 0;
    for (const [key, modRevision] of this.#unsent) {
      if (bytes >= RESPONSE_BYTES) break;
      this.#unsent.delete(key);
      const message = queues.delivered(queue, { key, modRevision });
      // Skip a delivery that is already over. After the replica has installed a snapshot, the watch
      // lags behind the state for a while, and reports such deliveries.
      if (message === null) continue;
      bytes += messageBytes(message);
      messages.push(message);
    }
    return messages;
  }

  #finish(error: DkvError | null): void {
    if (this.#end === undefined) this.#end = error;
    this.#wake();
  }

  /**
   * Pauses the listener, so that the store gives no further messages to a program that may be dead.
   * If that write fails, the messages become free when the listener's lease ends.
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
