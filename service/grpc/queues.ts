/**
 * The handlers of the gRPC service `Queues`, which lists and reads queues and their messages.
 * `proto/kvstore.proto` describes each method. The streams of the service are in
 * `queue_streams.ts`.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { CronSchedule, type CronTiming } from "../../base/time/cron.ts";
import type { TimeZones } from "../../base/time/time_zone.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import type { Views } from "../../cluster/group/views.ts";
import { queuePartsOf } from "../../proto/formats/queue_path.ts";
import { EVERY_TENANT, isDeclaration } from "../../proto/formats/tenant.ts";
import type * as api from "../../proto/generated/kvstore.ts";
import {
  checkMessageId,
  checkQueue,
  readQueue,
} from "../../store/operations/queue.ts";
import { isSteps, type MaybeSteps } from "../../store/budgets/maybe_steps.ts";
import { checkCount } from "../../store/validate.ts";
import { headAtCursor } from "../../store/queues/head.ts";
import { ITEMS_MAX, type Viewer } from "../../store/queues/reader.ts";
import type { Key } from "../../store/range.ts";
import type { CallOptions } from "../admission.ts";
import type { KeyValueService } from "../key_value_service.ts";
import type { HandlersOf } from "../server/handler.ts";
import type { Context } from "../server/contexts.ts";
import { listen, messagesBytes, watchMessage } from "./queue_streams.ts";

const QUEUES_PER_PAGE_MAX = 1000;
/** The most that the numbers of a QueueStatus take in a response. */
const STATUS_BYTES = 128;

export const QUEUES: HandlersOf<typeof api.QUEUES_METHODS, Context> = {
  async *Listen(request, { service, header }, call) {
    const { queue } = request;
    checkQueue(queue);
    for await (const response of listen({ service, queue, call }, request)) {
      yield { header: header(), ...response };
    }
  },

  ListQueues: (request, { service }, options) =>
    service.reads.readQueues(
      { type: "inspectData" },
      options,
      function* (views) {
        const { prefix } = request;
        const queues: api.QueueStatus[] = [];
        let bytes = 0;
        for (let { start } = request;;) {
          // The status of a declaration adds up the queues of its tenants, here called its "group".
          // `advanceGroups` makes one step of that sum, and returns true after the last step.
          while (!views.queues.advanceGroups()) yield;
          // Each step searches anew, because a snapshot may have replaced the store meanwhile.
          const [queue] = namesFor({ ...request, start }, views);
          if (queue === undefined) break;
          if (views.ownsQueue(queue) && views.isAllowed(readQueue(queue))) {
            bytes += queue.length + STATUS_BYTES;
            const isFull = queues.length === QUEUES_PER_PAGE_MAX ||
              bytes > LIMITS.queuePageBytesMax;
            if (isFull) return { queues, next: queue };
            queues.push(
              views.queues.listedStatus(queue, views.timeline.wallMs),
            );
          }
          // The next possible name: no name has a zero byte after a slash.
          start = `${queue}\x01`;
          yield;
        }
        // The list leaves out the queues that the caller may not read. If none is left, an empty
        // list would claim that there are no queues, so report a missing permission instead.
        if (queues.length === 0 && request.start === "") {
          // The path of a queue is `PREFIXqueue:NAME/`, and the request may name a whole path.
          const all = queuePartsOf(prefix) ? prefix : `${prefix}queue:`;
          views.check(readQueue(all));
        }
        return { queues, next: "" };
      },
    ),

  GetQueue: ({ queue, ...request }, { service }, options) =>
    inspect({ service, queue, ...options }, function* (views) {
      const schedules = request.skipSchedules
        ? []
        : yield* schedulesOf(queue, { views, zones: service.timeZones() });
      const { queues, timeline } = views;
      const ownSettings = queues.ownSettings(queue);
      return {
        status: queues.status(queue, timeline.wallMs),
        listeners: request.skipListeners ? [] : queues.listeners(queue),
        schedules,
        settings: queues.settings(queue),
        ownDefaults: ownSettings.defaults ?? undefined,
        ownSettings,
        sequence: queues.sequence,
        backlogs: request.skipBacklogs
          ? []
          : queues.backlogs(queue, timeline.wallMs),
      };
    }),

  ListMessages(request, { service }, options) {
    checkCount("limit", request.limit);
    if (request.start !== "" && headAtCursor(request.start) === null) {
      const text = "start must be the `next` of the previous page";
      throw new DkvError("MALFORMED", text);
    }
    checkCount("value_bytes_max", request.valueBytesMax ?? 0);
    const { state, newestFirst } = request;
    if (newestFirst && state !== "dead" && state !== "completed") {
      throw new DkvError(
        "MALFORMED",
        `Only dead and completed messages can be listed newest first, not ${state} messages`,
      );
    }
    return inspect(
      { service, queue: request.queue, ...options },
      (views) => views.queues.messages({ ...request, ...viewerOf(views) }),
      ({ messages }) => messages,
    );
  },

  GetMessage: ({ queue, id }, { service }, options) =>
    inspect(
      { service, queue, ...options },
      (views) => ({
        message: views.queues.message(queue, id, viewerOf(views)),
        successor: views.queues.successor(queue, id),
      }),
      ({ message, successor }) =>
        [message, successor].filter((found) => !!found),
    ),

  async *WatchMessage({ queue, id }, { service, header }, call) {
    checkQueue(queue);
    checkMessageId(id);
    for await (const news of watchMessage({ service, queue, call }, id)) {
      yield { header: header(), ...news };
    }
  },
};

/**
 * The queues that a list selects, whether or not the caller may read them. `ungroupedNames` leaves
 * out the queues of tenants that a declaration covers.
 */
function namesFor(request: api.ListQueuesRequest, views: Views): Iterable<Key> {
  const { deadLettersOf, skipDeclared } = request;
  if (deadLettersOf !== undefined) {
    return views.queues.namesWithDead(deadLettersOf, request);
  }
  return skipDeclared && viewerOf(views).seesDeclaration
    ? views.queues.ungroupedNames(request)
    : views.queues.names(request);
}

/** Tells whether the caller may read declarations, and so may know who listens to them. */
function viewerOf(views: Views): Viewer {
  return { seesDeclaration: views.isAllowed(readQueue(EVERY_TENANT)) };
}

/** The first schedules of a queue. It pauses only for large messages, and to compute times. */
function* schedulesOf(
  queue: Key,
  { views, zones }: { views: Views; zones: TimeZones },
): Steps<api.QueueSchedule[]> {
  const all = views.queues.schedules(queue);
  while (all.length < ITEMS_MAX) {
    const next = views.queues.schedules(queue, all.at(-1)?.name);
    if (next.length === 0) break;
    all.push(...next);
    yield;
  }
  const schedules: api.QueueSchedule[] = [];
  for (const { unplanned, ...schedule } of all.slice(0, ITEMS_MAX)) {
    if (unplanned !== null) {
      schedule.nextAtMs = plannedTimeOf({ ...schedule, ...unplanned }, zones);
      yield;
    }
    schedules.push(schedule);
  }
  return schedules;
}

/**
 * The time that the leader is about to give a cron schedule that is new, or has just occurred. It
 * is 0 if the schedule never occurs again, or if this node lacks its zone.
 */
function plannedTimeOf(
  timer: CronTiming & { afterMs: number; localMs: number },
  zones: TimeZones,
): number {
  try {
    return new CronSchedule(timer, zones).next(timer.afterMs, timer.localMs)
      ?.atMs ?? 0;
  } catch (error) {
    if (!(error instanceof DkvError)) throw error;
    return 0;
  }
}

/** Reads one queue. */
function inspect<Result extends object>(
  options: CallOptions & { service: KeyValueService; queue: Key },
  read: (views: Views) => MaybeSteps<Result>,
  messagesOf: (result: Result) => readonly api.QueueMessage[] = () => [],
): Promise<Result> {
  const { service, queue } = options;
  checkQueue(queue);
  return service.reads.readQueues<Result>(
    readQueue(queue),
    { ...options, bytesOf: (result) => messagesBytes(messagesOf(result)) },
    function* (views) {
      // The step may be long. After a yield, the read queue runs it in turn with other large reads.
      yield;
      while (isDeclaration(queue) && !views.queues.advanceGroups()) yield;
      const work = read(views);
      return isSteps(work) ? yield* work : work;
    },
  );
}
