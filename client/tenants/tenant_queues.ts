/**
 * A program's handle for a queue that is declared once for every tenant
 * (`store/queues/declarations.ts`). Each tenant's queue stays an ordinary queue. The declaration
 * has no messages itself: its settings are the defaults of the tenants' queues, and its listeners
 * get the messages that no tenant's own listener takes. Any shard may have tenants, so each shard
 * gets the declaration.
 *
 * @module
 */

import { textOfKey, toLatin1 } from "../../base/encoding/latin1.ts";
import { queuePath } from "../../proto/formats/queue_path.ts";
import { byUrgency, sumOfStatuses } from "../queues/queue_totals.ts";
import { tenantPrefixOf } from "../../proto/formats/tenant.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import {
  KEY_VALUE_TRANSACT,
  QUEUES_GET_QUEUE,
} from "../../proto/generated/kvstore_client.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkArgument,
  checkOptions,
} from "../calls/arguments.ts";
import { ALL_KEYS, writeInEveryShard } from "../databases/every_shard.ts";
import type { Value } from "../calls/keys.ts";
import { GiveUpError } from "../queues/handler_errors.ts";
import type { MessageContext } from "../queues/handler_run.ts";
import {
  type ListenerStatus,
  Queue,
  type QueueStatus,
} from "../queues/queue.ts";
import {
  LISTEN_OPTIONS,
  type ListenOptions,
  QueueListener,
} from "../queues/queue_listener.ts";
import type { QueueMessage } from "../operations/queue_message.ts";
import { type QueueDetail, queueRequest } from "../queues/queue_request.ts";
import { bindHandler, type QueueSchemas } from "../queues/queue_schemas.ts";
import {
  changesOf,
  type QueueConfiguration,
  type QueueSettings,
  settingsOf,
} from "../queues/queue_settings.ts";
import type { PlainResults, ResultTypes } from "../queues/result_types.ts";
import {
  checkQueueChange,
  noteQueueRead,
} from "../transactions/running_functions.ts";
import type { Requests } from "../keys/requests.ts";
import { changeEach, queuesWithDead } from "./dead_letters.ts";
import { declaredPath, ShardRoute } from "./shard_route.ts";
import type { TenantNames } from "./tenant_names.ts";
import { type ListIterator, listIterator } from "../calls/list_iterator.ts";

/** The context of a handler for all tenants. Its transactions have the prefix of the tenant. */
export interface TenantContext<Input = Value | void>
  extends MessageContext<Input> {
  /** The tenant whose queue has the message. */
  readonly tenant: string;
}

/** The status of one tenant's queue, as {@linkcode TenantQueues.backlogs} returns it. */
export interface TenantBacklog extends QueueStatus {
  /** The name of the tenant. */
  readonly tenant: string;
}

/** Like {@linkcode MessageHandler}, for the messages of all tenants. */
export type TenantHandler<
  Data = Uint8Array,
  Results extends ResultTypes = PlainResults,
> = (
  message: QueueMessage & { readonly data: Data },
  context: TenantContext<Results["input"]>,
) => Results["returned"];

/**
 * The queues with one name in all tenants. {@linkcode Tenants.queue} returns them.
 *
 * All methods but `of` throw PERMISSION_DENIED unless the user may use all keys. They work in each
 * shard by itself: after an {@linkcode OutcomeUnknownError}, call the method again.
 *
 * An idle tenant's queue costs nothing. It takes memory on the nodes only while it has messages,
 * ids in use, schedules or settings of its own, and with a rate limit, for one period after its
 * last job.
 */
export class TenantQueues<
  Input = Value,
  Output = Uint8Array,
  Results extends ResultTypes = PlainResults,
> {
  /** The name that was passed to {@linkcode Tenants.queue}. */
  readonly name: string;
  readonly #names: TenantNames;
  /** These requests have no prefix. */
  readonly #requests: Requests;
  readonly #schemas: QueueSchemas<Input, Output>;

  /** @internal */
  constructor(names: TenantNames, schemas: QueueSchemas<Input, Output>) {
    this.name = schemas.name;
    this.#names = names;
    this.#requests = names.root;
    this.#schemas = schemas;
  }

  /**
   * Returns the queue of one tenant, which is an ordinary queue. It sends nothing.
   *
   * @throws {TypeError} if the name is empty, contains a `/`, or is reserved.
   */
  of(tenant: string): Queue<Input, Output, Results> {
    const requests = this.#names.requestsOf(tenant);
    const path = requests.prefix.add(queuePath(this.name));
    return new Queue(requests, { ...this.#schemas, path });
  }

  /**
   * Like {@linkcode Queue.listen}, for the messages of all tenants that no listener of their own
   * queue takes. A free handler goes to the tenant with the fewest running jobs, and equal tenants
   * take turns. `concurrency` limits the handlers in all shards together. With `prefetch`, the
   * listener holds up to `concurrency` plus `prefetch` messages in each shard. The start needs all
   * shards; afterwards, an unavailable shard holds up only its own tenants. A job doesn't count for
   * `concurrency` while the store refuses it, or leaves a call of its context unanswered.
   *
   * A job whose listeners were lost four times has a listener to itself. So run two listeners, and
   * declare a `timeLimitMs`, or such a job holds up the other tenants for as long as it runs.
   *
   * The listener is fair among the shards, and among the tenants of each shard, so a tenant that is
   * alone in its shard gets more jobs run. It doesn't start the prefetched jobs of a shard that
   * hasn't answered for a second.
   */
  async listen(
    handler: TenantHandler<Output, Results>,
    options: ListenOptions = {},
  ): Promise<QueueListener> {
    checkArgument("handler", { kind: "callback", value: handler });
    checkOptions(options, LISTEN_OPTIONS);
    const bound = bindHandler((message, context) => {
      const { tenant } = message;
      // The tenant's name isn't UTF-8. Any text in its place could be the name of another tenant.
      if (tenant === undefined) {
        throw new GiveUpError("The name of the message's tenant isn't UTF-8");
      }
      const reserved = this.#names.reservedPrefixOf(`${tenant}/`);
      if (reserved !== undefined) {
        throw new GiveUpError(
          `The message has no tenant, because ${
            JSON.stringify(reserved)
          } is a reserved prefix`,
        );
      }
      return handler(message, Object.assign(context, { tenant }));
    }, this.#schemas);
    const routes = this.#requests.shards.all.map((shard) =>
      new ShardRoute(this.#requests, { shard, name: this.name })
    );
    return await QueueListener.start(this.#requests, {
      ...options,
      ...bound,
      routes,
    });
  }

  /**
   * Like {@linkcode Queue.configure}. Each tenant's queue gets the settings that it doesn't have
   * itself. So each tenant has its own rate limit, and with `keep` its own room for completed
   * messages.
   */
  async configure(
    configuration: QueueConfiguration,
    options: CallOptions = {},
  ): Promise<void> {
    await this.#configure(changesOf(configuration), options);
  }

  /** Like {@linkcode Queue.pause}, for the queues of all tenants. */
  async pause(options: CallOptions = {}): Promise<void> {
    await this.#configure({ ...changesOf({}), isPaused: true }, options);
  }

  /** Ends a pause. The queues that were paused by themselves stay paused. */
  async resume(options: CallOptions = {}): Promise<void> {
    await this.#configure({ ...changesOf({}), isPaused: false }, options);
  }

  /**
   * Removes the declaration and its settings. The tenants' queues keep their messages. Stop the
   * listeners first: they go on listening, and declare the queue again when they reconnect.
   */
  async undeclare(options: CallOptions = {}): Promise<void> {
    await this.#configure({ ...changesOf({}), undeclare: true }, options);
  }

  /** Returns the settings of the first shard. `isPaused` is true only if all shards are paused. */
  async settings(options: CallOptions = {}): Promise<QueueSettings> {
    const all = (await this.#describe(options)).map(({ settings }) =>
      settingsOf(settings)
    );
    return { ...all[0]!, isPaused: all.every(({ isPaused }) => isPaused) };
  }

  /** Returns the first 1000 listeners of each shard. A listener appears once for each shard. */
  async listeners(
    options: CallOptions = {},
  ): Promise<readonly ListenerStatus[]> {
    return (await this.#describe(options, "listeners")).flatMap((
      { listeners },
    ) => listeners);
  }

  /** Counts the messages of all tenants, once `listen` or `configure` has declared the queue. */
  async status(options: CallOptions = {}): Promise<QueueStatus> {
    const statuses = (await this.#describe(options)).map(({ status }) =>
      status
    );
    const { queue: _, ...status } = statuses.reduce(sumOfStatuses);
    return status;
  }

  /**
   * Returns the tenants that need attention: of each shard, the 50 tenants with the most dead
   * letters, and the 50 whose ready messages have waited longest. Dead letters come first.
   */
  async backlogs(options: CallOptions = {}): Promise<TenantBacklog[]> {
    const shards = await this.#describe(options, "backlogs");
    const statuses = shards.flatMap(({ backlogs }) => backlogs)
      .filter(({ queue }) => this.#names.isOfTenant(queue)).sort(byUrgency);
    return statuses.map(({ queue, ...status }) => ({
      tenant: textOfKey(tenantPrefixOf(toLatin1(queue)).slice(0, -1)),
      ...status,
    }));
  }

  /**
   * Iterates over the dead letters of all tenants, one tenant after the other. Each has its
   * `tenant`, unless that name isn't UTF-8. For other states, ask `of(tenant)`.
   */
  messages(
    state: "dead",
    options: CallOptions = {},
  ): ListIterator<QueueMessage> {
    return listIterator(this.#messages(state, options));
  }

  async *#messages(
    state: "dead",
    options: CallOptions,
  ): AsyncGenerator<QueueMessage, void, undefined> {
    if (state !== "dead") throw new TypeError('state must be "dead"');
    for await (const queues of await this.#withDead(options)) {
      for (const queue of queues) {
        const { prefix } = queue;
        const origin = typeof prefix === "string" &&
          { tenant: prefix.slice(0, -1) };
        for await (const message of queue.messages(state, options)) {
          yield Object.assign(message, origin);
        }
      }
    }
  }

  /** Like {@linkcode Queue.retryAll}, for the dead letters of all tenants. */
  async retryAll(options: CallOptions = {}): Promise<number> {
    checkQueueChange(this.#requests.shards, "retryAll");
    const queues = await this.#withDead(options);
    return await changeEach(queues, (queue) => queue.retryAll(options));
  }

  /** Like {@linkcode Queue.dropAll}, for the dead letters of all tenants. */
  async dropAll(options: CallOptions = {}): Promise<number> {
    checkQueueChange(this.#requests.shards, "dropAll");
    const queues = await this.#withDead(options);
    return await changeEach(queues, (queue) => queue.dropAll(options));
  }

  async #withDead(options: CallOptions): Promise<AsyncIterable<Queue[]>> {
    // This throws unless the user may read all keys. The list of queues would silently leave out
    // the tenants that the user may not read.
    await this.#describe(options);
    return queuesWithDead(this.#names, this.name, options);
  }

  async #configure(
    changes: Omit<api.ConfigureQueueRequest, "queue">,
    options: CallOptions,
  ): Promise<void> {
    checkOptions(options, CALL_OPTIONS);
    const queue = declaredPath(this.name);
    const change = { type: "configureQueue", queue, ...changes } as const;
    const request = { compares: [], then: [change], else: [] };
    // Without a turn, a resume could overtake a pause that the program hasn't awaited.
    await this.#requests.inTurn(
      { ...options, targets: [queue] },
      ({ shards }, deadline) =>
        writeInEveryShard(
          shards,
          { ...deadline.left(), continuesCall: true },
          ({ endpoints }, left) =>
            endpoints.write(KEY_VALUE_TRANSACT, request, left),
        ),
    );
  }

  #describe(
    options: CallOptions,
    detail?: QueueDetail,
  ): Promise<api.GetQueueResponse[]> {
    checkOptions(options, CALL_OPTIONS);
    noteQueueRead(this.#requests.shards);
    const request = queueRequest(declaredPath(this.name), detail);
    return this.#requests.across(
      ALL_KEYS,
      options,
      ({ endpoints }, left) => endpoints.call(QUEUES_GET_QUEUE, request, left),
    );
  }
}
