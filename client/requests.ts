/**
 * The requests that all operations on keys are built on. Each request gets the prefix of its
 * client, and goes to the stores with its keys.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { NO_BYTES } from "../base/protobuf.ts";
import { allWrites } from "../base/outcome.ts";
import type * as api from "../proto/generated/kvstore_client.ts";
import { KEY_VALUE_COUNT } from "../proto/generated/kvstore_client.ts";
import type { CallOptions } from "./arguments.ts";
import { Contender } from "./contenders.ts";
import type { Connections } from "./transport/connections.ts";
import { Deadline } from "./transport/deadline.ts";
import type { FullTarget, Key } from "./keys.ts";
import { list, listedKeys, merge, type ScanOptions } from "./list.ts";
import {
  type CheckedTransaction,
  definitionOf,
  type DeleteResult,
  type GetOptions,
  type Operation,
  type ResultOf,
  transactRequest,
  type TransactResult,
  transactResult,
} from "./operation.ts";
import type { SubmitOptions } from "./transport/operation_lifecycle.ts";
import type { Request } from "./transport/pending_operation.ts";
import type { PipelineResponse } from "./transport/pipeline.ts";
import { Prefix } from "./prefix.ts";
import type { Entry } from "./result.ts";
import type { Shard, Shards } from "./shards.ts";

/** One operation of {@linkcode Client.batch}. */
export type BatchOperation = Extract<
  Operation,
  { readonly type: "put" | "get" | "delete" }
>;

/** @internal */
export class Requests {
  readonly shards: Shards;
  readonly connections: Connections;
  readonly prefix: Prefix;
  /** The store with all keys of this client; null if they can be in different shards. */
  readonly shard: Shard | null;
  /** True for the requests of a call that has its turn, and so must not wait for another turn. */
  readonly hasTurn: boolean;
  #root: Requests | undefined;

  /** By default, the requests for the whole database. */
  constructor(
    shards: Shards,
    {
      prefix = new Prefix(""),
      shard = shards.shardWith(prefix.range({ prefix: "" })),
      hasTurn = false,
    }: Partial<Pick<Requests, "prefix" | "shard" | "hasTurn">> = {},
  ) {
    this.shards = shards;
    this.connections = shards.endpoints.connections;
    this.prefix = prefix;
    this.shard = shard;
    this.hasTurn = hasTurn;
  }

  /** The requests for the keys that start with `start`. */
  within(start: Key): Requests {
    const prefix = new Prefix(this.prefix.add(start));
    return new Requests(this.shards, { prefix });
  }

  /** The requests for a prefix in the store of `key`. Neither gets the prefix of this client. */
  beside(key: Key, prefix: Prefix = new Prefix("")): Requests {
    return new Requests(this.shards, { prefix, shard: this.shardOf(key) });
  }

  /** The same requests without the prefix. */
  get root(): Requests {
    return this.#root ??= new Requests(this.shards, { hasTurn: this.hasTurn });
  }

  deadline(limits: CallOptions): Deadline {
    return new Deadline(limits, this.connections.timeoutMs);
  }

  /** For an update or a transaction, which waits for other calls after a conflict. */
  contender(deadline: Deadline): Contender {
    const { timeoutMs } = this.connections;
    return new Contender(this.shards.conflictQueues, { deadline, timeoutMs });
  }

  /**
   * Runs a call of several steps after the earlier calls on its keys. Later calls on the keys wait
   * for its end.
   */
  async inTurn<Result>(
    options: CallOptions & { targets: readonly FullTarget[] },
    call: (requests: Requests, deadline: Deadline) => Promise<Result>,
  ): Promise<Result> {
    const deadline = this.deadline(options);
    const turn = this.shards.turns.take(options.targets);
    try {
      await deadline.wait(turn.ready);
      const { shards, prefix, shard } = this;
      const withTurn = new Requests(shards, { prefix, shard, hasTurn: true });
      return await call(withTurn, deadline);
    } finally {
      turn.end();
    }
  }

  /**
   * Hands a request to the pipeline once `checked` has resolved, and after the calls that have
   * turns on its keys.
   */
  #submit<Sent extends Request, Result>(
    { pipeline }: Shard,
    request: Sent,
    options:
      & SubmitOptions<PipelineResponse<Sent["type"]>, Result>
      & Pick<CheckedTransaction, "checked">,
  ): Promise<Result> {
    const mustWait = options.checked ||
      !this.hasTurn && this.shards.turns.isTaken(options.targets);
    if (!mustWait) return pipeline.submit(request, options);
    const [copy, targets] = copyOf([request, options.targets] as const);
    return this.inTurn(options, async (_, deadline) => {
      if (options.checked) await deadline.wait(options.checked);
      // In an array, so that the turn ends now: from here on, the pipeline keeps the order.
      return [
        pipeline.submit(copy, { ...options, targets, ...deadline.left() }),
      ];
    }).then(([result]) => result!);
  }

  async get(key: Key, options?: GetOptions): Promise<Entry | null> {
    return (await this.run({ type: "get", key, ...options })).entry;
  }

  /** Runs an operation that needs no transaction. */
  run<Single extends BatchOperation & GetOptions>(
    operation: Single,
  ): Promise<ResultOf<Single["type"]>>;
  run(operation: BatchOperation & GetOptions): Promise<unknown> {
    const definition = definitionOf(operation);
    const request = definition.request(operation, this.prefix);
    const targets = definition.targets(request);
    const options = {
      write: definition.writes,
      // No other call can change what an earlier revision has, and a serializable read may be stale
      // anyway.
      targets: operation.revision || operation.serializable ? [] : targets,
      convert: this.#convert,
      timeoutMs: operation.timeoutMs,
      signal: operation.signal,
    };
    const shard = this.shard ?? this.shards.shardWith(targets[0]);
    if (shard !== null) return this.#submit(shard, request, options);
    // Only a delete can have a range.
    const deletes = this.shardsWith(targets[0]).map(({ pipeline }) =>
      pipeline.submit(request, options)
    );
    return allDeleted(deletes as Promise<DeleteResult>[]);
  }

  /** One function for all single operations, so that a call doesn't need a closure. */
  readonly #convert = (response: PipelineResponse<BatchOperation["type"]>) =>
    definitionOf(response).result(response, this.prefix);

  /** @throws {DkvError} CROSS_SHARD, also for the guard of a lock in another shard. */
  transact(
    transaction: CheckedTransaction,
    { timeoutMs, signal }: CallOptions,
  ): Promise<TransactResult> {
    const request = transactRequest(transaction, this.prefix);
    const { targets, write } = footprintOf(request);
    this.shards.checkShardKeys(targets);
    return this.#submit(this.shardOf(targets[0] ?? NO_BYTES), request, {
      write,
      targets,
      checked: transaction.checked,
      convert: (response) => transactResult(response, this.prefix),
      timeoutMs,
      signal,
    });
  }

  /**
   * The option with which several reads see one state of a range, unless the options fix it or may
   * be stale.
   */
  async pin(options: ScanOptions): Promise<GetOptions> {
    if (options.revision || options.serializable) return {};
    const keys = listedKeys(options);
    const then = [{ type: "list", ...keys, limit: 1, keysOnly: true }] as const;
    const request = { then, isSnapshot: true };
    return { revision: (await this.transact(request, options)).revision };
  }

  /**
   * Changes a queue, together with a transaction of the program if there is one. Unlike an enqueue,
   * the completion of a message keeps no order with the other calls on its queue.
   */
  changeQueue(
    queue: Key,
    { change, transaction = {}, timeoutMs, signal }: CallOptions & {
      change: api.Operation;
      transaction?: CheckedTransaction;
    },
  ): Promise<TransactResult & api.QueueChangeResponse> {
    const request = transactRequest(transaction, this.prefix);
    const { targets } = footprintOf(request);
    this.shards.checkShardKeys([queue, ...targets]);
    if (change.type !== "finish") targets.push(queue);
    const then = [change, ...request.then];
    return this.#submit(this.shardOf(queue), { ...request, then }, {
      write: true,
      targets,
      checked: transaction.checked,
      convert: ({ results: [first, ...results], ...response }) => ({
        ...first && "count" in first ? first : { count: 0 },
        ...transactResult({ ...response, results }, this.prefix),
      }),
      timeoutMs,
      signal,
    });
  }

  /** The store of a key that has the prefix of this client already. */
  shardOf(key: FullTarget): Shard {
    return this.shard ?? this.shards.shardWith(key)!;
  }

  list(options: ScanOptions): AsyncGenerator<Entry, void, undefined> {
    const { prefix } = this;
    const range = prefix.range(listedKeys(options));
    const lists = this.shardsWith(range, options.revision).map((
      { endpoints },
    ) => list(endpoints, { ...options, prefix, range }));
    return lists.length === 1 ? lists[0]! : merge(lists, options);
  }

  async count(options: ScanOptions): Promise<number> {
    const { revision = 0, serializable = false, isTextOnly } = options;
    const range = this.prefix.range(listedKeys(options));
    const request = { range, revision, serializable, isTextOnly };
    const call = { ...options, read: { serializable } };
    const responses = await Promise.all(
      this.shardsWith(range, revision).map(({ endpoints }) =>
        endpoints.call(KEY_VALUE_COUNT, request, call)
      ),
    );
    return responses.reduce((sum, { count }) => sum + count, 0);
  }

  /**
   * The stores that can have some of these keys: one or all.
   *
   * @throws {DkvError} CROSS_SHARD for a revision of several shards.
   */
  shardsWith(target: FullTarget, revision = 0): Shard[] {
    const shard = this.shard ?? this.shards.shardWith(target);
    if (shard !== null) return [shard];
    if (revision === 0) return this.shards.all;
    throw new DkvError(
      "CROSS_SHARD",
      `Each shard has its own revisions, so revision ${revision} needs a key, or a prefix such as ann/`,
    );
  }
}

/**
 * For a request that waits: the program may reuse its buffers. `structuredClone` would copy whole
 * buffers.
 */
function copyOf<Data>(data: Data): Data;
function copyOf(data: unknown): unknown {
  if (data instanceof Uint8Array) return new Uint8Array(data);
  if (Array.isArray(data)) return data.map(copyOf);
  if (typeof data !== "object" || data === null) return data;
  return Object.fromEntries(copyOf(Object.entries(data)));
}

/** The keys and ranges of a transaction, and whether it may change any. */
function footprintOf(
  request: api.TransactRequest,
): { targets: FullTarget[]; write: boolean } {
  const targets: FullTarget[] = request.compares.map(({ key }) => key);
  let write = false;
  for (const one of [...request.then, ...request.else]) {
    targets.push(...definitionOf(one).targets(one));
    write ||= definitionOf(one).writes;
  }
  return { targets, write };
}

/**
 * Waits for all deletes, and adds them up. The revision is 0 unless there is exactly one delete.
 *
 * @throws {OutcomeUnknownError} if some have failed and others haven't.
 * @internal
 */
export async function allDeleted(
  deletes: readonly Promise<DeleteResult>[],
): Promise<DeleteResult> {
  if (deletes.length === 1) return await deletes[0]!;
  return sumOf(await allWrites(deletes));
}

/** @internal */
export function sumOf(results: readonly DeleteResult[]): DeleteResult {
  return {
    revision: 0,
    deleted: results.reduce((sum, { deleted }) => sum + deleted, 0),
    previous: results.flatMap(({ previous }) => previous),
  };
}
