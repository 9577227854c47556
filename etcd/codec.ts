/**
 * Hand-written codecs for etcd's most frequent and its largest messages: puts, and all responses
 * with many entries. They write the types of the store directly, whereas proto-loader's codecs create
 * several objects for each entry. proto-loader's codec, here called the fallback, handles puts with
 * options and all malformed messages.
 *
 * @module
 */

import { AssertionError } from "../base/errors.ts";
import { BYTES_PER_STEP, KEYS_PER_STEP } from "../store/range_read.ts";
import type { Steps } from "../base/scheduler.ts";
import { type Pieces, toBuffer } from "../base/bytes.ts";
import type * as grpc from "@grpc/grpc-js";
import { Buffer } from "node:buffer";
import { Reader, Writer } from "../base/protobuf.ts";
import { finish, readOrNull } from "../grpc/codec.ts";
import type { StoredEntry } from "../store/command.ts";
import {
  entryBytes,
  type OperationResult,
  type ResultOf,
} from "../store/result.ts";
import type { WatchEvent } from "../store.ts";
import type { WirePut } from "./convert.ts";
import type { EtcdHeader } from "./handler.ts";

// Tags: the number of a field × 8 + its wire type.
const KEY = 1 << 3 | 2;
const VALUE = 2 << 3 | 2;

const EMPTY: Buffer = Buffer.alloc(0);
const writer = new Writer();
/** Separate, so that small responses don't keep the buffers of large ones in memory. */
const largeWriter = new Writer();

/** A `RangeResponse` message. */
export type RangeResponse = {
  readonly header: EtcdHeader;
  /** The result of {@linkcode encodeEntries}. */
  readonly kvs: Pieces;
  readonly more: boolean;
  readonly count: number;
};

/** A `WatchResponse` message. Omitted fields have their defaults. */
export interface WatchResponse {
  readonly header: EtcdHeader;
  readonly watch_id: string;
  readonly created?: boolean;
  readonly canceled?: boolean;
  readonly compact_revision?: number;
  readonly cancel_reason?: string;
  readonly fragment?: boolean;
  readonly events?: readonly WatchEvent[];
}

type Method = grpc.MethodDefinition<unknown, unknown>;

/** The services `KV` and `Watch` of `etcdserverpb` with these codecs; others as they are. */
export function withFastCodecs(
  service: grpc.ServiceDefinition,
): grpc.ServiceDefinition {
  const { Put, Range, Watch, Txn, DeleteRange } = service;
  const fast: Record<string, Method> = {};
  if (Put) fast["Put"] = withPutCodec(Put);
  const responseSerialize = encodeResult as Method["responseSerialize"];
  if (Txn) fast["Txn"] = { ...Txn, responseSerialize };
  if (DeleteRange) fast["DeleteRange"] = { ...DeleteRange, responseSerialize };
  if (Range) {
    const encode = (response: unknown) =>
      encodeRange(response as RangeResponse) as unknown as Buffer; // dkv's server takes pieces.
    fast["Range"] = { ...Range, responseSerialize: encode };
  }
  if (Watch) {
    const encode = (response: unknown) =>
      encodeWatch(response as WatchResponse);
    fast["Watch"] = { ...Watch, responseSerialize: encode };
  }
  return { ...service, ...fast };
}

function withPutCodec(method: Method): Method {
  return {
    ...method,
    requestDeserialize: (bytes) =>
      readOrNull(readPut, bytes) ?? method.requestDeserialize(bytes),
    responseSerialize: (response) => {
      const { header, prev_kv } = response as {
        header: EtcdHeader;
        prev_kv: unknown;
      };
      if (prev_kv !== null) return method.responseSerialize(response);
      writer.reset();
      writeHeader(writer, header);
      return finish(writer);
    },
  };
}

function writeHeader(writer: Writer, header: EtcdHeader): void {
  const opened = writer.open(1);
  writer.bigint(1, signed(header.cluster_id));
  writer.bigint(2, signed(header.member_id));
  writer.int64(3, Number(header.revision));
  writer.int64(4, Number(header.raft_term));
  writer.close(opened);
}

// ------------------------------------------------------------------ Range and Watch

/** Encodes entries as the field `kvs` of a `RangeResponse`. */
export function* encodeEntries(entries: readonly StoredEntry[]): Steps<Pieces> {
  const pieces: Uint8Array[] = [];
  for (let start = 0, end = 0; start < entries.length; start = end) {
    if (start > 0) yield;
    const endMax = Math.min(entries.length, start + KEYS_PER_STEP);
    let bytes = 0;
    while (end < endMax && bytes < BYTES_PER_STEP) {
      bytes += entryBytes(entries[end++]!);
    }
    largeWriter.reset(bytes);
    for (let at = start; at < end; at++) writeEntry(2, entries[at]!);
    pieces.push(largeWriter.finish());
  }
  return pieces;
}

function encodeRange({ header, kvs, more, count }: RangeResponse): Pieces {
  writer.reset();
  writeHeader(writer, header);
  writer.bool(3, more);
  writer.nonzero(4, count);
  // The fields of a message can be in any order.
  return [writer.finish(), ...kvs];
}

function encodeWatch(response: WatchResponse): Buffer {
  const { events = [] } = response;
  const to = events.length === 0 ? writer : largeWriter;
  to.reset();
  writeHeader(to, response.header);
  if (response.watch_id !== "0") to.bigint(2, BigInt(response.watch_id));
  to.bool(3, response.created ?? false);
  to.bool(4, response.canceled ?? false);
  to.nonzero(5, response.compact_revision ?? 0);
  to.nonempty(6, response.cancel_reason ?? "");
  to.bool(7, response.fragment ?? false);
  for (const event of events) writeEvent(event);
  return finish(to);
}

function writeEvent(event: WatchEvent): void {
  const { previous } = event;
  const bytes = entryBytes(event) + (previous ? entryBytes(previous) : 0);
  const opened = largeWriter.open(11, bytes);
  largeWriter.nonzero(1, event.type === "put" ? 0 : 1);
  writeEntry(2, event);
  if (previous !== null) writeEntry(3, previous);
  largeWriter.close(opened);
}

/** Writes a `KeyValue` message. As in etcd, empty fields are absent. */
function writeEntry(field: number, entry: StoredEntry): void {
  const { key, value, lease } = entry;
  const opened = largeWriter.open(field, entryBytes(entry));
  largeWriter.latin1(1, key);
  largeWriter.nonzero(2, entry.createRevision);
  largeWriter.nonzero(3, entry.modRevision);
  largeWriter.nonzero(4, entry.version);
  if (value.length > 0) largeWriter.bytes(5, value);
  if (lease !== 0n) largeWriter.bigint(6, lease);
  largeWriter.close(opened);
}

// ------------------------------------------------------------------ DeleteRange and Txn

/** The fields of the message `ResponseOp`. */
const RESULT_FIELDS: Partial<Record<OperationResult["type"], number>> = {
  range: 1,
  put: 2,
  atomic: 2,
  delete: 3,
  transact: 4,
};

/** As in etcd, operations report the revision before their transaction until one changes something. */
interface Revisions {
  current: number;
  readonly last: number;
}

function encodeResult(
  { header, result }: {
    header: EtcdHeader;
    result: ResultOf<"delete" | "transact">;
  },
): Buffer {
  const { revision: last } = result;
  largeWriter.reset();
  writeHeader(largeWriter, header);
  writeResult(result, { current: hasChanged(result) ? last - 1 : last, last });
  return finish(largeWriter);
}

/** Writes the fields of the response to an operation, except the header. */
function writeResult(result: OperationResult, revisions: Revisions): void {
  switch (result.type) {
    case "put":
    case "atomic":
      if (result.previous !== null) writeEntry(2, result.previous);
      return;
    case "delete":
      largeWriter.nonzero(2, result.deleted);
      return result.previous.forEach((entry) => writeEntry(3, entry));
    case "range":
      for (const entry of result.entries) writeEntry(2, entry);
      largeWriter.bool(3, result.more);
      return largeWriter.nonzero(4, result.count);
    case "transact":
      largeWriter.bool(2, result.succeeded);
      for (const part of result.results) writeResponseOp(part, revisions);
  }
}

/** As in etcd, its header has only the revision, and that of a nested transaction is empty. */
function writeResponseOp(result: OperationResult, revisions: Revisions): void {
  const field = RESULT_FIELDS[result.type];
  if (field === undefined) {
    throw new AssertionError(`etcd's API has no operation ${result.type}`);
  }
  const outer = largeWriter.open(3);
  const inner = largeWriter.open(field);
  const header = largeWriter.open(1);
  if (result.type !== "transact") {
    if (hasChanged(result)) revisions.current = revisions.last;
    largeWriter.int64(3, revisions.current);
  }
  largeWriter.close(header);
  writeResult(result, revisions);
  largeWriter.close(inner);
  largeWriter.close(outer);
}

function hasChanged(result: OperationResult): boolean {
  switch (result.type) {
    case "put":
    case "atomic":
      return true;
    case "delete":
      return result.deleted > 0;
    case "transact":
      return result.results.some(hasChanged);
    case "get":
    case "list":
    case "range":
      return false;
  }
}

// ------------------------------------------------------------------ parts of messages

/** Creates the same object as proto-loader; null if the put has options. */
function readPut(bytes: Buffer): WirePut | null {
  const reader = new Reader(bytes);
  let key: Buffer = EMPTY;
  let value: Buffer = EMPTY;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === KEY) key = toBuffer(reader.bytes());
    else if (tag === VALUE) value = toBuffer(reader.bytes());
    else return null;
  }
  return {
    key,
    value,
    lease: "0",
    prev_kv: false,
    ignore_value: false,
    ignore_lease: false,
  };
}

/** The last ids, which are the same in all responses of a node, as numbers. */
const ids = new Map<string, bigint>();

/** An unsigned 64-bit number as the signed one with the same bits. */
function signed(text: string): bigint {
  let id = ids.get(text);
  if (id === undefined) {
    if (ids.size >= 16) ids.clear();
    ids.set(text, id = BigInt.asIntN(64, BigInt(text)));
  }
  return id;
}
