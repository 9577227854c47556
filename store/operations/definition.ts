/**
 * The interfaces that each operation and each command in this folder implements. `table.ts` lists
 * all operations and commands.
 *
 * @module
 */

import type { Steps } from "../../base/resources/scheduler.ts";
import type { Compare, QueryRequest } from "../../proto/generated/kvstore.ts";
import type { Execution, Selected } from "../transactions/execution.ts";
import type { Footprint, ReturnedEntries } from "../users/footprint.ts";
import { andThen, type MaybeSteps } from "../budgets/maybe_steps.ts";
import type { StoreParts } from "../parts.ts";
import type { ErrorResult, OperationResult, Result } from "../result.ts";
import type { LogPosition } from "../command.ts";

/** The settings of a node that the `check` functions depend on. */
export interface RequestLimits {
  /**
   * The maximum number of comparisons in a transaction, and of operations in each of its branches.
   */
  readonly transactionOperationsMax: number;
}

interface Definition<Request> {
  /**
   * Checks a request without a look at the state, before it gets into the log.
   *
   * @throws {DkvError} if the request is invalid
   */
  check(request: Request, limits: RequestLimits): void;
  /** Everything that the request may read, write and return. */
  footprint(request: Request): Footprint;
}

/**
 * The second phase of an operation: changes the keys and returns the result. It must not fail,
 * because earlier operations of its transaction have made their changes already.
 */
export type PreparedChange = () => MaybeSteps<OperationResult>;

/** An operation on keys, which can be part of a transaction. */
export interface OperationDefinition<Request> extends Definition<Request> {
  /**
   * The first phase of an operation: checks it against the state before the transaction, and
   * changes nothing. Returns an error, or a function that makes the change. These functions are
   * only called if no operation has returned an error, so a transaction takes effect completely or
   * not at all.
   */
  apply(
    request: Request,
    execution: Execution,
  ): MaybeSteps<ErrorResult | PreparedChange>;
  /**
   * Runs the operation in steps and without a log entry. Only operations that never write have it.
   */
  query?(request: Request, query: Query): Steps<OperationResult>;
}

/**
 * What a transaction without writes reads through. All reads see the same revision, and pause after
 * each step, so that a large read doesn't stall the node.
 */
export interface Query {
  readonly revision: number;
  isTrue(compare: Compare): Steps<boolean>;
  select(selection: ReturnedEntries): Steps<Selected>;
  queryIndex(request: QueryRequest): Steps<OperationResult>;
}

/** A change that is a command of its own in the log. */
export interface CommandDefinition<Request, Type extends Result["type"]>
  extends Definition<Request> {
  /** The type of the result, unless the command fails. */
  readonly result: Type;
  /**
   * Makes the change. If it returns an error, nothing was changed. All replicas must get the same
   * result.
   */
  apply(request: Request, context: CommandContext): MaybeSteps<Result>;
}

/** A command that is being applied, and the store that it changes. */
export interface CommandContext {
  readonly store: StoreParts;
  readonly at: LogPosition;
  readonly footprint: Footprint;
  /**
   * If true, the result has no entries, and only says where to read them. The client's node then
   * reads them alone, in any size. See `defer_reads` in `proto/entry.proto`.
   */
  readonly deferReads: boolean;
  /** True if the store has just deleted all expired records of the command's queries. */
  readonly areExpiredRecordsGone?: boolean;
  /** True if the command only puts values from the history, which limits for new values spare. */
  readonly writesEarlierValues?: boolean;
}

/**
 * Defines an operation that only reads. `select` says which entries it reads, and `respond` turns
 * them into its result.
 */
export function defineRead<Request>(read: {
  check(request: Request): void;
  select(request: Request): ReturnedEntries;
  respond(selected: Selected): OperationResult;
}): OperationDefinition<Request> {
  const { check, select, respond } = read;
  return {
    check,
    footprint: (request) => ({ type: "return", selection: select(request) }),
    apply(request, execution) {
      const selected = execution.select(select(request));
      return () => andThen(selected(), respond);
    },
    *query(request, query) {
      return respond(yield* query.select(select(request)));
    },
  };
}
