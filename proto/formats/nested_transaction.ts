/**
 * Packs thousands of operations into one transaction. A list of operations may have only 128, but
 * each of them may be a transaction with a list of its own.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";

/** A transaction without comparisons, in the form of the generated messages. */
interface Wrapper<Operation> {
  type: "transact";
  compares: [];
  then: Operation[];
  else: [];
}

/**
 * The longest list. A nested transaction may use only the part of the limit that the transactions
 * around it leave, so three levels share the limit, and leave a little for the operations.
 */
const LIST_MAX = Math.floor(LIMITS.transactionOperationsMax / 3);

/**
 * Returns a short list of nested transactions that runs all `operations`, in their order. `wrap`
 * only tells the compiler that a transaction is an operation, so pass the identity function.
 */
export function nested<Operation>(
  operations: readonly Operation[],
  wrap: (transaction: Wrapper<Operation>) => Operation,
): readonly Operation[] {
  if (operations.length <= LIST_MAX) return operations;
  const transactions: Operation[] = [];
  for (let at = 0; at < operations.length; at += LIST_MAX) {
    const then = operations.slice(at, at + LIST_MAX);
    transactions.push(wrap({ type: "transact", compares: [], then, else: [] }));
  }
  return nested(transactions, wrap);
}
