/**
 * Waits for the end of a queue's message, with the method `WatchMessage` of `proto/kvstore.proto`.
 *
 * @module
 */

import { compareBytes } from "../../base/encoding/byte_order.ts";
import { DkvError } from "../../base/errors.ts";
import { encode } from "../../base/encoding/protobuf.ts";
import { after, clearTimeout } from "../../base/time/timer.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import { QUEUES_WATCH_MESSAGE } from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../calls/arguments.ts";
import type { Owner } from "../databases/shard_owner.ts";
import { forwardAbort } from "../calls/signals.ts";
import { cannotReach } from "../transport/channel.ts";
import type { Endpoint } from "../transport/endpoint.ts";
import { responseReader } from "../transport/messages.ts";
import { QueueMessage } from "../operations/queue_message.ts";
import { inPresentContext } from "../transport/runtime.ts";

/** Options of {@linkcode Queue.result}. */
export interface ResultOptions extends CallOptions {
  /** Milliseconds after which the wait fails; the job goes on. Default: no limit. */
  readonly timeoutMs?: number | undefined;
  /**
   * Called with the message when it has a new `progress`. Quick changes may become one call. If the
   * function throws, the wait ends with that error.
   */
  readonly onProgress?: (message: QueueMessage) => void;
}

/** See `Queue.result`. @internal */
export async function awaitResult(
  owner: Owner,
  options: ResultOptions & { readonly request: api.GetMessageRequest },
): Promise<QueueMessage> {
  const { request, timeoutMs = Infinity } = options;
  const onProgress = options.onProgress && inPresentContext(options.onProgress);
  const name = `The message ${JSON.stringify(request.id)}`;
  const ended = new AbortController();
  const { signal } = ended;
  const stopForwarding = forwardAbort(options.signal, ended);
  const timer = after(timeoutMs, () => {
    const text = `${name} was not completed within ${timeoutMs} ms`;
    ended.abort(
      new DkvError("DEADLINE_EXCEEDED", text, {
        advice:
          "the job goes on: check that a listener runs and that the queue isn't paused, then wait again",
      }),
    );
  });
  let reported: Uint8Array | undefined;
  const onChange = (message: api.QueueMessage) => {
    const { progress } = message;
    if (!progress || (reported && compareBytes(progress, reported) === 0)) {
      return;
    }
    reported = progress;
    try {
      onProgress?.(new QueueMessage(message));
    } catch (error) {
      ended.abort(error);
    }
  };
  const last = await owner.retry(
    (endpoint) => watchUntilEnd(endpoint, { request, signal, onChange }),
    { timeoutMs: Infinity, signal },
  ).finally(() => {
    clearTimeout(timer);
    stopForwarding();
  });
  if (last === null) {
    const text =
      `${name} doesn't exist, was cancelled, or has ended before this wait and isn't kept`;
    throw new DkvError("MESSAGE_NOT_KEPT", text);
  }
  const message = new QueueMessage(last);
  if (message.state === "completed") return message;
  const text = `${name} has failed for good: ${message.lastError}`;
  throw new DkvError("MESSAGE_FAILED", text, { cause: message.error });
}

/**
 * Applies a response to the `known` message. A response leaves out what the stream has sent before.
 */
function updated(
  known: api.QueueMessage | null,
  { message, hasSameValue, progress }: api.WatchMessageResponse,
): api.QueueMessage | null {
  if (known === null) return message;
  if (progress !== undefined) return { ...known, progress };
  return message && hasSameValue ? { ...message, value: known.value } : message;
}

/** One call of `WatchMessage`. Returns the message once it is completed or dead; null if absent. */
function watchUntilEnd(
  endpoint: Endpoint,
  { request, signal, onChange }: {
    request: api.GetMessageRequest;
    signal: AbortSignal;
    onChange: (message: api.QueueMessage) => void;
  },
): Promise<api.QueueMessage | null> {
  const { writeRequest, readResponse } = QUEUES_WATCH_MESSAGE;
  let message: api.QueueMessage | null = null;
  return new Promise((resolve, reject) => {
    const call = endpoint.open(
      QUEUES_WATCH_MESSAGE,
      {
        onMessage(bytes) {
          try {
            message = updated(message, readResponse(responseReader(bytes)));
            if (message !== null) onChange(message);
            const state = message?.state;
            if (state && state !== "completed" && state !== "dead") return;
            resolve(message);
          } catch (error) {
            reject(error);
          }
          call.cancel();
        },
        onEnd: (error) =>
          reject(error ?? cannotReach(endpoint.address, "the stream ended")),
      },
      { signal },
    );
    call.send(encode(writeRequest, request));
    call.end();
  });
}
