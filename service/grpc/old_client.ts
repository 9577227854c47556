/**
 * Recognizes the client library of dkv 0.2.0, which states no version of the API. That library
 * keeps queues and locks in ordinary keys. If its writes were accepted, no listener would get its
 * messages, and it would hold a lock at the same time as a newer client.
 *
 * Clients that are generated from `kvstore.proto` state no version either. So only the writes of
 * these queues and locks are refused, and only in a pipeline, which carries all writes of 0.2.0.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { RELEASE } from "../../base/version.ts";
import { isOldQueueKey } from "../../cluster/backup/foreign_messages.ts";
import type {
  PipelineOperation,
  TransactRequest,
} from "../../proto/generated/kvstore.ts";

type Operation = NonNullable<PipelineOperation["operation"]>;

/**
 * The key of a candidate for a lock or an election ends with its lease, in this many hex digits.
 */
const LEASE_DIGITS = 16;

/**
 * Call for each operation of a pipeline whose client states no version.
 *
 * @throws {DkvError} CONFIG_INVALID if the operation belongs to a queue or a lock of 0.2.0
 */
export function refuseOldClient(operation: Operation): void {
  const isLock = operation.type === "transact" && entersLock(operation);
  if (!isLock && !writesToQueue(operation)) return;
  throw new DkvError(
    "CONFIG_INVALID",
    `The ${isLock ? "locks and elections" : "queues"} of the client library ` +
      `of dkv 0.2.0 don't work with dkv ${RELEASE}. Nothing was changed. ` +
      `Upgrade the program's client library to ${RELEASE}`,
  );
}

/** True for the operation with which 0.2.0 enqueues a message or registers a listener. */
function writesToQueue(operation: Operation): boolean {
  switch (operation.type) {
    case "put":
      return isOldQueueKey(operation.key);
    case "transact":
      return operation.then.some((step) =>
        step.type === "put" && isOldQueueKey(step.key)
      );
    case "atomicWrite":
      return operation.mutations.some(({ key }) => isOldQueueKey(key));
    default:
      return false;
  }
}

/** True for a transaction that does nothing but put the key `NAME/LEASE`, with that lease. */
function entersLock(transaction: TransactRequest): boolean {
  const { compares, then, else: otherwise } = transaction;
  if (compares.length + otherwise.length > 0 || then.length !== 1) return false;
  const put = then[0]!;
  return put.type === "put" && put.lease !== 0n &&
    put.key.endsWith(`/${put.lease.toString(16).padStart(LEASE_DIGITS, "0")}`);
}
