/**
 * Builds requests, and applies them to a store as a log entry would.
 *
 * @module
 */

import { fromLatin1 } from "../../base/encoding/latin1.ts";
import { allSteps } from "../../base/resources/scheduler.ts";
import type {
  EnqueueRequest,
  Index,
  IndexRange,
  Operation,
  QueryRequest,
  Range,
  WriteId,
} from "../../proto/generated/kvstore.ts";
import type { BackupVersion } from "../../cluster/backup/backup.ts";
import { pack } from "../../cluster/backup/prepare.ts";
import {
  type GrowthOf,
  noGrowth,
  type Prediction,
} from "../../store/indexes/growth.ts";
import { encodeBlocks } from "../../store/restore/restore_block.ts";
import { type Applied, applyAtOnce } from "../harness/store.ts";
import type { Result, Rows, Store } from "../../store.ts";
import { ANONYMOUS, type Caller } from "../../store/users/caller.ts";
import type { Request, TransactRequest } from "../../store/command.ts";
import type {
  Permission,
  RestoreStep,
  UserChange,
} from "../../proto/generated/entry.ts";
import { isLease } from "../../proto/formats/deadline.ts";

export type PutOperation = Extract<Operation, { type: "put" }>;
export type ModifyOperation = Extract<Operation, { type: "modify" }>;

export const ALL: Range = { start: "", end: null };

/** The options that list everything in a range. */
export const LIST = {
  revision: 0,
  limit: 0,
  keysOnly: false,
  reverse: false,
  bytesMax: Infinity,
};

/** The options of a read inside a transaction. */
export const CURRENT = { revision: 0, allowStale: false } as const;

export function bytes(text: string): Uint8Array {
  return fromLatin1(text);
}

export function put(key: string, value = "v", lease = 0n): PutOperation {
  return {
    type: "put",
    key,
    value: bytes(value),
    lease,
    returnPrevious: false,
  };
}

export function delRange(range: Range, returnPrevious = false) {
  return { type: "delete", range, returnPrevious } as const;
}

export function del(key: string): Request & Operation {
  return delRange({ start: key, end: key + "\0" });
}

export function get(key: string) {
  return { type: "get", key, ...CURRENT } as const;
}

/** Lists all keys inside a transaction. */
export function list(
  { limit = 0, keysOnly = false, reverse = false } = {},
): Operation {
  return { type: "list", ...CURRENT, range: ALL, limit, keysOnly, reverse };
}

/** A query of all entries of an index, unless `options` say otherwise. */
export function indexQuery(
  index: Index,
  { equals = [], start, end, ...options }: Partial<
    Omit<QueryRequest, "range"> & Omit<IndexRange, "index">
  > = {},
): { type: "query" } & QueryRequest {
  return {
    type: "query",
    range: { index, equals, start, end },
    limit: 0,
    reverse: false,
    cursor: "",
    countOnly: false,
    ...CURRENT,
    ...options,
  };
}

export function atomic(
  key: string,
  operand: string,
  options: Partial<ModifyOperation> = {},
): ModifyOperation {
  return {
    type: "modify",
    key,
    function: "add",
    encoding: "decimal",
    operand: bytes(operand),
    returnPrevious: false,
    ...options,
  };
}

/** Sets a key of Deno KV's default database, with a deadline in Unix time. */
export function setUntil(key: string, expireAtMs: number): Request {
  const value = { encoding: "bytes", data: bytes("v") } as const;
  return {
    type: "atomicWrite",
    database: "default",
    checks: [],
    mutations: [{ type: "set", key, value, expireAtMs }],
  };
}

export function transact(...then: Operation[]): TransactRequest {
  return { type: "transact", compares: [], then, else: [] };
}

export function enqueue(
  queue: string,
  options: Partial<EnqueueRequest> = {},
): Operation & { type: "enqueue" } {
  return {
    type: "enqueue",
    queue,
    value: bytes(""),
    id: "",
    delayMs: 0,
    priority: 0,
    orderingKey: "",
    backoff: null,
    keysIfUndelivered: [],
    ...options,
  };
}

export function grant(lease: bigint, ttlMs: number): Request {
  return { type: "grant", lease, ttlMs };
}

export function compact(revision: number): Request {
  return { type: "compact", revision, raise: false };
}

export function changeUsers(change: UserChange): Request {
  return { type: "changeUsers", change };
}

/** Creates the user ann with the role r, and enables authentication. */
export function secure(permissions: readonly Permission[]): Request[] {
  return [
    changeUsers({ type: "addUser", user: "ann", password: "" }),
    changeUsers({ type: "addRole", role: "r" }),
    ...permissions.map((permission) =>
      changeUsers({ type: "grantPermission", role: "r", permission })
    ),
    changeUsers({ type: "grantRole", user: "ann", role: "r" }),
    changeUsers({ type: "enableAuth", secret: "secret", addRoot: true }),
  ];
}

/** Applies the next log entry. `timeMs` is both the log time and the time of day. */
export function applyEntry(
  store: Store,
  requests: readonly (Request | [WriteId, Request])[],
  timeMs = 0,
  caller: Caller = ANONYMOUS,
): Applied {
  const commands = requests.map((one, id) => {
    const [writeId, request] = Array.isArray(one) ? one : [null, one];
    return { origin: 1, id, caller, writeId, request };
  });
  const index = store.appliedIndex + 1;
  return applyAtOnce(store, {
    index,
    term: 1,
    batch: { timeMs, wallTimeMs: timeMs, commands },
  });
}

/** Applies a log entry that only raises the cluster version. */
export function raiseVersion(store: Store, clusterVersion: number): void {
  const { timeMs, wallTimeMs, appliedIndex } = store;
  const batch = { timeMs, wallTimeMs, clusterVersion, commands: [] };
  applyAtOnce(store, { index: appliedIndex + 1, term: 1, batch });
}

/** Applies a log entry with one request, and returns its result. */
export function applyOne(store: Store, request: Request): Result {
  return applyEntry(store, [request]).results[0]!.result;
}

/** Runs a prediction of the growth of indexes to its end. */
export function predicted(prediction: Prediction | null): GrowthOf {
  return prediction === null ? noGrowth : allSteps(prediction());
}

/** Returns "ok" or the error code. */
export function outcome(result: Result): string {
  return result.type === "error" ? result.code : "ok";
}

/** The versions in a step of a restore. */
export function encodeVersions(versions: readonly BackupVersion[]): Uint8Array {
  return encodeBlocks(pack(versions));
}

/** More rows than any test has. SQLite refuses an infinite limit. */
const ROWS_MAX = 2 ** 30;

/** The steps that copy the rows of a store, with one version in each block. */
export function restoreSteps(
  { rows, store }: { rows: Rows; store: Store },
  { id, revision }: { id: string; revision: number },
): RestoreStep[] {
  const versions = rows.scanVersions(1, Infinity).map(({ position }) => ({
    value: encodeVersions([rows.readVersion(position)]),
    leases: [],
    messages: [],
  }));
  const leases = rows.leases(null, ROWS_MAX).filter(({ lease }) =>
    isLease(lease)
  ).map((row) => ({
    ...row,
    remainingMs: row.deadlineMs - store.state.timeMs,
  }));
  const value = new Uint8Array(0);
  const messages = rows.messages.heads(0, ROWS_MAX).map((head) => ({
    head,
    body: head.bodyBytes ? rows.messages.readPart(head.number, "body") : value,
    note: head.noteBytes ? rows.messages.readPart(head.number, "note") : value,
  }));
  // Each step derives the entries of at least one record, and further steps do no harm.
  const derivations = Array(
    store.usage.contents.indexes ? store.keys.count(ALL, 0) + 1 : 0,
  )
    .fill({ value, leases: [], messages: [], derivesEntries: true });
  const blocks = [
    ...versions,
    ...derivations,
    ...messages.length > 0 ? [{ value, leases: [], messages }] : [],
    { value, leases, messages: [] },
  ];
  return [
    { type: "begin", id, revision, databases: [] },
    ...blocks.map((
      contents,
      block,
    ) => ({ type: "load", id, block, ...contents } as const)),
    {
      type: "commit",
      id,
      blocks: blocks.length,
      databases: [],
      users: [],
      secret: "",
      quota: null,
    },
  ];
}

/** One batch of the delete of a range; by default the first. */
export function delBatch(range: Range, sinceRevision = 0) {
  return { ...delRange(range), batch: { sinceRevision, requiresRead: false } };
}

/** The batch that follows a batch of `range` with this result; null if none does. */
export function nextBatch(range: Range, result: Result) {
  if (result.type !== "delete" || !result.batch?.more) return null;
  const { next: start, sinceRevision } = result.batch;
  return delBatch({ ...range, start }, sinceRevision);
}
