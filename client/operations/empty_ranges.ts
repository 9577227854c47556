/**
 * For the low-level `transact` (`../low_level.ts`): answers each list or delete of an empty range
 * in the client. A node would refuse the whole transaction because of such an operation.
 *
 * @module
 */

import { selectsNothing } from "../calls/keys.ts";
import type { Operation, OperationResult } from "./operation.ts";
import type { Transaction, TransactResult } from "./transact.ts";

/**
 * Sends a transaction without its operations on empty ranges. The result still has an element for
 * each operation.
 *
 * @internal
 */
export async function withoutEmptyRanges(
  transaction: Transaction,
  send: (transaction: Transaction) => Promise<TransactResult>,
): Promise<TransactResult> {
  const then = divide(transaction.then), otherwise = divide(transaction.else);
  const result = await send({
    ...transaction,
    then: then.sent,
    else: otherwise.sent,
  });
  const { known } = result.succeeded ? then : otherwise;
  let next = 0;
  return {
    ...result,
    results: known.map((own) => own ?? result.results[next++]!),
  };
}

/** The operations to send, and for each operation its result if that is known already. */
function divide(operations: readonly Operation[] = []) {
  const known = operations.map(resultIfEmpty);
  return { known, sent: operations.filter((_, at) => known[at] === null) };
}

function resultIfEmpty(operation: Operation): OperationResult | null {
  const { type } = operation;
  if (type !== "list" && type !== "delete") return null;
  if ("key" in operation || !selectsNothing(operation)) return null;
  return type === "list"
    ? { type, entries: [], more: false }
    : { type, revision: undefined, deleted: 0, previous: [] };
}
