/**
 * `transact` runs the operations of `then` if all comparisons are true, otherwise the operations of
 * `else`. A transaction can be an operation of another transaction. As in etcd, its comparisons
 * then see the state before the outermost transaction.
 *
 * The store can't roll changes back, so a transaction has two phases
 * (`../transactions/execution.ts`). `apply` evaluates the comparisons and checks each operation of
 * the chosen branch, but changes nothing. It returns an error, or the function that makes all
 * changes. `query` runs a transaction without writes, which needs no log entry.
 *
 * Both meters here say when to pause. `budget.meter` also counts towards the limit on the work of a
 * command, while `stepBudget.meter` limits nothing.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK } from "../../base/resources/work.ts";
import type {
  Operation,
  TransactRequest,
} from "../../proto/generated/kvstore.ts";
import {
  checkCompare,
  compareAccess,
  isTrue,
  isTrueForAll,
} from "../transactions/compare.ts";
import type { Footprint } from "../users/footprint.ts";
import type { Execution } from "../transactions/execution.ts";
import { isSteps } from "../budgets/maybe_steps.ts";
import { KINDS_PASSED_MAX } from "../indexes/index_check.ts";
import { isUnchanged } from "../reads/index_query.ts";
import type { ErrorResult, OperationResult } from "../result.ts";
import { checkIndexCheck } from "./change_indexes.ts";
import type { OperationDefinition, PreparedChange } from "./definition.ts";
import { refuseWriteId } from "../validate.ts";
import { refusalOfQuery } from "./query.ts";

/**
 * Finds the definition of an operation. It is a parameter, because the table of operations imports
 * this module.
 */
type DefinitionOf = (operation: Operation) => OperationDefinition<Operation>;

/**
 * The maximum depth of nested transactions. Without it, a log entry could have more levels of
 * nested messages than replicas can decode. Requests of clients reach the lower limit of their own
 * decoder first.
 */
const DEPTH_MAX = 64;

export function defineTransact(
  definitionOf: DefinitionOf,
): OperationDefinition<TransactRequest> {
  const footprintOf = (operations: readonly Operation[]): Footprint => ({
    type: "all",
    parts: operations.map((operation) =>
      definitionOf(operation).footprint(operation)
    ),
  });
  return {
    check(request, { transactionOperationsMax: max }) {
      const total = checkBranches(request, { definitionOf, max, depth: 1 });
      const totalMax = LIMITS.nestedOperationsMax;
      if (total > totalMax) {
        throw tooMany("operations in nested transactions", total, totalMax);
      }
    },

    footprint: ({ compares, then, else: otherwise }) => ({
      type: "all",
      parts: [
        ...compares.map(compareAccess),
        { type: "either", parts: [footprintOf(then), footprintOf(otherwise)] },
        // Even an empty transaction reveals the revision, so its caller needs access to the
        // database.
        { type: "inspectData" },
      ],
    }),

    *apply(request, execution) {
      const succeeded = request.compares.length === 0 ||
        (yield* areAllTrue(request, execution));
      if (typeof succeeded !== "boolean") return succeeded;
      const changes: PreparedChange[] = [];
      const operations = succeeded ? request.then : request.else;
      execution.hasOnlyFinishes &&= operations.every(({ type }) =>
        type === "finish"
      );
      for (const operation of operations) {
        if (execution.keys.stepBudget.meter(WORK.lookup)) yield;
        const work = definitionOf(operation).apply(operation, execution);
        const change = isSteps(work) ? yield* work : work;
        if (typeof change !== "function") return change;
        changes.push(change);
      }
      return () => makeAll(changes, { execution, succeeded });
    },

    *query(request, query) {
      let succeeded = true;
      for (const compare of request.compares) {
        succeeded &&= yield* query.isTrue(compare);
      }
      const results: OperationResult[] = [];
      for (const operation of succeeded ? request.then : request.else) {
        results.push(yield* definitionOf(operation).query!(operation, query));
      }
      return { type: "transact", revision: query.revision, succeeded, results };
    },
  };
}

/**
 * Evaluates the comparisons of a transaction that the store is applying. A comparison is about one
 * key, about a range up to `end`, or about an earlier query of an index (`queried`). The last kind
 * holds if the query would still have the same result.
 */
function* areAllTrue(
  { compares }: TransactRequest,
  execution: Execution,
): Steps<boolean | ErrorResult> {
  const { mvcc, budget: { meter } } = execution;
  for (const compare of compares) {
    if (execution.keys.stepBudget.meter(WORK.lookup)) yield;
    let holds;
    if (compare.queried !== undefined) {
      try {
        holds = yield* isUnchanged(
          compare.queried,
          execution.indexSource(),
          meter,
        );
      } catch (error) {
        return refusalOfQuery(error);
      }
    } else if (compare.end !== undefined) {
      holds = yield* isTrueForAll(compare, execution);
    } else holds = isTrue(compare, mvcc.find(compare.key), execution);
    if (!holds) return false;
  }
  // Unchanged index entries prove nothing about a new doubtful record, which a read may index
  // differently from the store. So a comparison may have a `check`, which says what the client has
  // examined itself. The transaction then fails if the index has unchecked doubtful records.
  for (const { queried } of compares) {
    if (queried?.check === undefined) continue;
    if (meter(KINDS_PASSED_MAX * WORK.lookup)) yield;
    const { range: { index }, check } = queried;
    const error = execution.checkRequired([{ ...index, check }]);
    if (error !== null) return error;
  }
  return true;
}

/**
 * Makes the changes of a transaction's operations in order, and collects their results. It isn't a
 * closure inside `apply`, because V8 makes a new prototype for each closure of a generator, which
 * slows every caller down.
 */
function* makeAll(
  changes: readonly PreparedChange[],
  { execution, succeeded }: { execution: Execution; succeeded: boolean },
): Steps<OperationResult> {
  const made: OperationResult[] = [];
  for (const change of changes) {
    if (execution.keys.stepBudget.meter(WORK.lookup)) yield;
    const work = change();
    made.push(isSteps(work) ? yield* work : work);
    // Upkeep brings the index entries of the changed records up to date.
    if (execution.keys.hasUpkeep) yield* execution.keys.finishUpkeep();
  }
  const { revision } = execution.mvcc;
  const results = made.map((inner) => atRevision(inner, revision));
  return { type: "transact", revision, succeeded, results };
}

/**
 * Sets the revision of an operation's result to the revision of the whole transaction. An operation
 * that ran before the transaction's first change has reported the previous revision. As in etcd, a
 * range keeps the revision that it has read.
 */
export function atRevision(
  result: OperationResult,
  revision: number,
): OperationResult {
  if (result.type === "transact") {
    // Otherwise, each level of nested transactions would copy all results below it again.
    if (result.revision === revision) return result;
    const results = result.results.map((inner) => atRevision(inner, revision));
    return { ...result, revision, results };
  }
  const isOlder = "revision" in result && result.revision !== revision;
  return isOlder && result.type !== "range" ? { ...result, revision } : result;
}

/**
 * Checks the comparisons and both branches of a transaction, and returns the number of comparisons
 * and operations, nested ones included. As in etcd, a nested transaction can use the part of `max`
 * that the outer transaction doesn't use.
 */
function checkBranches(
  request: TransactRequest,
  options: { definitionOf: DefinitionOf; max: number; depth: number },
): number {
  const { definitionOf, max, depth } = options;
  const { compares, then, else: otherwise } = request;
  refuseWriteId(request);
  if (depth > DEPTH_MAX) throw tooMany("nested transactions", depth, DEPTH_MAX);
  checkLength("compares", compares, max);
  checkLength("then", then, max);
  checkLength("else", otherwise, max);
  for (const compare of compares) {
    checkCompare(compare);
    if (compare.queried?.check) checkIndexCheck(compare.queried.check);
  }
  const left = max - Math.max(compares.length, then.length, otherwise.length);
  let total = compares.length + then.length + otherwise.length;
  // Allows only one cron expression. Checking one can take a millisecond, and the node can't pause
  // while it checks a transaction.
  let cronsLeft = depth === 1 ? 1 : 0;
  for (const operation of [...then, ...otherwise]) {
    if (
      operation.type === "schedule" && operation.cron !== "" &&
      cronsLeft-- === 0
    ) {
      const text =
        "A transaction may have one cron expression, and a nested transaction none";
      throw new DkvError("TOO_MANY_OPERATIONS", text);
    }
    if (operation.type === "transact") {
      total += checkBranches(operation, {
        definitionOf,
        max: left,
        depth: depth + 1,
      });
    } else {
      definitionOf(operation).check(operation, {
        transactionOperationsMax: left,
      });
    }
  }
  return total;
}

/** The lists of a transaction, in words for programs that have written it as a function. */
const LIST_TEXTS = {
  compares: "reads and checks in a transaction",
  then: "writes and other operations in a transaction",
  else: "operations in the else branch of a transaction",
};

function checkLength(
  name: keyof typeof LIST_TEXTS,
  { length }: readonly unknown[],
  max: number,
): void {
  if (length <= max) return;
  const text = `Too many ${LIST_TEXTS[name]}: ${length}, at most ${max}`;
  throw new DkvError(
    "TOO_MANY_OPERATIONS",
    `${text} (setting transactionOperationsMax)`,
  );
}

function tooMany(what: string, count: number, max: number): DkvError {
  const text = `Too many ${what}: ${count}, at most ${max}`;
  return new DkvError("TOO_MANY_OPERATIONS", text);
}
