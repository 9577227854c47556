/**
 * A call with a stream of responses, as an async iterable. The node sends only as fast as the
 * program reads.
 *
 * @module
 */

import type { DkvError } from "../../base/errors.ts";
import { after, clearTimeout } from "../../base/time/timer.ts";
import { type CallLimits, noResponse } from "../transport/channel.ts";
import type { Call, Endpoint } from "../transport/endpoint.ts";
import { responseReader } from "../transport/messages.ts";

/** The call pauses when this many responses wait for the program. */
const QUEUED_RESPONSES = 8;

/**
 * Starts a call, and resolves once its first response has arrived. The timeout applies only to this
 * wait. The caller must iterate over the result, because the end of that loop ends the call.
 *
 * @internal
 */
export async function openStream<Response>(
  endpoint: Endpoint,
  { method, request, signal, timeoutMs = Infinity }:
    & Call<Response>
    & CallLimits,
): Promise<AsyncIterable<Response>> {
  const queued: Uint8Array[] = [];
  /** Undefined while the call runs, and null after its regular end. */
  let failure: DkvError | null | undefined;
  let wake = () => {};
  const news = () => new Promise<void>((resolve) => wake = resolve);
  const started = news();
  const call = endpoint.open(
    method,
    {
      onMessage(message) {
        if (queued.push(message) >= QUEUED_RESPONSES) call.pause();
        wake();
      },
      onEnd(error) {
        failure = error;
        wake();
      },
    },
    { signal },
  );
  call.send(request);
  call.end();
  const timer = after(timeoutMs, () => call.fail(noResponse(endpoint.address)));
  await started;
  clearTimeout(timer);
  if (failure && queued.length === 0) throw failure;

  async function* responses() {
    try {
      while (true) {
        signal?.throwIfAborted();
        const message = queued.shift();
        if (message !== undefined) {
          if (queued.length < QUEUED_RESPONSES) call.resume();
          yield method.readResponse(responseReader(message));
        } else if (failure === undefined) await news();
        else if (failure === null) return;
        else throw failure;
      }
    } finally {
      call.cancel();
    }
  }
  return responses();
}
