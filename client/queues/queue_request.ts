/**
 * Makes the request for the method `GetQueue` of `proto/kvstore.proto`. The response can have long
 * lists of listeners, schedules and tenants' backlogs, so the request skips each list that the
 * caller doesn't need.
 *
 * @module
 */

import type { GetQueueRequest } from "../../proto/generated/kvstore_client.ts";
import type { Key } from "../calls/keys.ts";

/** A list in the response to `GetQueue`. @internal */
export type QueueDetail = "listeners" | "schedules" | "backlogs";

/** The request for the status and the settings of a queue, and for at most one list. @internal */
export function queueRequest(
  queue: Key,
  detail?: QueueDetail,
): GetQueueRequest {
  return {
    queue,
    skipListeners: detail !== "listeners",
    skipSchedules: detail !== "schedules",
    skipBacklogs: detail !== "backlogs",
  };
}
