/**
 * A builder for transactions: checks and changes that are applied together or not at all.
 *
 * @module
 */

import {
  checkArgument,
  checkBytes,
  checkCompare,
  checkOperation,
  checkOptions,
  INCREMENT,
} from "./arguments.ts";
import type {
  Compare,
  Increment,
  Key,
  Operation,
  Target,
  Transaction,
  Value,
} from "./operation.ts";
import {
  checkQueueName,
  MESSAGE_OPTIONS,
  type MessageOptions,
  newMessage,
} from "./recipes/queue_message.ts";
import type { Entry, TransactResult } from "./result.ts";

/**
 * The expected state of a key in {@linkcode Atomic.check}: unchanged since this entry was read,
 * absent (`null`), or with this version, revision, value or lease.
 */
export type Expected =
  | Entry
  | null
  | { readonly version: number }
  | { readonly createRevision: number }
  | { readonly modRevision: number }
  | { readonly value: Value }
  | { readonly lease: bigint };

/** The result of {@linkcode Atomic.commit}. */
export interface AtomicResult {
  /** True if all checks held and the changes were applied; false if nothing was changed. */
  readonly ok: boolean;
  /** The revision of the changes; the current revision if nothing was changed. */
  readonly revision: number;
  /** The result of each operation, in order; empty if a check failed. */
  readonly results: TransactResult["results"];
}

/**
 * Collects checks and changes, and applies them together with {@linkcode Atomic.commit}.
 * `Client.atomic` creates one. A transaction can change each key only once.
 *
 * ```ts
 * import { connect } from "@dkv/dkv";
 *
 * await using kv = await connect("127.0.0.1:50051");
 * const account = await kv.get("account/ann");
 * const { ok } = await kv.atomic()
 *   .check("account/ann", account) // Unchanged since it was read.
 *   .put("account/ann", "closed")
 *   .append("account/log", "ann closed\n")
 *   .commit();
 * console.log(ok ? "closed" : "someone else changed it: read it again");
 * ```
 */
export class Atomic<CommitOptions> {
  readonly #transact: (
    transaction: Transaction,
    options?: CommitOptions,
  ) => Promise<TransactResult>;
  readonly #compares: Compare[] = [];
  /** A message gets a new id with each commit. */
  readonly #then: (Operation | (() => Operation))[] = [];

  /**
   * Use `Client.atomic`.
   *
   * @internal
   */
  constructor(
    transact: (
      transaction: Transaction,
      options?: CommitOptions,
    ) => Promise<TransactResult>,
  ) {
    this.#transact = transact;
  }

  /** Applies the changes only if the key is as expected. */
  check(key: Key, expected: Expected): this {
    return this.guard(compareOf(key, expected));
  }

  /** Applies the changes only if a comparison holds, for example the `guard` of a lock. */
  guard(compare: Compare): this {
    checkCompare(compare);
    this.#compares.push(compare);
    return this;
  }

  /** Stores a value. The options mean the same as in `Client.put`. */
  put(
    key: Key,
    value: Value,
    options: { readonly lease?: bigint; readonly ttlMs?: number } = {},
  ): this {
    checkOptions(options, {
      lease: "lease",
      ttlMs: "number",
      returnPrevious: "boolean",
    });
    return this.add({ type: "put", key, value, ...options });
  }

  /** Deletes a key, or all keys in a `{ prefix }` or `{ range }`. */
  delete(target: Key | Target): this {
    const keys = typeof target === "string" || target instanceof Uint8Array
      ? { key: target }
      : target;
    return this.add({ type: "delete", ...keys });
  }

  /** Adds to a decimal number. A missing key counts as 0. */
  increment(key: Key, options: Increment = {}): this {
    checkOptions(options, INCREMENT);
    const { by = 1, ttlMs } = options;
    return this.add({
      type: "modify",
      key,
      function: "add",
      operand: by,
      ...(ttlMs === undefined ? {} : { ttlMs }),
    });
  }

  /** Lowers a decimal number to `limit` if it is larger. A missing key is set to `limit`. */
  min(key: Key, limit: number | bigint): this {
    checkArgument("limit", { kind: "operand", value: limit });
    return this.add({ type: "modify", key, function: "min", operand: limit });
  }

  /** Raises a decimal number to `limit` if it is smaller. A missing key is set to `limit`. */
  max(key: Key, limit: number | bigint): this {
    checkArgument("limit", { kind: "operand", value: limit });
    return this.add({ type: "modify", key, function: "max", operand: limit });
  }

  /** Appends to the end of a value. A missing key counts as empty. */
  append(key: Key, value: Value): this {
    checkBytes("value", value);
    return this.add({
      type: "modify",
      key,
      function: "append",
      operand: value,
    });
  }

  /**
   * Adds a message to the queue with this name, like `Queue.enqueue`. In a sharded database, the queue
   * needs the shard key of the other keys: use a client for their prefix.
   */
  enqueue(queue: string, value: Value, options: MessageOptions = {}): this {
    checkQueueName(queue);
    checkBytes("value", value);
    checkOptions(options, MESSAGE_OPTIONS);
    this.#then.push(() => {
      const { id: _, ...put } = newMessage(queue, { ...options, value });
      return { type: "put", ...put };
    });
    return this;
  }

  /** Adds any other operation, for example a `get`, whose result `commit` returns. */
  add(operation: Operation): this {
    checkOperation(operation);
    this.#then.push(operation);
    return this;
  }

  /**
   * Applies all changes in one revision if all checks hold. Calling it again runs another
   * transaction with the same checks and changes.
   *
   * @throws {OutcomeUnknownError} if the changes may or may not have been applied.
   * @throws {DkvError} DUPLICATE_KEY if it changes a key twice; TOO_MANY_OPERATIONS above 128 checks or
   * changes; CROSS_SHARD if the keys have different shard keys; and the errors of each change.
   */
  async commit(options?: CommitOptions): Promise<AtomicResult> {
    const then = this.#then.map((one) =>
      typeof one === "function" ? one() : one
    );
    const transaction = { compares: this.#compares, then };
    const { succeeded, revision, results } = await this.#transact(
      transaction,
      options,
    );
    return { ok: succeeded, revision, results };
  }
}

function compareOf(key: Key, expected: Expected): Compare {
  if (expected === null) return { key, version: 0 };
  checkArgument("expected", { kind: "object", value: expected });
  if ("modRevision" in expected) {
    return { key, modRevision: expected.modRevision };
  }
  return { key, ...expected };
}
