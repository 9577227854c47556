/**
 * Holds back the messages of watches, so that they are behind the revision that a view reads.
 *
 * @module
 */

import { Endpoint } from "../../../client/transport/endpoint.ts";
import { KEY_VALUE_WATCH } from "../../../proto/generated/kvstore_client.ts";
import { wrap } from "../../costs/counters.ts";

/**
 * Calls `gateOf` for each watch that opens. Each message of that watch then waits for the promise
 * that the gate returns when the message arrives. The messages keep their order.
 */
export function lagWatches(gateOf: () => () => unknown): Disposable {
  return wrap(
    Endpoint.prototype,
    "open",
    (open, [method, handlers, limits]) => {
      if (method !== KEY_VALUE_WATCH) return open(method, handlers, limits);
      const gate = gateOf();
      let delivered: Promise<unknown> = Promise.resolve(), isCancelled = false;
      const inOrder = (deliver: () => void) => {
        delivered = Promise.all([delivered, gate()])
          .then(() => isCancelled || deliver());
      };
      const call = open(method, {
        onMessage(bytes) {
          const copy = bytes.slice();
          inOrder(() => handlers.onMessage(copy));
        },
        onEnd: (error) => inOrder(() => handlers.onEnd(error)),
      }, limits);
      const cancel = call.cancel.bind(call);
      call.cancel = () => {
        isCancelled = true;
        cancel();
      };
      return call;
    },
  );
}
