/**
 * Recognizes the client library of dkv 0.2.0, which states no version of the API. That library
 * keeps queues and locks in ordinary keys. If its writes were accepted, no listener would get its
 * messages, and it would hold a lock at the same time as a newer client.
 *
 * Clients that are generated from `kvstore.proto` state no version either. So only the calls of
 * these queues and locks are refused, and only in the two methods that 0.2.0 uses for them:
 * `Pipeline` and `Watch`.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { RELEASE } from "../../base/version.ts";
import type {
  PipelineOperation,
  Range,
  TransactRequest,
} from "../../proto/generated/kvstore.ts";

type Operation = NonNullable<PipelineOperation["operation"]>;

/**
 * The key of a candidate for a lock or an election ends with its lease, in this many hex digits.
 */
const LEASE_DIGITS = 16;
const OLD_KEY_REGEXP =
  /^.*queue:[^/]+\/((ready|dead|running\/[\da-f-]+|delayed)\/([\da-f]{12})?[\da-f]{30}|listeners\/[\da-f-]+)$/s;

/**
 * Call for each operation of a pipeline whose client states no version.
 *
 * @throws {DkvError} CONFIG_INVALID if the operation belongs to a queue or a lock of 0.2.0
 */
export function refuseOldOperation(operation: Operation): void {
  if (writesToQueue(operation)) throw refusalOf("queues");
  if (operation.type !== "transact") return;
  if (readsQueueStatus(operation)) throw refusalOf("queues");
  if (entersLock(operation)) throw refusalOf("locks and elections");
}

/**
 * Call for each watch whose client states no version. A listener of 0.2.0 writes nothing until its
 * watch shows a message, so it would wait forever without an error.
 *
 * @throws {DkvError} CONFIG_INVALID if the range is the waiting messages of a queue of 0.2.0
 */
export function refuseOldWatch({ start, end }: Range): void {
  const queue = queueOf(start, "delayed/");
  if (queue !== null && end === `${queue}ready0`) throw refusalOf("queues");
}

function refusalOf(feature: string): DkvError {
  return new DkvError(
    "CONFIG_INVALID",
    `The ${feature} of the client library of dkv 0.2.0 don't work with ` +
      `dkv ${RELEASE}. Upgrade the program's client library to ${RELEASE}`,
  );
}

/** For the key `PREFIX queue:NAME/FOLDER`, returns the part before the folder; otherwise null. */
function queueOf(key: string, folder: string): string | null {
  if (!key.endsWith(`/${folder}`)) return null;
  const queue = key.slice(0, -folder.length);
  const lastPart = queue.slice(queue.lastIndexOf("/", queue.length - 2) + 1);
  return lastPart.includes("queue:") ? queue : null;
}

/** True for the transaction that begins `queue.status()`, which would report an empty queue. */
function readsQueueStatus({ then }: TransactRequest): boolean {
  const [ready, delayed] = then;
  if (ready?.type !== "list" || delayed?.type !== "list") return false;
  const queue = queueOf(ready.range.start, "ready/");
  return queue !== null && delayed.range.start === `${queue}delayed/`;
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

/** True for the key of a message or a listener of 0.2.0, in a queue with a valid name. */
function isOldQueueKey(key: string): boolean {
  return key.includes("queue:") && key.length <= LIMITS.queueBytesMax &&
    !key.includes("/\0") && OLD_KEY_REGEXP.test(key);
}

/** True for a transaction that does nothing but put the key `NAME/LEASE`, with that lease. */
function entersLock(transaction: TransactRequest): boolean {
  const { compares, then, else: otherwise } = transaction;
  if (compares.length + otherwise.length > 0 || then.length !== 1) return false;
  const put = then[0]!;
  return put.type === "put" && put.lease !== 0n &&
    put.key.endsWith(`/${put.lease.toString(16).padStart(LEASE_DIGITS, "0")}`);
}
