/**
 * A transaction as one request, as in etcd: comparisons, and the operations to run if they hold or
 * don't. This module has its types, its checks, and its conversion to and from the messages of
 * `proto/kvstore.proto`. `atomic.ts` and `../transactions/` commit through such a request.
 *
 * @module
 */

import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import type { LeaseOrDeadline } from "../../proto/formats/deadline.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import {
  checkBytes,
  checkOptions,
  checkPresent,
  type OptionKinds,
} from "../calls/arguments.ts";
import { type QueriedRange, toQueriedRange } from "./index_query.ts";
import { type Key, toBytes, toKeys, type Value } from "../calls/keys.ts";
import type { Prefix } from "../calls/prefix.ts";
import {
  checkOperation,
  definitionOf,
  offeredType,
  type Operation,
  type OperationResult,
  toLease,
} from "./operation.ts";

/**
 * The result of a transaction with `isSnapshot`. Further reads at its revision pass on
 * `hiddenUntilMs`, so that they leave out the same expired keys. @internal
 */
export type SnapshotResult =
  & TransactResult
  & Pick<api.TransactResponse, "hiddenUntilMs">;

/** How the stored value relates to the given value in a {@linkcode Compare}. */
export type Relation = "equal" | "notEqual" | "less" | "greater";

/**
 * A condition on one key. `{ key: "seat/12A", version: 0 }` holds if the key doesn't exist,
 * `{ key: "seat/12A", value: "ann" }` if it has this value. `less` and `greater` compare values
 * byte by byte, not as numbers.
 *
 * A key that doesn't exist has version 0, revisions 0 and lease 0n. It has no value, so comparisons
 * with `value` never hold for it.
 */
export type Compare =
  & {
    /** The key to look at. */
    readonly key: Key;
    /**
     * Look at all keys from `key` to this exclusive end; empty for no bound. Each must meet the
     * condition.
     */
    readonly end?: Key;
    /** Default: `equal`. */
    readonly relation?: Relation;
  }
  /** `count` is the number of keys. */
  & (KeyProperty | { readonly count: number });

/** A property of a key that a condition can look at. */
export type KeyProperty =
  | { readonly version: number }
  | { readonly createRevision: number }
  | { readonly modRevision: number }
  | { readonly value: Value }
  | { readonly lease: LeaseOrDeadline };

const QUERIED = Symbol("queried");

/**
 * Creates a comparison that holds if a query of an index would still return the same records,
 * unchanged. The prefix of the index is the comparison's key.
 *
 * @internal
 */
export function isUnchanged(queried: QueriedRange): Compare {
  const { query, count } = queried;
  const compare = { key: query.index.prefix, count, [QUERIED]: queried };
  return compare;
}

const FULL_KEY = Symbol("full key");

/**
 * Creates a comparison of `createRevision` whose key is complete, so that no client adds its prefix
 * to it. So the guard of a lock can be used with a client for any prefix.
 *
 * @internal
 */
export function withFullKey(key: Key, createRevision: number): Compare {
  const compare = { key, createRevision, [FULL_KEY]: true };
  return compare;
}

/**
 * Comparisons, and the operations to run depending on their result. Each list can have at most
 * 10,000 elements.
 */
export interface Transaction {
  /** If all of them hold, `then` runs, otherwise `else`. Default: none, so `then` runs. */
  readonly compares?: readonly Compare[];
  /** The operations to run if all comparisons hold. They may not change a key twice. */
  readonly then?: readonly Operation[];
  /** The operations to run if a comparison doesn't hold. */
  readonly else?: readonly Operation[];
}

/** The result of a transaction. */
export interface TransactResult {
  /** The revision of the transaction; undefined if it has put or deleted no key. */
  readonly revision: number | undefined;
  /**
   * The revision of the store after the transaction. Further reads at this revision see the same
   * state, and also the expired keys that weren't deleted yet.
   */
  readonly storeRevision: number;
  /** True if all comparisons held, so that `then` ran; false if `else` ran. */
  readonly succeeded: boolean;
  /** The result of each operation that ran, in order. */
  readonly results: readonly OperationResult[];
}

const COMPARE = {
  key: "bytes",
  end: "bytes",
  count: "integer",
  relation: "relation",
  version: "integer",
  createRevision: "integer",
  modRevision: "integer",
  value: "bytes",
  lease: "lease",
} as const satisfies OptionKinds<Compare>;

const TRANSACTION = {
  compares: "array",
  then: "array",
  else: "array",
} as const satisfies OptionKinds<Transaction>;

export function checkCompare(compare: Compare): void {
  checkOptions(compare, COMPARE);
  checkBytes("key", compare.key);
  const { key: _, relation: __, end: ___, ...target } = compare;
  if (checkPresent(target, COMPARE) === 1) return;
  throw new TypeError(
    "A comparison needs one of version, createRevision, modRevision, value, lease and count",
  );
}

export function checkTransaction(transaction: Transaction): void {
  checkOptions(transaction, TRANSACTION);
  const { compares = [], then = [], else: otherwise = [] } = transaction;
  compares.forEach(checkCompare);
  then.forEach(checkOperation);
  otherwise.forEach(checkOperation);
}

export function transactRequest(
  transaction: CheckedTransaction,
  prefix: Prefix,
): api.TransactRequest & { readonly type: "transact" } {
  const requests = (operations: readonly Operation[] = []) =>
    operations.map((operation) =>
      definitionOf(operation).request(operation, prefix)
    );
  return {
    type: "transact",
    compares: (transaction.compares ?? []).map((compare) =>
      compareRequest(compare, prefix)
    ),
    then: requests(transaction.then),
    else: requests(transaction.else),
    isSnapshot: transaction.isSnapshot,
  };
}

function compareRequest(
  compare: Compare & { readonly [QUERIED]?: QueriedRange },
  prefix: Prefix,
): api.Compare {
  if (compare[QUERIED] !== undefined) {
    const queried = toQueriedRange(compare[QUERIED], prefix);
    return { key: "", relation: "equal", queried };
  }
  return {
    ...compare,
    key: FULL_KEY in compare ? compare.key : prefix.key(compare.key),
    end: compare.end === undefined
      ? undefined
      : prefix.range(toKeys({ start: NO_BYTES, end: toBytes(compare.end) }))
        .end,
    relation: compare.relation ?? "equal",
    lease: "lease" in compare ? toLease(compare.lease) : undefined,
  };
}

export function transactResult(
  { revision, succeeded, results, hiddenUntilMs }: api.TransactResponse,
  prefix: Prefix,
): SnapshotResult {
  const resultOf = (result: api.OperationResult) =>
    ({
      type: offeredType(result.type),
      ...definitionOf(result).result(result, prefix),
    }) as OperationResult;
  return {
    revision: results.some(hasNewVersion) ? revision : undefined,
    storeRevision: revision,
    succeeded,
    results: results.map(resultOf),
    ...hiddenUntilMs !== undefined && { hiddenUntilMs },
  };
}

/**
 * True if the operation has put or deleted a key. If no operation has, the revision of the response
 * belongs to some other write.
 */
function hasNewVersion(result: api.OperationResult): boolean {
  // Without a default, the compiler asks about each new operation. A nested `transact` could put
  // keys, but never occurs here, because `Operation` doesn't offer it.
  switch (result.type) {
    case "put":
    case "rename":
      return true;
    case "delete":
      return result.deleted > 0;
    case "modify":
      return !result.isRenewal;
    case "get":
    case "list":
    case "range":
    case "query":
    case "transact":
    case "enqueue":
    case "finish":
    case "changeMessages":
    case "stopListening":
    case "schedule":
    case "report":
    case "configureQueue":
    case "setCapacity":
      return false;
  }
}

/** The value for the enqueue at `position` in the list `then` of a transaction. @internal */
export interface LateMessage {
  readonly position: number;
  readonly value: Value;
}

/** @internal */
export type CheckedTransaction = Transaction & {
  /**
   * The messages that asynchronous schemas are still computing. Until then, their operations in
   * `then` have an empty value.
   */
  readonly lateMessages?: Promise<readonly LateMessage[]> | undefined;
  /**
   * True for a read whose revision further reads will use: see `TransactRequest` in
   * `proto/kvstore.proto`.
   */
  readonly isSnapshot?: boolean;
};
