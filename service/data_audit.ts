/**
 * Decides which changes of a database go into the audit log, and describes them: the requests that
 * can destroy much data at once. The writes of all APIs pass here as requests of the store.
 *
 * Only the node that proposes a write logs it. For every replica to log it, each command in the
 * Raft log would have to carry the address of its client.
 *
 * A client deletes a large range _in batches_, with one request for each batch. Such a delete gets
 * one line, with the number of keys in the whole range. If the client sends its later batches to
 * another node, that node logs the rest.
 *
 * @module
 */

import { hasCode } from "../base/errors.ts";
import type { WriteWaiter } from "../cluster/group/proposals.ts";
import { isBookkeeping } from "../proto/formats/bookkeeping.ts";
import type {
  Index,
  Operation,
  Range,
  RevertRequest,
} from "../proto/generated/kvstore.ts";
import type { Store } from "../store.ts";
import type { DeleteOperation, Request } from "../store/command.ts";
import { isOneKey, type Key, pathsOf, targetOf } from "../store/range.ts";
import {
  errorOfResult,
  type OperationResult,
  type Result,
} from "../store/result.ts";
import { printableKey } from "../store/validate.ts";
import {
  type Audit,
  type AuditEvent,
  type AuditKind,
  resultOfError,
} from "./audit.ts";
import { namesOf, type Requester } from "./requester.ts";

/** A transaction can have thousands of deletes. Its line names only the largest deletes. */
const TARGETS_PER_LINE_MAX = 4;
/** How many deletes in batches a replica remembers. A forgotten delete gets a second line. */
const REMEMBERED_DELETES_MAX = 64;
/** Keys can have megabytes, and a line shows less than this of each. */
const REMEMBERED_KEY_BYTES = 64;

type AuditedStore = Pick<Store, "revision" | "keys">;

interface MassDelete {
  readonly kind: AuditKind;
  /** The range, the index, or the name of the tenant or queue. Null for the whole database. */
  readonly target: Range | Index | string | null;
  readonly changed?: number;
}

export class DataAudit {
  readonly #audit: Pick<Audit, "record">;
  readonly #database: string;
  readonly #store: () => AuditedStore;
  /** The first key and the size of each recent delete in batches that has got its line. */
  readonly #logged = new Map<string, { start: Key; keys: number }>();

  constructor(
    audit: Pick<Audit, "record">,
    { database, store }: { database: string; store: () => AuditedStore },
  ) {
    this.#audit = audit;
    this.#store = store;
    this.#database = database;
  }

  /** Returns a waiter that also logs the outcome, or `waiter` itself for an ordinary write. */
  observe(request: Request, waiter: WriteWaiter): WriteWaiter {
    return hasMassDelete(request) ? this.#logging(request, waiter) : waiter;
  }

  /**
   * Runs and logs one page of a revert, or an undo. {@linkcode observe} can't do that, because the
   * write of a revert has neither the range nor the revision that the client has asked for.
   */
  async revert<Counts extends { readonly reverted: number }>(
    { range, fromRevision }: Pick<RevertRequest, "range" | "fromRevision">,
    requester: Requester,
    run: () => Promise<Counts>,
  ): Promise<Counts> {
    const event = {
      kind: "revert",
      action: `revert ${describe(range)} back to revision ${fromRevision}`,
      database: this.#database,
      ...namesOf(requester),
    } as const;
    try {
      const counts = await run();
      this.#audit.record({
        ...event,
        result: "done",
        changed: counts.reverted,
      });
      return counts;
    } catch (error) {
      this.#audit.record({ ...event, result: resultOfError(error) });
      throw error;
    }
  }

  #logging(request: Request, waiter: WriteWaiter): WriteWaiter {
    const common = { database: this.#database, ...namesOf(waiter) };
    const settle = (outcome: Result | Error) => {
      const ended = outcome instanceof Error || outcome.type !== "error"
        ? outcome
        : errorOfResult(outcome);
      const hasFailed = ended instanceof Error;
      const result = hasFailed ? resultOfError(ended) : "done";
      const size = request.type === "delete" && request.batch
        ? this.#sizeOfBatches(request, { ended, user: common.user })
        : {};
      if (size === null) return waiter.settle(outcome);
      const all = massDeletesIn(request, hasFailed ? undefined : ended);
      for (const [kind, deletes] of Map.groupBy(all, ({ kind }) => kind)) {
        const action = `${kind} ${describeLargest(deletes)}`.trimEnd();
        const changed = sumOfChanged(deletes);
        this.#audit.record({
          ...common,
          kind,
          action,
          result,
          changed,
          ...size,
        });
      }
      waiter.settle(outcome);
    };
    return { ...waiter, settle };
  }

  /**
   * What the line of a batch says about its whole delete; null if that delete has its line already.
   * A request's claim to be a later batch isn't enough, or any client could avoid the log. With an
   * empty object, the batch is logged like an ordinary delete.
   */
  #sizeOfBatches(
    request: DeleteOperation,
    { ended, user }: { ended: Result | Error; user: string | undefined },
  ): Pick<AuditEvent, "keys" | "revision"> | null {
    const range = targetOf(request);
    // The first batch has 0 here, and each later batch the revision at which the delete began.
    const claimed = request.batch!.sinceRevision;
    if (ended instanceof Error) {
      const mayBegin = claimed === 0 && hasCode(ended, "OUTCOME_UNKNOWN");
      return mayBegin ? this.#sizeNow(range) : {};
    }
    if (ended.type !== "delete" || !ended.batch) return {};
    const { sinceRevision: revision, more, remaining } = ended.batch;
    if (claimed === 0 && !more) return {};
    const id = JSON.stringify([
      user,
      revision,
      range.end && beginningOf(range.end),
    ]);
    const start = beginningOf(range.start);
    const keys = ended.deleted + remaining;
    const logged = this.#logged.get(id);
    // A later batch is covered by the logged line if it begins no earlier and counts no more keys
    // than that line. Keys that were created meanwhile count too, and can cause another line.
    if (logged && logged.start <= start && keys <= logged.keys) return null;
    this.#logged.set(id, { start, keys });
    if (this.#logged.size > REMEMBERED_DELETES_MAX) {
      this.#logged.delete(this.#logged.keys().next().value!);
    }
    return { keys, revision };
  }

  /** For a first batch that may still be applied, when nobody waits for its result any more. */
  #sizeNow(range: Range): Pick<AuditEvent, "keys" | "revision"> {
    try {
      const { keys, revision } = this.#store();
      return { keys: keys.count(range, 0), revision };
    } catch {
      // A replica also ends its writes when its file is damaged or closed.
      return {};
    }
  }
}

/** A copy, because a slice of a string keeps the whole string in memory. */
function beginningOf(key: Key): Key {
  return [...key.slice(0, REMEMBERED_KEY_BYTES)].join("");
}

/** Every write passes here, so unlike `massDeletesIn`, this function builds no list. */
function hasMassDelete(request: Request | Operation): boolean {
  return request.type === "transact"
    ? request.then.some(hasMassDelete) || request.else.some(hasMassDelete)
    : massDeleteOf(request) !== null;
}

/** The deletes that have run. Without a result, the deletes of all branches. */
function massDeletesIn(
  request: Request | Operation,
  result: Result | OperationResult | undefined,
): MassDelete[] {
  if (request.type === "transact") {
    if (result?.type !== "transact") {
      return [...request.then, ...request.else].flatMap((inner) =>
        massDeletesIn(inner, undefined)
      );
    }
    const branch = result.succeeded ? request.then : request.else;
    return branch.flatMap((inner, at) =>
      massDeletesIn(inner, result.results[at])
    );
  }
  const found = massDeleteOf(request);
  if (found === null) return [];
  if (result?.type === "changeMessages") {
    return [{ ...found, changed: result.count }];
  }
  return [
    result && "deleted" in result
      ? { ...found, changed: result.deleted }
      : found,
  ];
}

function massDeleteOf(request: Request | Operation): MassDelete | null {
  switch (request.type) {
    case "delete":
      return request.range ? deleteOfRange(request.range) : null;
    case "deleteMatches":
      // The filter stays out of the log, because it consists of the values of records.
      return { kind: "delete by index", target: request.range.index };
    case "dropIndex":
      return { kind: "drop index", target: request.index };
    case "eraseTenant":
      return { kind: "erase tenant", target: request.tenant };
    case "changeMessages": {
      const { action, allThrough, queue } = request;
      // `allThrough` is 0 if the request changes a single message.
      const removes = action !== "retry" && action !== "runSchedule";
      return removes && allThrough !== 0
        ? { kind: "delete messages", target: queue }
        : null;
    }
    default:
      return null;
  }
}

function deleteOfRange(range: Range): MassDelete | null {
  if (isOneKey(range)) return null;
  if (isBookkeeping(range.start)) {
    return { kind: "delete bookkeeping", target: pathsOf(range) };
  }
  // No key is empty, so etcd's range of all keys begins at "\0".
  return range.start <= "\0" && range.end === null
    ? { kind: "delete all keys", target: null }
    : { kind: "delete range", target: range };
}

/** Undefined if no result has a count: a write with an unknown outcome may have deleted keys. */
function sumOfChanged(deletes: readonly MassDelete[]): number | undefined {
  const counts = deletes.flatMap(({ changed }) => changed ?? []);
  return counts.length > 0
    ? counts.reduce((sum, count) => sum + count)
    : undefined;
}

function describeLargest(deletes: readonly MassDelete[]): string {
  const targets = deletes
    .toSorted((a, b) => (b.changed ?? 0) - (a.changed ?? 0))
    .flatMap(({ target }) => target ?? []);
  const text = targets.slice(0, TARGETS_PER_LINE_MAX).map(describe).join(", ");
  const others = targets.length - TARGETS_PER_LINE_MAX;
  return others > 0 ? `${text} and ${others} more` : text;
}

function describe(target: Range | Index | string): string {
  if (typeof target === "string") return printableKey(target);
  if ("name" in target) {
    return `${printableKey(target.name)} of ${printableKey(target.prefix)}`;
  }
  const { start, end } = target;
  return `${printableKey(start)} to ${
    end === null ? "the end" : printableKey(end)
  }`;
}
