/**
 * The most expensive requests on queues.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { DkvError } from "../../base/errors.ts";
import { LIMITS, MIB } from "../../base/limits.ts";
import type * as api from "../../proto/generated/kvstore.ts";
import { enqueue } from "../store/requests.ts";
import {
  APP_RANGE,
  OPERATIONS_MAX,
  repeated,
  type Scenario,
  times,
  type WorstRequest,
} from "./scenario.ts";
import type { Held, User } from "./user.ts";

export const QUEUE_SCENARIOS: readonly Scenario[] = [
  manyQueues,
  largeSchedules,
  largeMessages,
  manyMessages,
  manyResults,
  manyTenants,
];

const queue = "app/queue:jobs/";
const LARGE = enqueue(queue, { value: new Uint8Array(MIB) });
const LARGEST = enqueue(queue, {
  value: new Uint8Array(LIMITS.messageBytesMax),
});
const errors = [{ name: "Error", message: "", stack: "" }];

function schedule(name: string, message: api.EnqueueRequest): api.Operation {
  return {
    type: "schedule",
    name,
    message,
    everyMs: LIMITS.leaseTtlMsMax,
    cron: "",
    timeZone: "",
    pileUp: true,
  };
}

function configure(
  queue: string,
  settings: Partial<api.ConfigureQueueRequest>,
): api.Operation {
  return {
    type: "configureQueue",
    queue,
    rateLimit: null,
    defaults: null,
    keep: null,
    ...settings,
  };
}

function changeAll(action: api.ChangeMessagesRequestAction): api.Operation {
  return {
    type: "changeMessages",
    queue,
    action,
    id: "",
    allThrough: Number.MAX_SAFE_INTEGER,
  };
}

/** A queue for each operation of a transaction. */
async function* manyQueues(user: User): AsyncGenerator<WorstRequest, void> {
  const names = times(user.scaled(OPERATIONS_MAX), (at) => `app/queue:${at}/`);
  const pausesMs = times(LIMITS.messageRetriesMax, () => LIMITS.leaseTtlMsMax);
  await user.transact([
    configure(queue, { defaults: { backoff: { pausesMs } } }),
  ]);
  yield {
    name: "pauses of new queues",
    covers: "configureQueue",
    send: () =>
      user.transact(names.map((name) => configure(name, { isPaused: true }))),
  };
  yield {
    name: "schedules in many queues",
    covers: "schedule",
    send: () =>
      user.transact(names.map((name) => schedule("daily", enqueue(name)))),
  };
  yield {
    name: "messages that copy the longest backoff",
    covers: "enqueue",
    send: () => user.transact(repeated(enqueue(queue))),
  };
  yield {
    name: "a list of many queues",
    covers: "Queues.ListQueues",
    send: () => user.call("Queues.ListQueues", { prefix: APP_RANGE.start }),
  };
}

/** Schedules with large messages. */
async function* largeSchedules(user: User): AsyncGenerator<WorstRequest, void> {
  const names = times(user.scaled(150), (at) => `${at}`);
  await user.fill(names.map((name) => schedule(name, LARGE)), 4);
  const run = {
    type: "changeMessages",
    queue,
    action: "runSchedule",
    id: "0",
    allThrough: 0,
  } as const;
  yield {
    name: "too many runs of a schedule",
    covers: "changeMessages",
    refusedBy: "derivedBytesMax",
    send: () => user.transact(repeated(run)),
  };
  yield {
    name: "the most runs of a schedule",
    covers: "changeMessages",
    send: () => user.transact(times(user.scaled(10), () => run)),
  };
  yield {
    name: "a list of large schedules",
    covers: "Queues.GetQueue",
    send: () => user.call("Queues.GetQueue", { queue: Buffer.from(queue) }),
  };
  yield {
    name: "small schedules that replace large schedules",
    covers: "schedule",
    send: () =>
      user.transact(names.map((name) => schedule(name, enqueue(queue)))),
  };
}

/** The largest messages. */
async function* largeMessages(user: User): AsyncGenerator<WorstRequest, void> {
  const count = user.scaled(50);
  await user.fill(times(count, () => LARGEST), 1);
  let held: Held[] = [];
  yield {
    name: "a list of large messages",
    covers: "Queues.ListMessages Queues.GetMessage Queues.WatchMessage",
    send: () =>
      user.call("Queues.ListMessages", {
        queue: Buffer.from(queue),
        state: "READY",
        valueBytesMax: 1,
      }),
  };
  yield {
    name: "a listener of large messages",
    covers: "listen Queues.Listen",
    send: () => user.listen(queue, count).then((all) => held = all),
  };
  const result = new Uint8Array(100);
  yield {
    name: "results of large messages",
    covers: "finish",
    send: () =>
      user.transact(
        held.splice(count / 2).map((message) => ({
          type: "finish",
          ...message,
          errors: [],
          result,
        })),
      ),
  };
  yield {
    name: "failures of large messages",
    covers: "finish",
    send: () =>
      user.transact(
        held.map((message) => ({ type: "finish", ...message, errors })),
      ),
  };
  yield {
    name: "a clear of large messages",
    covers: "changeMessages",
    refusedBy: "transactionWorkMax",
    send: () => user.transact(repeated(changeAll("clear"))),
  };
}

/** More messages than a listener can hold. */
async function* manyMessages(user: User): AsyncGenerator<WorstRequest, void> {
  const count = LIMITS.listenerConcurrencyMax;
  await user.fill(times(count + user.scaled(40_000), () => enqueue(queue)));
  const held = await user.listen(queue, count);
  const progress = new Uint8Array(500);
  const stop = {
    type: "stopListening",
    queue,
    lease: held[0]!.lease,
    leave: true,
    startedDeliveries: [],
  } as const;
  yield {
    name: "reports of many jobs",
    covers: "report",
    send: () =>
      user.transact(
        held.map((message) => ({ type: "report", ...message, progress })),
      ),
  };
  yield {
    name: "many stops of a listener",
    covers: "stopListening",
    refusedBy: "transactionWorkMax",
    send: () => user.transact(repeated(stop)),
  };
  yield {
    name: "the stop of a full listener",
    covers: "stopListening pauseListener",
    send: () => user.transact([stop]),
  };
  yield {
    name: "retries of all dead letters",
    covers: "changeMessages",
    refusedBy: "transactionWorkMax",
    send: () => user.transact(repeated(changeAll("retry"))),
  };
  yield {
    name: "a cancel of many messages",
    covers: "changeMessages",
    refusedBy: "transactionWorkMax",
    send: () => user.transact(repeated(changeAll("cancel"))),
  };
}

/** As many results as a queue keeps by default. */
async function* manyResults(user: User): AsyncGenerator<WorstRequest, void> {
  const count = LIMITS.keptResultsMax;
  await user.fill(times(count, () => enqueue(queue)));
  const held = await user.listen(queue, count);
  const complete = (messages: Held[], bytes: number) => {
    const result = new Uint8Array(bytes);
    return user.transact(
      messages.map((message) => ({
        type: "finish",
        ...message,
        errors: [],
        result,
      })),
    );
  };
  yield {
    name: "results of many jobs",
    covers: "finish",
    send: () => complete(held.slice(7), 600),
  };
  yield {
    name: "large results that displace many small results",
    covers: "finish",
    send: () => complete(held.slice(0, 7), LIMITS.messageResultBytesMax),
  };
}

/** Many other tenants, each with a job. Only root can make such a state. */
async function* manyTenants(user: User): AsyncGenerator<WorstRequest, void> {
  const jobs = user.root.tenants.queue("sync");
  const names = times(user.scaled(10_000), (at) => `tenant${at}`);
  await Promise.all(names.map((name) => jobs.of(name).enqueue("")));
  await user.transact([enqueue(queue)]);
  yield {
    name: "a list that skips the queues of other tenants",
    covers: "Queues.ListQueues",
    exemption: "read",
    send: () => user.call("Queues.ListQueues", {}),
  };
  yield {
    name: "a listener for all tenants",
    covers: "listen finish",
    exemption: "series",
    async send() {
      const { promise, resolve } = Promise.withResolvers<void>();
      let left = names.length;
      await using _listener = await jobs.listen(() => {
        if (--left === 0) resolve();
      }, { concurrency: 1000 });
      await promise;
    },
  };
  yield {
    name: "a listener whose jobs of many tenants are refused",
    covers: "setCapacity",
    exemption: "series",
    async send() {
      await Promise.all(
        [...names, ...names].map((name) => jobs.of(name).enqueue("")),
      );
      const { promise, resolve } = Promise.withResolvers<void>();
      const refused = new Set<string>();
      const count = Math.min(names.length, LIMITS.listenerStalledJobsMax);
      await using _listener = await jobs.listen(({ id }) => {
        if (refused.add(id).size === count) resolve();
        throw new DkvError("QUOTA_EXCEEDED", "No room");
      }, { concurrency: 50, onError() {} });
      await promise;
    },
  };
}
