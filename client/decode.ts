/**
 * Decodes the response messages of `proto/kvstore.proto`.
 *
 * Results of operations, pages and events are read by hand, because they are frequent.
 * Unknown fields are skipped, so newer nodes can add fields.
 *
 * @module
 */

import { DkvError, isErrorCode } from "../base/errors.ts";
import type { Reader } from "../base/protobuf.ts";
import { decodeResponse, responseReader } from "./messages.ts";
import {
  type Change,
  changeOf,
  type DeleteResult,
  Entry,
  type ModifyResult,
  type NodeStatus,
  type OperationResult,
  type PutResult,
  type TransactResult,
} from "./result.ts";

/** A decoded `ListResponse`: one page of a list. */
export interface ListPage {
  readonly revision: number;
  /** The number of entries. */
  readonly count: number;
  readonly more: boolean;
  /**
   * Decodes the entries one by one, so that each becomes garbage right away. A whole page of them
   * would live long enough to be promoted to V8's old generation, which is far more expensive to
   * collect.
   */
  readonly entries: () => Iterable<Entry>;
}

/** A decoded `WatchResponse`. */
export type WatchResponse =
  | {
    type: "created";
    fromRevision: number;
    clusterId: string;
    /** The revision of the store when the watch was opened. */
    revision: number;
  }
  | { type: "events"; changes: Change[]; throughRevision: number }
  | { type: "cancelled"; error: DkvError | null; compactRevision: number };

/** The result of a pipelined operation; which one depends on the operation. */
export type PipelineResult =
  | PutResult
  | DeleteResult
  | TransactResult
  | { readonly entry: Entry | null };

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const NO_BYTES = new Uint8Array(0);

/**
 * Decodes a `PipelineResponse` and calls `settle` for each result. Returns the node id of the
 * leader, or "" if the node doesn't know of one.
 */
export function decodePipelineResponse(
  bytes: Uint8Array,
  settle: (id: number, result: PipelineResult | DkvError) => void,
): string {
  const reader = responseReader(bytes);
  let leader = "";
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === MESSAGE_1) {
      leader = reader.message(readLeader);
      continue;
    }
    if (tag !== MESSAGE_2) {
      reader.skip(tag);
      continue;
    }
    const outer = reader.enter();
    let id = 0;
    let result: PipelineResult | DkvError | null = null;
    for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
      if (tag === NUMBER_1) id = reader.uint64();
      else if (tag === MESSAGE_2) result = reader.message(readError);
      else if (tag === MESSAGE_3) result = reader.message(readPut);
      else if (tag === MESSAGE_4) result = reader.message(readGet);
      else if (tag === MESSAGE_5) result = reader.message(readDelete);
      // An `AtomicWriteResponse` has the fields of a `TransactResponse`, without results.
      else if (tag === MESSAGE_6 || tag === MESSAGE_7) {
        result = reader.message(readTransact);
      } else reader.skip(tag);
    }
    reader.leave(outer);
    settle(id, result ?? reader.malformed("a result is empty"));
  }
  return leader;
}

/** Returns the leader that a `Header` names. */
function readLeader(reader: Reader): string {
  let leader = "";
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === MESSAGE_3) leader = decoder.decode(reader.bytes());
    else reader.skip(tag);
  }
  return leader;
}

/** The first field of every response. */
interface Header {
  readonly nodeId: string;
  readonly revision: number;
}

/** Decodes a `ListResponse`. */
export function decodeListResponse(bytes: Uint8Array): ListPage {
  const reader = responseReader(bytes);
  let revision = 0;
  let count = 0;
  let more = false;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === NUMBER_2) revision = reader.uint64();
    else if (tag === NUMBER_4) more = reader.bool();
    else {
      if (tag === MESSAGE_3) count++;
      reader.skip(tag);
    }
  }
  return { revision, count, more, entries: () => readEntries(bytes) };
}

function* readEntries(bytes: Uint8Array): Generator<Entry, void, undefined> {
  const reader = responseReader(bytes);
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === MESSAGE_3) yield reader.message(readEntry);
    else reader.skip(tag);
  }
}

/** Decodes a `WatchResponse`; null if this version of the client doesn't know its type. */
export function decodeWatchResponse(bytes: Uint8Array): WatchResponse | null {
  const reader = responseReader(bytes);
  let response: WatchResponse | null = null;
  let header: Uint8Array = NO_BYTES;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === MESSAGE_1) header = reader.bytes();
    else if (tag === MESSAGE_3) {
      const { revision } = decodeResponse<Header>("Header", header);
      const created: { fromRevision: number; clusterId: string } =
        decodeResponse("WatchCreated", reader.bytes());
      response = { type: "created", ...created, revision };
    } else if (tag === MESSAGE_4) response = reader.message(readEvents);
    else if (tag === MESSAGE_5) response = reader.message(readCancelled);
    else reader.skip(tag);
  }
  return response;
}

/** Decodes a `StatusResponse`. */
export function decodeStatus(bytes: Uint8Array): NodeStatus {
  const { header, ...status }: NodeStatus & { header: Header | null } =
    decodeResponse("StatusResponse", bytes);
  const { nodeId = "", revision = 0 } = header ?? {};
  return { ...status, nodeId, revision };
}

/** Decodes a `KeepAliveResponse`. @throws {DkvError} the error in it. */
export function decodeKeepAlive(bytes: Uint8Array): { ttlMs: number } {
  const { ttlMs, error } = decodeResponse<
    { ttlMs: number; error: { code: string; message: string } | null }
  >("KeepAliveResponse", bytes);
  if (error !== null) throw wireError(error.code, error.message);
  return { ttlMs };
}

/** Decodes a `TimeToLiveResponse`. */
export function decodeTimeToLive(
  bytes: Uint8Array,
): { ttlMs: number; remainingMs: number; keys: Uint8Array[] } {
  const { grantedTtlMs, remainingMs, keys } = decodeResponse<
    { grantedTtlMs: number; remainingMs: number; keys: Uint8Array[] }
  >("TimeToLiveResponse", bytes);
  return {
    ttlMs: grantedTtlMs,
    remainingMs,
    keys: keys.map((key) => key.slice()),
  };
}

/** Creates the error that a node sent. */
export function wireError(code: string, message: string): DkvError {
  if (isErrorCode(code)) return new DkvError(code, message);
  return new DkvError("INTERNAL", `${message} (unknown code ${code})`);
}

// ------------------------------------------------------------------ messages

const NUMBER_1 = 1 << 3;
const NUMBER_2 = 2 << 3;
const NUMBER_3 = 3 << 3;
const NUMBER_4 = 4 << 3;
const NUMBER_5 = 5 << 3;
const NUMBER_6 = 6 << 3;
const MESSAGE_1 = 1 << 3 | 2;
const MESSAGE_2 = 2 << 3 | 2;
const MESSAGE_3 = 3 << 3 | 2;
const MESSAGE_4 = 4 << 3 | 2;
const MESSAGE_5 = 5 << 3 | 2;
const MESSAGE_6 = 6 << 3 | 2;
const MESSAGE_7 = 7 << 3 | 2;

function readError(reader: Reader): DkvError {
  let code = "";
  let message = "";
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === MESSAGE_1) code = decoder.decode(reader.bytes());
    else if (tag === MESSAGE_2) message = decoder.decode(reader.bytes());
    else reader.skip(tag);
  }
  return wireError(code, message);
}

function readPut(reader: Reader): PutResult {
  let revision = 0;
  let version = 0;
  let previous: Entry | null = null;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === NUMBER_2) revision = reader.uint64();
    else if (tag === NUMBER_3) version = reader.uint64();
    else if (tag === MESSAGE_4) previous = reader.message(readEntry);
    else reader.skip(tag);
  }
  return { revision, version, previous };
}

function readGet(reader: Reader): { entry: Entry | null } {
  let entry: Entry | null = null;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === MESSAGE_2) entry = reader.message(readEntry);
    else reader.skip(tag);
  }
  return { entry };
}

function readDelete(reader: Reader): DeleteResult {
  let revision = 0;
  let deleted = 0;
  const previous: Entry[] = [];
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === NUMBER_2) revision = reader.uint64();
    else if (tag === NUMBER_3) deleted = reader.uint64();
    else if (tag === MESSAGE_4) previous.push(reader.message(readEntry));
    else reader.skip(tag);
  }
  return { revision, deleted, previous };
}

function readTransact(reader: Reader): TransactResult {
  let revision = 0;
  let succeeded = false;
  const results: OperationResult[] = [];
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === NUMBER_2) revision = reader.uint64();
    else if (tag === NUMBER_3) succeeded = reader.bool();
    else if (tag === MESSAGE_4) {
      results.push(reader.message(readOperationResult));
    } else reader.skip(tag);
  }
  return { revision, succeeded, results };
}

function readOperationResult(reader: Reader): OperationResult {
  let result: OperationResult | null = null;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === MESSAGE_1) {
      result = { type: "put", ...reader.message(readPut) };
    } else if (tag === MESSAGE_2) {
      result = { type: "get", ...reader.message(readGet) };
    } else if (tag === MESSAGE_3) {
      result = { type: "delete", ...reader.message(readDelete) };
    } else if (tag === MESSAGE_4) {
      result = reader.message(readListResult);
    } else if (tag === MESSAGE_5) {
      result = { type: "modify", ...reader.message(readModify) };
    } else reader.skip(tag);
  }
  if (result === null) throw reader.malformed("an operation's result is empty");
  return result;
}

function readModify(reader: Reader): ModifyResult {
  let revision = 0;
  let version = 0;
  let value: Uint8Array = NO_BYTES;
  let previous: Entry | null = null;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === NUMBER_2) revision = reader.uint64();
    else if (tag === NUMBER_3) version = reader.uint64();
    else if (tag === MESSAGE_4) value = reader.copy();
    else if (tag === MESSAGE_5) previous = reader.message(readEntry);
    else reader.skip(tag);
  }
  return { revision, version, value, previous };
}

function readListResult(
  reader: Reader,
): Extract<OperationResult, { type: "list" }> {
  let more = false;
  const entries: Entry[] = [];
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === MESSAGE_3) entries.push(reader.message(readEntry));
    else if (tag === NUMBER_4) more = reader.bool();
    else reader.skip(tag);
  }
  return { type: "list", entries, more };
}

function readEntry(reader: Reader): Entry {
  let keyBytes: Uint8Array = NO_BYTES;
  let value: Uint8Array = NO_BYTES;
  let createRevision = 0;
  let modRevision = 0;
  let version = 0;
  let lease = 0n;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    // Copies, so that an entry that a program keeps doesn't keep the whole message in memory.
    if (tag === MESSAGE_1) keyBytes = reader.copy();
    else if (tag === MESSAGE_2) value = reader.copy();
    else if (tag === NUMBER_3) createRevision = reader.uint64();
    else if (tag === NUMBER_4) modRevision = reader.uint64();
    else if (tag === NUMBER_5) version = reader.uint64();
    else if (tag === NUMBER_6) lease = reader.bigint();
    else reader.skip(tag);
  }
  return new Entry({
    keyBytes,
    value,
    createRevision,
    modRevision,
    version,
    lease,
  });
}

function readEvents(reader: Reader): WatchResponse {
  const changes: Change[] = [];
  let throughRevision = 0;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === MESSAGE_1) changes.push(reader.message(readChange));
    else if (tag === NUMBER_2) throughRevision = reader.uint64();
    else reader.skip(tag);
  }
  return { type: "events", changes, throughRevision };
}

function readChange(reader: Reader): Change {
  let deleted = false;
  let entry: Entry | null = null;
  let previous: Entry | null = null;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === NUMBER_1) deleted = reader.uint64() !== 0;
    else if (tag === MESSAGE_2) entry = reader.message(readEntry);
    else if (tag === MESSAGE_3) previous = reader.message(readEntry);
    else reader.skip(tag);
  }
  if (entry === null) throw reader.malformed("a change is empty");
  return changeOf({
    type: deleted ? "delete" : "put",
    keyBytes: entry.keyBytes,
    revision: entry.modRevision,
    entry: deleted ? null : entry,
    previous,
  });
}

function readCancelled(reader: Reader): WatchResponse {
  let error: DkvError | null = null;
  let compactRevision = 0;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === MESSAGE_1) error = reader.message(readError);
    else if (tag === NUMBER_2) compactRevision = reader.uint64();
    else reader.skip(tag);
  }
  return { type: "cancelled", error, compactRevision };
}
