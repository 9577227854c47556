/**
 * Writes that return entries, such as a transaction that also reads a range. Their results are made
 * when they are applied, many at once. So each reserves memory before it is proposed, and waits like
 * a read while there is none.
 *
 * @module
 */

import { LIMITS } from "../base/limits.ts";
import type { KeyRange, Operation, Request } from "../store/command.ts";
import type { Result } from "../store/result.ts";
import type { Group } from "../group/group.ts";
import type { WriteWaiter } from "../group/proposals.ts";
import type { ReadQueue } from "./read_queue.ts";

/** Reserved for the entry of one key. Most are smaller. */
const KEY_BYTES = 64 * 1024;
/** A read of a range with a higher limit may return as much as a response can have. */
const SMALL_LIMIT = 8;

export class ReturningWrites {
  readonly #group: Group;
  readonly #queue: ReadQueue;

  constructor(group: Group, queue: ReadQueue) {
    this.#group = group;
    this.#queue = queue;
  }

  /** Proposes a write: at once, unless it returns entries and must wait. */
  propose(request: Request, waiter: WriteWaiter): void {
    const bytes = reservedBytes(request);
    if (bytes === 0) return this.#group.propose(request, waiter);
    const { writeId, caller, timeoutMs, reader } = waiter;
    const { load } = this.#queue;
    const startMs = performance.now();
    const settle = (outcome: Result | Error) => {
      load.unsentBytes -= bytes;
      waiter.settle(outcome);
    };
    const run = () => {
      const waitedMs = performance.now() - startMs;
      const leftMs = timeoutMs === null ? null : timeoutMs - waitedMs;
      const options = { writeId, caller, timeoutMs: leftMs };
      this.#group.propose(request, { ...options, settle });
      load.unsentBytes += bytes;
    };
    const started = this.#queue.run(run, {
      timeoutMs,
      reader,
      bytesOf: () => 0,
    });
    if (started) started.catch((error) => waiter.settle(error));
  }
}

function reservedBytes(request: Request | Operation): number {
  switch (request.type) {
    case "put":
    case "atomic":
      return request.returnPrevious ? KEY_BYTES : 0;
    case "get":
      return KEY_BYTES;
    case "delete":
      return request.returnPrevious ? rangeBytes(request.range, 0) : 0;
    case "list":
    case "range":
      return request.keysOnly
        ? KEY_BYTES
        : rangeBytes(request.range, request.limit);
    case "transact": {
      const [a, b] = [request.then, request.else].map((operations) =>
        operations.reduce((sum, one) => sum + reservedBytes(one), 0)
      );
      return Math.min(Math.max(a!, b!), LIMITS.responseBytesMax);
    }
    default:
      return 0;
  }
}

function rangeBytes({ start, end }: KeyRange, limit: number): number {
  if (end === start + "\0") return KEY_BYTES;
  return limit > 0 && limit <= SMALL_LIMIT
    ? limit * KEY_BYTES
    : LIMITS.responseBytesMax;
}
