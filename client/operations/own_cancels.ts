/**
 * Counts the cancels that this process has committed. The news of a cancel reaches a listener on
 * its stream, often after the caller has got the response. A handler that cancels the next job, and
 * returns, would then see that job start. So if the count has changed since a job arrived, the
 * listener asks the store before it starts the job (`queues/listener_session.ts`).
 *
 * @module
 */

import type * as api from "../../proto/generated/kvstore_client.ts";

export const ownCancels = { count: 0 };

/** Call with the operations of a committed request, before its caller gets the result. */
export function countCancels(operations: readonly api.Operation[]): void {
  for (const operation of operations) {
    if (operation.type === "changeMessages" && operation.action === "cancel") {
      ownCancels.count++;
    }
  }
}
