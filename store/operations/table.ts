/**
 * All operations and commands. The compiler rejects a message of `Operation` in
 * `proto/kvstore.proto`, or of `Command` in `proto/entry.proto`, that has no line here.
 *
 * @module
 */

import { SETTINGS } from "../../base/config.ts";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Steps } from "../../base/scheduler.ts";
import type { Command } from "../../proto/generated/entry.ts";
import type { Request } from "../command.ts";
import type { Operation } from "../../proto/generated/kvstore.ts";
import { Execution } from "../execution.ts";
import { findDuplicateWrite } from "../duplicate_writes.ts";
import type { Footprint } from "../footprint.ts";
import { andThen, isSteps, type Work } from "../pace.ts";
import type {
  ErrorResult,
  OperationResult,
  Result,
  ResultOf,
} from "../result.ts";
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
import { DELETE_MATCHES } from "./delete_matches.ts";
import { END_SESSIONS } from "./end_sessions.ts";
import { ERASE_TENANT } from "./erase_tenant.ts";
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
import { RENAME } from "./rename.ts";
import { RESTORE } from "./restore.ts";
import { defineRevert } from "./revert.ts";
import { REVOKE } from "./revoke.ts";
import { SPLIT, TRIM_SHARD } from "./split.ts";
import { atRevision, defineTransact } from "./transact.ts";
import { printable } from "../validate.ts";

/** The operations that a transaction can contain. */
const OPERATIONS: {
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
  transact: defineTransact(operationOf),
};

/** The commands that a log entry can contain. */
const COMMANDS = {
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
  grant: GRANT,
  identify: IDENTIFY,
  keepAlive: KEEP_ALIVE,
  listen: queue.LISTEN,
  pauseListener: queue.PAUSE_LISTENER,
  planSchedules: queue.PLAN_SCHEDULES,
  put: asCommand("put"),
  restore: RESTORE,
  revert: defineRevert(asCommand("transact")),
  revoke: REVOKE,
  split: SPLIT,
  transact: asCommand("transact"),
  trimShard: TRIM_SHARD,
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
  { type }: Request,
): CommandDefinition<Request, Result["type"]> {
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
  if (hasQuery(request) && !onlyReads(request)) {
    const text =
      "A transaction with writes can't query an index: query first, and compare the queried range";
    throw new DkvError("MALFORMED", text);
  }
  const twice = findDuplicateWrite(footprint);
  if (twice === null) return footprint;
  const text = `The key ${
    printable(twice)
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

function hasQuery(operation: Operation): boolean {
  return operation.type === "transact"
    ? operation.then.some(hasQuery) || operation.else.some(hasQuery)
    : operation.type === "query";
}

/**
 * Wraps an operation so that it can be a command in the log by itself, outside of a transaction.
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
      const change = type === "transact"
        ? prepareTransaction(request, execution, footprint)
        : definition.apply(request, execution);
      return andThen(change, makeChange, execution);
    },
  };
}

function* prepareTransaction(
  request: Operation,
  execution: Execution,
  footprint: Footprint,
): Steps<ErrorResult | PreparedChange> {
  const work = (yield* execution.checkTransaction(footprint)) ??
    operationOf(request).apply(request, execution);
  return isSteps(work) ? yield* work : work;
}

function makeChange(
  change: ErrorResult | PreparedChange,
  execution: Execution,
): Work<Result> {
  if (typeof change !== "function") return change;
  // Most writes have nothing left to check, and save the cost of a generator.
  const work = execution.hasChecksLeft
    ? checkThenChange(change, execution)
    : change();
  return andThen(work, finish, execution);
}

function* checkThenChange(
  change: PreparedChange,
  execution: Execution,
): Steps<ErrorResult | OperationResult> {
  const work = (yield* execution.checkAnnounced()) ?? change();
  return isSteps(work) ? yield* work : work;
}

function finish(
  result: ErrorResult | OperationResult,
  execution: Execution,
): Result {
  if (result.type === "error") return result;
  if (!execution.finishQueues()) return result as Result;
  const revision = Math.min(execution.revision, execution.mvcc.revision);
  // Most operations on queues write no key, so the result has the right revision already.
  const isCurrent = result.type === "transact" && result.revision === revision;
  return (isCurrent ? result : atRevision(result, revision)) as Result;
}
