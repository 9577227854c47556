/**
 * All operations and commands. The compiler rejects a message of `Operation` in
 * `proto/kvstore.proto`, or of `Command` in `proto/entry.proto`, that has no line here.
 *
 * @module
 */

import { SETTINGS } from "../../base/config.ts";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import type { Command } from "../../proto/generated/entry.ts";
import type { Request } from "../command.ts";
import type { Operation } from "../../proto/generated/kvstore.ts";
import { Execution } from "../transactions/execution.ts";
import { findDuplicateWrite } from "../transactions/duplicate_writes.ts";
import type { Footprint } from "../users/footprint.ts";
import { isSteps, type MaybeSteps } from "../budgets/maybe_steps.ts";
import type { ErrorResult, Result, ResultOf } from "../result.ts";
import { ATOMIC_WRITE } from "./atomic_write.ts";
import { CHANGE_CATALOGUE } from "./change_catalogue.ts";
import * as indexes from "./change_indexes.ts";
import { CHANGE_USERS } from "./change_users.ts";
import { COMPACT } from "./compact.ts";
import type {
  CommandDefinition,
  OperationDefinition,
  PreparedChange,
  RequestLimits,
} from "./definition.ts";
import { DELETE } from "./delete.ts";
import { DELETE_IN_BATCHES } from "./delete_in_batches.ts";
import { DELETE_MATCHES } from "./delete_matches.ts";
import { END_SESSIONS } from "./end_sessions.ts";
import { CLOSE_TENANT, ERASE_TENANT, REOPEN_TENANT } from "./erase_tenant.ts";
import { EXPIRE } from "./expire.ts";
import { GET } from "./get.ts";
import { GRANT } from "./grant.ts";
import { IDENTIFY } from "./identify.ts";
import { KEEP_ALIVE } from "./keep_alive.ts";
import { LIST } from "./list.ts";
import { MODIFY } from "./modify.ts";
import { PUT } from "./put.ts";
import { QUERY } from "./query.ts";
import * as queue from "./queue.ts";
import { RANGE } from "./range.ts";
import { REFUSE } from "./refuse.ts";
import { RENAME } from "./rename.ts";
import { RESTORE } from "./restore.ts";
import { defineRevert } from "./revert.ts";
import { REVOKE } from "./revoke.ts";
import { SPLIT, TRIM_SHARD } from "./split.ts";
import { atRevision, defineTransact } from "./transact.ts";
import { defineUndo } from "./undo.ts";
import { printableKey } from "../validate.ts";

/** The operations that a transaction can contain. */
export const OPERATIONS: {
  readonly [Kind in Operation as Kind["type"]]: OperationDefinition<Kind>;
} = {
  changeMessages: queue.CHANGE_MESSAGES,
  configureQueue: queue.CONFIGURE_QUEUE,
  delete: DELETE,
  enqueue: queue.ENQUEUE,
  finish: queue.FINISH,
  get: GET,
  list: LIST,
  modify: MODIFY,
  put: PUT,
  query: QUERY,
  range: RANGE,
  rename: RENAME,
  report: queue.REPORT,
  schedule: queue.SCHEDULE,
  stopListening: queue.STOP_LISTENING,
  setCapacity: queue.SET_CAPACITY,
  transact: defineTransact(operationOf),
};

/** The commands that a log entry can contain. */
export const COMMANDS = {
  advanceIndexes: indexes.ADVANCE_INDEXES,
  atomicWrite: ATOMIC_WRITE,
  changeCatalogue: CHANGE_CATALOGUE,
  changeUsers: CHANGE_USERS,
  compact: COMPACT,
  createIndexes: indexes.CREATE_INDEXES,
  delete: asCommand("delete"),
  deleteMatches: DELETE_MATCHES,
  dropIndex: indexes.DROP_INDEX,
  endSessions: END_SESSIONS,
  enqueue: asCommand("enqueue"),
  eraseTenant: ERASE_TENANT,
  expire: EXPIRE,
  grant: GRANT,
  identify: IDENTIFY,
  keepAlive: KEEP_ALIVE,
  listen: queue.LISTEN,
  noteCheck: indexes.NOTE_CHECK,
  pauseListener: queue.PAUSE_LISTENER,
  planSchedules: queue.PLAN_SCHEDULES,
  put: asCommand("put"),
  refuse: REFUSE,
  closeTenant: CLOSE_TENANT,
  reopenTenant: REOPEN_TENANT,
  restore: RESTORE,
  revert: defineRevert(asCommand("transact")),
  revoke: REVOKE,
  split: SPLIT,
  transact: asCommand("transact"),
  trimShard: TRIM_SHARD,
  undo: defineUndo(asCommand("transact")),
} satisfies {
  [Kind in Request as Kind["type"]]: CommandDefinition<Kind, Result["type"]>;
};

/** The result of a request that succeeds. */
export type ResultFor<Some extends Request> = ResultOf<
  typeof COMMANDS[Some["type"]]["result"]
>;

export function operationOf(
  { type }: Operation,
): OperationDefinition<Operation> {
  return OPERATIONS[type];
}

export function commandOf(
  request: Request,
): CommandDefinition<Request, Result["type"]> {
  const { type } = request;
  // A `delete` with `batch` deletes only the first keys of its range, and its client repeats it.
  if (type === "delete" && request.batch) return DELETE_IN_BATCHES;
  // The compiler doesn't see that `type` selects the definition for this very request.
  return COMMANDS[type] as CommandDefinition<Request, Result["type"]>;
}

/**
 * Checks a request without a look at the state, and returns its footprint.
 *
 * @throws {DkvError} if the request is invalid
 */
export function checkRequest(
  request: Request,
  limits: RequestLimits,
): Footprint {
  const definition = commandOf(request);
  definition.check(request, limits);
  const footprint = definition.footprint(request);
  if (request.type !== "transact") return footprint;
  if (hasOperation(request, isQuery) && !onlyReads(request)) {
    const text =
      "A transaction with writes can't query an index: query first, and compare the queried range";
    throw new DkvError("MALFORMED", text);
  }
  // Running a schedule enqueues the schedule's message. The budget and the quota count that message
  // as it is stored before the transaction, so they would miss a larger one that the transaction
  // sets.
  if (
    hasOperation(request, runsSchedule) && hasOperation(request, setsSchedule)
  ) {
    const text = "A transaction can't both set a schedule and run a schedule";
    throw new DkvError("MALFORMED", text);
  }
  const twice = findDuplicateWrite(footprint);
  if (twice === null) return footprint;
  const text = `The key ${
    printableKey(twice)
  } is changed twice in one transaction`;
  throw new DkvError("DUPLICATE_KEY", text);
}

/**
 * Checks a command that another node has forwarded, and returns its footprint. `bytes` is its
 * encoded size. The other node may have higher limits in its settings than this node, so the check
 * uses the highest limits that can be configured.
 *
 * @throws {DkvError} if the command is invalid
 */
export function checkCommand(
  { writeId, request }: Command,
  bytes: number,
): Footprint {
  const { clientIdBytesMax } = LIMITS;
  const commandBytesMax = request.type === "restore"
    ? LIMITS.restoreBytesMax
    : LIMITS.commandBytesMax;
  if (bytes > commandBytesMax) {
    throw new DkvError(
      "REQUEST_TOO_LARGE",
      `The command has ${bytes} bytes, at most ${commandBytesMax}`,
    );
  }
  if (writeId !== null && writeId.client.length > clientIdBytesMax) {
    throw new DkvError(
      "MALFORMED",
      `The client id has ${writeId.client.length} bytes, at most ${clientIdBytesMax}`,
    );
  }
  return checkRequest(request, {
    transactionOperationsMax: SETTINGS.transactionOperationsMax.max,
  });
}

/** True if an operation can run without a log entry, since no branch of it changes anything. */
export function onlyReads(operation: Operation): boolean {
  return operation.type === "transact"
    ? operation.then.every(onlyReads) && operation.else.every(onlyReads)
    : operationOf(operation).query !== undefined;
}

/** True if an operation in any branch passes the test. */
function hasOperation(
  operation: Operation,
  test: (operation: Operation) => boolean,
): boolean {
  if (operation.type !== "transact") return test(operation);
  const passes = (inner: Operation) => hasOperation(inner, test);
  return operation.then.some(passes) || operation.else.some(passes);
}

function isQuery({ type }: Operation): boolean {
  return type === "query";
}

function setsSchedule({ type }: Operation): boolean {
  return type === "schedule";
}

function runsSchedule(operation: Operation): boolean {
  return operation.type === "changeMessages" &&
    operation.action === "runSchedule";
}

/**
 * Wraps an operation so that it can be a command in the log by itself, outside of a transaction.
 *
 * The store can't roll changes back, so the command has two phases. The first phase may fail, and
 * changes nothing: the operation's `apply` _announces_ its writes and reads to the `Execution`
 * (`../transactions/execution.ts`), and returns an error or a function. That function is the second
 * phase, which makes the change.
 */
function asCommand<Type extends Operation["type"] & Result["type"]>(
  type: Type,
): CommandDefinition<Operation, Type> {
  const definition: OperationDefinition<Operation> = OPERATIONS[type];
  return {
    result: type,
    check: definition.check,
    footprint: definition.footprint,
    apply(request, context) {
      const { store, footprint } = context;
      const execution = new Execution(store, context);
      const error = type === "transact"
        ? execution.beginTransaction(footprint)
        : null;
      const work = error ?? definition.apply(request, execution);
      // Most puts and deletes have nothing left to check, and save the cost of a generator.
      const isPlain = typeof work === "function" && !execution.hasChecksLeft &&
        !execution.changesQueues;
      return isPlain
        ? work() as MaybeSteps<Result>
        : checkThenChange(work, execution);
    },
  };
}

/** What the first phase of an operation returns. */
type Preparation = MaybeSteps<ErrorResult | PreparedChange>;

/**
 * Completes the first phase: runs `work`, and then checks all announced writes and reads together,
 * such as against unique indexes and the size limit of the result. If an operation has failed, an
 * index may still refuse the value of an earlier operation, and that earlier error wins.
 */
function* check(
  work: Preparation,
  execution: Execution,
): Steps<ErrorResult | PreparedChange> {
  const change = isSteps(work) ? yield* work : work;
  if (!execution.hasChecksLeft) return change;
  const failure = typeof change === "function" ? null : change;
  return (yield* execution.checkAnnounced(failure)) ?? change;
}

/**
 * Runs both phases. `guard` ends the first phase with an error once the command must stop, as when
 * it has exceeded its limit of work. Changes of queues are kept back, and made together at the end.
 */
function* checkThenChange(
  preparation: Preparation,
  execution: Execution,
): Steps<Result> {
  const change = yield* execution.budget.guard(check(preparation, execution));
  if (typeof change !== "function") return change;
  const work = change();
  const result = isSteps(work) ? yield* work : work;
  if (!execution.changesQueues) return result as Result;
  yield* execution.finishQueues();
  // The store is before the command's revision if no key has changed. It is past that revision if
  // the queues have changed a key twice, because the second change begins another revision.
  const revision = Math.min(execution.revision, execution.mvcc.revision);
  return atRevision(result, revision) as Result;
}
