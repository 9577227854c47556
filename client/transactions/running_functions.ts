/**
 * Refuses a collection's write that a transaction's function makes without `.in(tx)`. Such a write
 * would be repeated in each run of the function, and would stay if the transaction fails.
 *
 * The async context tells the function's calls from the other calls of its client. In a runtime
 * without an async context, this module refuses no write.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { createAsyncContext } from "../transport/runtime.ts";

/** One run of a transaction's function. */
interface FunctionRun {
  /** Identifies the client. The writes of another client can't be part of the transaction. */
  readonly client: object;
}

/** Has the runs from whose functions the present code descends; several if they are nested. */
const context = createAsyncContext<readonly FunctionRun[]>();
/** The functions that haven't ended. A timer or a socket can keep an earlier run in its context. */
const running = new Set<FunctionRun>();

function enclosingRuns(): FunctionRun[] {
  return context?.getStore()?.filter((run) => running.has(run)) ?? [];
}

/**
 * Calls the function of one of `client`'s transactions. The function counts as running until it
 * ends, even if its transaction has timed out by then.
 *
 * @internal
 */
export async function runFunction<Result>(
  client: object,
  body: () => Result | Promise<Result>,
): Promise<Result> {
  if (context === undefined) return await body();
  const run = { client };
  running.add(run);
  try {
    return await context.run([...enclosingRuns(), run], body);
  } finally {
    running.delete(run);
  }
}

/** Calls `body` as if no function of `client`'s transactions were running. @internal */
export function outsideFunctions<Result>(
  client: object,
  body: () => Result,
): Result {
  if (context === undefined || running.size === 0) return body();
  const others = enclosingRuns().filter((run) => run.client !== client);
  return context.run(others, body);
}

/**
 * Call at the start of each write of a collection that isn't part of a transaction.
 *
 * @throws {DkvError} MALFORMED if the function of one of `client`'s transactions makes the call.
 * @internal
 */
export function checkOutsideFunctions(client: object, method: string): void {
  if (running.size === 0) return;
  if (!enclosingRuns().some((run) => run.client === client)) return;
  throw new DkvError(
    "MALFORMED",
    `A transaction's function has called a collection's ${method} without \`.in(tx)\`. The write would be repeated in each run of the function, and would stay if the transaction fails`,
    {
      advice:
        "write through `collection.in(tx)`; if the write is meant to stay, make it inside `kv.outsideTransaction(() => …)`",
    },
  );
}
