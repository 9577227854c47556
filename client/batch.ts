/**
 * Several independent operations in one call.
 *
 * @module
 */

import { unreachable } from "../base/errors.ts";
import type {
  CallOptions,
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
 * Reads several keys at one revision.
 *
 * @internal
 */
export async function getMany(
  client: Operations,
  keys: readonly Key[],
  options: GetOptions,
): Promise<(Entry | null)[]> {
  const [first, ...others] = keys;
  if (first === undefined) return [];
  if (options.serializable || options.revision) {
    return await Promise.all(keys.map((key) => client.get(key, options)));
  }
  // Unlike a get, a transaction returns its revision. The other keys are read at that revision.
  const { revision: _, serializable: __, ...call } = options;
  const { revision, results } = await client.transact(
    { then: [{ type: "get", key: first }] },
    call,
  );
  const [result] = results;
  const entry = result?.type === "get" ? result.entry : null;
  const rest = others.map((key) => client.get(key, { ...options, revision }));
  return [entry, ...await Promise.all(rest)];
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
