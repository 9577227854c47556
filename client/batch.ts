/**
 * Several independent operations in one call.
 *
 * @module
 */

import { DkvError, unreachable } from "../base/errors.ts";
import { afterChange, allWrites } from "../base/outcome.ts";
import type {
  CallOptions,
  DeleteOptions,
  GetOptions,
  Key,
  Keys,
  Operation,
  Transaction,
  Value,
} from "./operation.ts";
import type {
  DeleteResult,
  Entry,
  OperationResult,
  PutResult,
  TransactResult,
} from "./result.ts";

/** The default of the setting `transactionOperationsMax`. */
const TRANSACTION_KEYS_MAX = 128;

/** One operation of {@linkcode Client.batch}. */
export type BatchOperation = Extract<
  Operation,
  { readonly type: "put" | "get" | "delete" }
>;

/**
 * Thrown by `Client.batch` if some of its operations failed. The others were applied. `errors`
 * contains only the errors, `results` the outcome of every operation.
 *
 * ```ts
 * import { BatchError, connect } from "@dkv/dkv";
 *
 * await using kv = await connect("127.0.0.1:50051");
 * try {
 *   await kv.batch([
 *     { type: "put", key: "user/ann", value: "Ann" },
 *     { type: "put", key: "", value: "nobody" },
 *   ]);
 * } catch (error) {
 *   if (!(error instanceof BatchError)) throw error;
 *   for (const result of error.results) {
 *     console.log(result instanceof Error ? result.message : "done");
 *   }
 * }
 * ```
 */
export class BatchError extends AggregateError {
  /** The name of the class, as in stack traces. */
  override name = "BatchError";
  /** The result or the error of each operation, in order. */
  readonly results: readonly unknown[];

  /** Creates the error from the outcomes of all operations and the number of failures. */
  constructor(results: readonly unknown[], failed: number) {
    const errors = results.filter((result) => result instanceof Error);
    super(errors, `${failed} of ${results.length} operations failed`);
    this.results = results;
  }
}

/** The methods of `Client` that this module uses. */
interface Operations {
  put(key: Key, value: Value, options?: CallOptions): Promise<PutResult>;
  get(key: Key, options?: GetOptions): Promise<Entry | null>;
  delete(target: Key | Keys, options?: CallOptions): Promise<DeleteResult>;
  transact(
    transaction: Transaction,
    options?: CallOptions,
  ): Promise<TransactResult>;
}

/**
 * Runs all operations and waits until all are settled.
 *
 * @internal
 */
export async function batch(
  client: Operations,
  operations: readonly BatchOperation[],
  options: CallOptions,
): Promise<OperationResult[]> {
  const settled = await Promise.allSettled(
    operations.map((operation) => single(client, operation, options)),
  );
  const results = settled.map((one) =>
    one.status === "fulfilled" ? one.value : one.reason as unknown
  );
  const failed = settled.filter(({ status }) => status === "rejected");
  if (failed.length > 0) throw new BatchError(results, failed.length);
  return results as OperationResult[];
}

/**
 * Reads several keys. Those with the same shard key are read at one revision.
 *
 * @internal
 */
export async function getMany(
  client: Operations,
  keys: readonly Key[],
  { shardKeyOf, ...options }: GetOptions & Grouping,
): Promise<(Entry | null)[]> {
  const groups = groupsOf(keys, shardKeyOf);
  if (options.revision && groups.length > 1) {
    const text =
      `Each shard has its own revisions, so revision ${options.revision} needs keys with one shard key`;
    throw new DkvError("CROSS_SHARD", text);
  }
  const entries = new Map<Key, Entry | null>();
  await Promise.all(groups.map(async (group) => {
    const isFixed = options.serializable || options.revision ||
      group.length === 1;
    const read = isFixed
      ? options
      : { ...options, revision: await revisionFor(client, group, options) };
    await Promise.all(
      group.map(async (key) => entries.set(key, await client.get(key, read))),
    );
  }));
  return keys.map((key) => entries.get(key) ?? null);
}

/** The current revision. Its transactions compare all keys, so that they follow earlier writes of those. */
async function revisionFor(
  client: Operations,
  keys: readonly Key[],
  { revision: _, serializable: __, ...call }: GetOptions,
): Promise<number> {
  const results = await Promise.all(
    partsOf(keys).map((part) =>
      client.transact(
        { compares: part.map((key) => ({ key, version: 0 })) },
        call,
      )
    ),
  );
  return results.reduce((max, { revision }) => Math.max(max, revision), 0);
}

/**
 * Deletes several keys, with one transaction for each shard key and every 128 keys.
 *
 * @internal
 */
export function deleteMany(
  client: Operations,
  keys: readonly Key[],
  { shardKeyOf, returnPrevious = false, ...call }: DeleteOptions & Grouping,
): Promise<DeleteResult> {
  return allDeleted(
    groupsOf(keys, shardKeyOf).flatMap(partsOf).map(async (part) => {
      const then = part.map((
        key,
      ) => ({ type: "delete", key, returnPrevious } as const));
      const { revision, results } = await client.transact({ then }, call);
      // After a retry, the store may have dropped the results. It still has the state before the delete.
      if (results.length === 0) {
        return await deletedAt(client, {
          keys: part,
          revision,
          returnPrevious,
        });
      }
      return {
        ...sumOf(results.filter((one) => one.type === "delete")),
        revision,
      };
    }),
  );
}

/**
 * Waits for all deletes, and adds them up. The revision is 0 unless there is exactly one.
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

function sumOf(results: readonly DeleteResult[]): DeleteResult {
  return {
    revision: 0,
    deleted: results.reduce((sum, { deleted }) => sum + deleted, 0),
    previous: results.flatMap(({ previous }) => previous),
  };
}

/** What a transaction has deleted, judged by the states before and at its revision. */
async function deletedAt(
  client: Operations,
  { keys, revision, returnPrevious }: {
    keys: readonly Key[];
    revision: number;
    returnPrevious: boolean;
  },
): Promise<DeleteResult> {
  const before = await afterChange(
    Promise.all(
      keys.map((key) =>
        revision > 1 ? client.get(key, { revision: revision - 1 }) : null
      ),
    ),
    `The keys were deleted by revision ${revision}, but the result could not be read`,
  );
  const previous = before.filter((entry) => entry !== null);
  return {
    revision,
    deleted: previous.length,
    previous: returnPrevious ? previous : [],
  };
}

/** See `Requests.shardKeyOf`. */
interface Grouping {
  shardKeyOf(key: Key): string;
}

function groupsOf(
  keys: readonly Key[],
  shardKeyOf: Grouping["shardKeyOf"],
): Key[][] {
  const groups = new Map<string, Key[]>();
  for (const key of new Set(keys)) {
    const shardKey = shardKeyOf(key);
    groups.get(shardKey)?.push(key) ?? groups.set(shardKey, [key]);
  }
  return [...groups.values()];
}

function partsOf(keys: readonly Key[]): Key[][] {
  const length = Math.ceil(keys.length / TRANSACTION_KEYS_MAX);
  return Array.from(
    { length },
    (_, at) =>
      keys.slice(at * TRANSACTION_KEYS_MAX, (at + 1) * TRANSACTION_KEYS_MAX),
  );
}

async function single(
  client: Operations,
  operation: BatchOperation,
  options: CallOptions,
): Promise<OperationResult> {
  switch (operation.type) {
    case "put": {
      const { key, value, type, ...rest } = operation;
      const all = { ...rest, ...options };
      const put = client.put(key, value, all);
      return { type, ...await put };
    }
    case "get": {
      const { key, type } = operation;
      return { type, entry: await client.get(key, options) };
    }
    case "delete": {
      const { type, returnPrevious = false, ...keys } = operation;
      const target = "key" in keys ? keys.key : keys;
      const all = { returnPrevious, ...options };
      const deleted = client.delete(target, all);
      return { type, ...await deleted };
    }
    default:
      return unreachable(operation);
  }
}
