/**
 * Collects checks and writes, and commits them as one transaction.
 *
 * @module
 */

import { isBytes, isPromise } from "../../base/realms.ts";
import {
  type CallOptions,
  checkArgument,
  checkOneArgument,
  checkOptions,
  checkValue,
} from "../calls/arguments.ts";
import {
  checkKeyToDelete,
  checkSelection,
  type Key,
  type Keys,
  nameOf,
  selectsNothing,
  type Value,
} from "../calls/keys.ts";
import { copyPlainData } from "../calls/plain_data.ts";
import {
  checkQueue,
  ENCODE,
  MESSAGE_OPTIONS,
  type MessageOptions,
  type QueueTarget,
} from "./queue_message.ts";
import type { Entry } from "../calls/result.ts";
import { checkOperation, type Operation } from "./operation.ts";
import {
  type Expiry,
  INCREMENT,
  type Increment,
  WRITE_OPTIONS,
} from "./options.ts";
import {
  checkCompare,
  type CheckedTransaction,
  type Compare,
  type KeyProperty,
  type TransactResult,
} from "./transact.ts";

/**
 * The expected state of a key in {@linkcode Atomic.check}: unchanged since this entry was read,
 * absent (`null`), or with this version, revision, value or lease.
 */
export type Expected = Entry | null | KeyProperty;

/** The result of {@linkcode Atomic.commit}. */
export interface AtomicResult {
  /** True if all checks held and the changes were applied; false if nothing was changed. */
  readonly ok: boolean;
  /** The revision of the changes; undefined if no key was put or deleted. */
  readonly revision: number | undefined;
  /**
   * The result of each operation, in order; empty if a check failed. A put or delete that a later
   * put or delete of its key has replaced has no result.
   */
  readonly results: TransactResult["results"];
}

/** @internal */
type Transact = (
  transaction: CheckedTransaction,
  options?: CallOptions,
) => Promise<TransactResult>;

/**
 * Collects checks and changes, and applies them together with {@linkcode Atomic.commit}.
 * `Client.atomic` creates the builder. A put or delete of a key replaces an earlier put or delete.
 *
 * ```ts
 * import { connect } from "@dkv/client";
 *
 * const kv = await connect("127.0.0.1:50051");
 * const account = await kv.get("account/ann");
 * const { ok } = await kv.atomic()
 *   .check("account/ann", account) // Unchanged since it was read.
 *   .put("account/ann", "closed")
 *   .append("account/log", "ann closed\n")
 *   .commit();
 * console.log(ok ? "closed" : "someone else changed it: read it again");
 * await kv.close();
 * ```
 */
export class Atomic {
  readonly #transact: Transact;
  readonly #compares: Compare[] = [];
  readonly #then: Operation[] = [];
  /** The enqueues in `#then` whose values an asynchronous schema computes. */
  #lateValues: Map<Operation, Promise<Value>> | undefined;

  /**
   * Use `Client.atomic`.
   *
   * @internal
   */
  constructor(transact: Transact) {
    this.#transact = transact;
  }

  /** Applies the changes only if the key is as expected. */
  check(key: Key, expected: Expected): this {
    return this.guard(compareOf(key, expected));
  }

  /** Applies the changes only if a comparison holds, for example the `guard` of a lock. */
  guard(compare: Compare): this {
    checkCompare(compare);
    this.#compares.push(withOwnBytes(compare));
    return this;
  }

  /** Stores a value. The options mean the same as in `Client.put`. */
  put(key: Key, value: Value, options: Expiry = {}): this {
    checkOptions(options, WRITE_OPTIONS);
    return this.#add({ type: "put", key, value, ...options });
  }

  /** Deletes one key. */
  delete(key: Key): this {
    checkKeyToDelete(key, arguments[1]);
    checkOneArgument("delete", arguments.length);
    return this.#add({ type: "delete", key });
  }

  /** Deletes all keys in a `{ prefix }` or `{ range }`. An empty range adds no change. */
  deleteRange(keys: Keys): this {
    checkSelection(keys);
    checkOneArgument("deleteRange", arguments.length);
    if (selectsNothing(keys)) return this;
    return this.#add({ type: "delete", ...keys });
  }

  /** Adds to a decimal number. A missing key counts as 0. */
  increment(key: Key, options: Increment = {}): this {
    checkOptions(options, INCREMENT);
    const { by: operand = 1, ...ttl } = options;
    return this.#add({ type: "modify", key, function: "add", operand, ...ttl });
  }

  /** Lowers a decimal number to `limit` if it is larger. A missing key is set to `limit`. */
  min(key: Key, limit: number | bigint): this {
    checkArgument("limit", { kind: "operand", value: limit });
    return this.#add({ type: "modify", key, function: "min", operand: limit });
  }

  /** Raises a decimal number to `limit` if it is smaller. A missing key is set to `limit`. */
  max(key: Key, limit: number | bigint): this {
    checkArgument("limit", { kind: "operand", value: limit });
    return this.#add({ type: "modify", key, function: "max", operand: limit });
  }

  /** Appends to the end of a value. A missing key counts as empty. */
  append(key: Key, value: Value): this {
    const operand = value;
    checkValue("value", operand);
    return this.#add({ type: "modify", key, function: "append", operand });
  }

  /**
   * Moves a value to another key, with its TTL or lease. If `from` doesn't exist, the commit fails.
   */
  rename(from: Key, to: Key): this {
    return this.#add({ type: "rename", from, to });
  }

  /**
   * Adds a message to a queue, or to the queue with this name, like `Queue.enqueue`. In a sharded
   * database, the queue needs the shard key of the other keys: use a client for their prefix.
   *
   * @throws {DkvError} VALUE_INVALID if the value doesn't match the schema; from `commit` if that
   *   is asynchronous.
   * @throws {TypeError} from `commit`, if the queue comes from another call of `connect`.
   */
  enqueue<Input = Value>(
    queue: string | QueueTarget<Input>,
    value: NoInfer<Input>,
    options: MessageOptions = {},
  ): this {
    checkQueue(queue);
    checkOptions(options, MESSAGE_OPTIONS);
    const stored = typeof queue === "object" ? queue[ENCODE](value) : value;
    options = copyPlainData({ ...options });
    if (typeof queue === "object" && isPromise(stored)) {
      stored.catch(() => {}); // `commit` throws the error.
      this.#add({ type: "enqueue", queue, value: "", ...options });
      (this.#lateValues ??= new Map()).set(this.#then.at(-1)!, stored);
      return this;
    }
    checkValue("value", stored);
    return this.#add({ type: "enqueue", queue, value: stored, ...options });
  }

  /**
   * Cancels the message with this id, like `Queue.cancel`. Enqueues and cancels take effect
   * in the order of their calls, so a later enqueue can use the id again. The queue is named as in
   * {@linkcode Atomic.enqueue}.
   */
  cancel(queue: string | QueueTarget<never>, id: string): this {
    checkQueue(queue);
    return this.#add({ type: "cancel", queue, id });
  }

  #add(operation: Operation): this {
    checkOperation(operation);
    this.#then.push(withOwnBytes(operation));
    return this;
  }

  /**
   * Applies all changes in one revision if all checks hold. Calling it again runs another
   * transaction with the same checks and changes.
   *
   * @throws {OutcomeUnknownError} if the changes may or may not have been applied.
   * @throws {DkvError} DUPLICATE_KEY for other changes of one key than puts and deletes;
   *   TOO_MANY_OPERATIONS above 10,000 checks or changes; CROSS_SHARD if the keys have different
   *   shard keys; and the errors of each change.
   */
  async commit(options?: CallOptions): Promise<AtomicResult> {
    const then = withoutReplaced(this.#then);
    const lateMessages = this.#lateValues && Promise.all(
      Array.from(this.#lateValues, async ([enqueue, value]) => ({
        position: then.indexOf(enqueue),
        value: await value,
      })),
    );
    // The commit may fail for another reason before anything awaits the schemas.
    lateMessages?.catch(() => {});
    const { succeeded, revision, results } = await this
      .#transact({ compares: this.#compares, then, lateMessages }, options);
    return { ok: succeeded, revision, results };
  }
}

/** Copies the binary keys and values of a step, which a program may reuse before `commit`. */
function withOwnBytes<Step extends object>(step: Step): Step {
  let own = step;
  for (const name in step) {
    const field = step[name];
    if (isBytes(field) || name === "range") {
      own = { ...own, [name]: copyPlainData(field) };
    }
  }
  return own;
}

/**
 * Leaves out each put or delete that the next operation on its key overwrites with another put or
 * delete. The store would refuse a transaction that changes a key twice.
 */
function withoutReplaced(
  operations: readonly Operation[],
): readonly Operation[] {
  if (operations.length < 2) return operations;
  const written = new Set<string>();
  return operations.toReversed().filter((operation) => {
    if ("queue" in operation) return true;
    if (!("key" in operation)) {
      // A rename or a range delete may use any key, so no write before it counts as replaced. In
      // `put(a)`, `rename(a, b)`, `put(a)`, leaving out the first put would move the wrong value.
      written.clear();
      return true;
    }
    const name = nameOf(operation.key);
    const isReplaced = written.delete(name);
    if (operation.type !== "put" && operation.type !== "delete") return true;
    written.add(name);
    return !isReplaced;
  }).reverse();
}

function compareOf(key: Key, expected: Expected): Compare {
  if (expected === null) return { key, version: 0 };
  checkArgument("expected", { kind: "object", value: expected });
  if ("modRevision" in expected) {
    return { key, modRevision: expected.modRevision };
  }
  checkArgument("expected", { kind: "plain", value: expected });
  return { key, ...expected };
}
