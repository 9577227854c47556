/**
 * Hand-written codecs for etcd's most frequent and its largest messages: puts, ranges, and all responses
 * with many entries. They write the types of the store directly, whereas proto-loader's codecs create
 * several objects for each entry. proto-loader's codec, here called the fallback, handles requests with
 * options and all malformed messages.
 *
 * @module
 */

import { AssertionError } from "../../base/errors.ts";
import { sendOnlyOnce } from "../../base/buffer_pool.ts";
import type { EntryMeta, RangeQuery } from "../../store/range.ts";
import {
  KEYS_PER_STEP,
  PAGE_BYTES,
  type RangeReader,
  type Selection,
} from "../../store/range_read.ts";
import type { Steps } from "../../base/scheduler.ts";
import {
  type Encoded,
  type LazyBytes,
  lengthOf,
  type Parts,
  type Pieces,
  toBuffer,
} from "../../base/bytes.ts";
import type * as grpc from "@grpc/grpc-js";
import { Buffer } from "node:buffer";
import { Reader, varintBytes, Writer } from "../../base/protobuf.ts";
import { finish, readOrNull } from "../grpc/codec.ts";
import type { StoredEntry } from "../../store/command.ts";
import {
  entryBytes,
  type OperationResult,
  type ResultOf,
  sumBytes,
} from "../../store/result.ts";
import type { WatchEvent } from "../../store.ts";
import type { WirePut, WireRange } from "./convert.ts";
import type { EtcdHeader } from "./handler.ts";

// Tags: the number of a field × 8 + its wire type.
const KEY = 1 << 3 | 2;
const VALUE = 2 << 3 | 2;
const RANGE_END = 2 << 3 | 2;
const SERIALIZABLE = 7 << 3;

const EMPTY: Buffer = Buffer.alloc(0);
const writer = new Writer();
/** Separate, so that small responses don't keep the buffers of large ones in memory. */
const largeWriter = new Writer();
const idWriter = new Writer();

/** The response of a handler that has encoded its message. */
export type EncodedResponse = { readonly encoded: Encoded };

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

/** The services `KV`, `Lease` and `Watch` of `etcdserverpb` with these codecs; others as they are. */
export function withFastCodecs(
  service: grpc.ServiceDefinition,
): grpc.ServiceDefinition {
  const { Put, Range, Watch } = service;
  const fast: Record<string, Method> = {};
  if (Put) fast["Put"] = withPutCodec(Put);
  // Unlike that of grpc-js, dkv's server takes pieces and streams.
  const responseSerialize = (response: unknown) =>
    (response as EncodedResponse).encoded as unknown as Buffer;
  for (const name of ["Range", "RangeStream", "Txn", "DeleteRange"]) {
    if (service[name]) fast[name] = { ...service[name], responseSerialize };
  }
  if (Range) {
    fast["Range"]!.requestDeserialize = (bytes) =>
      readOrNull(readRange, bytes) ?? Range.requestDeserialize(bytes);
  }
  for (const name of ["LeaseLeases", "LeaseTimeToLive"]) {
    const method = service[name];
    if (method === undefined) continue;
    const encode = (
      response: { list?: Pieces },
    ) => [method.responseSerialize(response), ...response.list ?? []];
    fast[name] = {
      ...method,
      responseSerialize: encode as unknown as Method["responseSerialize"],
    };
  }
  if (Watch) {
    const encode = (response: unknown) =>
      encodeWatch(response as WatchResponse) as unknown as Buffer;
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
  writer.raw(idFields(header));
  writer.int64(3, Number(header.revision));
  writer.int64(4, Number(header.raft_term));
  writer.close(opened);
}

// ------------------------------------------------------------------ Range and Watch

/**
 * Lays out a `RangeResponse`. Each of its pieces is a valid `RangeResponse` by itself. For
 * `RangeStream`, the header is in the last one.
 */
export function* rangeLayout(
  query: RangeQuery,
  { ranges, header, isStream }: {
    ranges: RangeReader;
    header: EtcdHeader;
    isStream: boolean;
  },
): Steps<Parts> {
  const selection = yield* ranges.select(query, keyValueBytes);
  writer.reset();
  writeHeader(writer, header);
  const first = isStream ? [] : [writer.finish()];
  writer.bool(3, selection.more);
  writer.nonzero(4, selection.count);
  return [...first, lazyEntries(2, selection), writer.finish()];
}

/** Encodes the `RangeResponse` for one key. */
export function encodeKeyResponse(
  header: EtcdHeader,
  entry: StoredEntry | null,
): Pieces {
  largeWriter.reset();
  writeHeader(largeWriter, header);
  if (entry !== null) {
    writeEntry(2, entry);
    largeWriter.int64(4, 1);
  }
  return [largeWriter.finish()];
}

/** Makes a `RangeStreamResponse` of pieces of {@linkcode rangeLayout}. */
export function encodeRangeChunk(pieces: Pieces): Pieces {
  return nested(1, pieces);
}

function lazyEntries(field: number, { bytes, pages }: Selection): LazyBytes {
  const encode = (page: readonly StoredEntry[]) => encodeEntries(field, page);
  return { length: bytes, pieces: () => pages().map(encode) };
}

function encodeEntries(
  field: number,
  entries: readonly StoredEntry[],
): Uint8Array {
  largeWriter.reset(sumBytes(entries));
  for (const entry of entries) writeEntry(field, entry);
  return sendOnlyOnce(largeWriter.finish());
}

/** Makes a field of a message. */
function nested<Part extends Parts[number]>(
  field: number,
  parts: readonly Part[],
): (Part | Uint8Array)[] {
  return [fields(() => writer.head(field, lengthOf(parts))), ...parts];
}

/** The bytes that `write` gives to `writer`. */
function fields(write: () => void): Uint8Array {
  writer.reset();
  write();
  return writer.finish();
}

/** The exact size of the field that {@linkcode writeEntry} writes for an existing key. */
function keyValueBytes(meta: EntryMeta, valueBytes: number): number {
  const { key, createRevision, modRevision, version, lease } = meta;
  const leaseBits = lease === 0n
    ? 0
    : BigInt.asUintN(64, lease).toString(2).length;
  return fieldBytes(
    fieldBytes(key.length) + 1 + varintBytes(createRevision) +
      1 + varintBytes(modRevision) + 1 + varintBytes(version) +
      (valueBytes === 0 ? 0 : fieldBytes(valueBytes)) +
      (leaseBits === 0 ? 0 : 1 + Math.ceil(leaseBits / 7)),
  );
}

/** The size of a field with its tag and its length. */
function fieldBytes(length: number): number {
  return 1 + varintBytes(length) + length;
}

function encodeWatch(response: WatchResponse): Pieces {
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
  // One revision can have any size, and a single buffer would be copied each time it grows.
  const pieces: Uint8Array[] = [];
  let bytes = 0;
  for (const event of events) {
    bytes += writeEvent(event);
    if (bytes < PAGE_BYTES) continue;
    pieces.push(to.finish());
    bytes = 0;
  }
  return [...pieces, to.finish()];
}

/** Returns its approximate size. */
function writeEvent(event: WatchEvent): number {
  const { previous } = event;
  const bytes = entryBytes(event) + (previous ? entryBytes(previous) : 0);
  const opened = largeWriter.open(11, bytes);
  largeWriter.nonzero(1, event.type === "put" ? 0 : 1);
  writeEntry(2, event);
  if (previous !== null) writeEntry(3, previous);
  largeWriter.close(opened);
  return bytes;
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

interface ResultContext {
  readonly ranges: RangeReader;
  /** As in etcd, operations report the revision before their transaction until one changes something. */
  revision: number;
  readonly lastRevision: number;
}

/** Lays out a `TxnResponse` or a `DeleteRangeResponse`. */
export function* resultLayout(
  result: ResultOf<"delete" | "transact">,
  { ranges, header }: { ranges: RangeReader; header: EtcdHeader },
): Steps<Parts> {
  const { revision: lastRevision } = result;
  const revision = hasChanged(result) ? lastRevision - 1 : lastRevision;
  return [
    fields(() => writeHeader(writer, header)),
    ...yield* resultFields(result, { ranges, revision, lastRevision }),
  ];
}

/** The fields of the response to an operation, except the header. */
function* resultFields(
  result: OperationResult,
  context: ResultContext,
): Steps<Parts> {
  const selection = result.deferred &&
    (yield* context.ranges.select(result.deferred, keyValueBytes));
  const entries = (field: number, known: readonly StoredEntry[]) =>
    selection ? lazyEntries(field, selection) : encodeEntries(field, known);
  switch (result.type) {
    case "put":
    case "atomic":
      return [entries(2, result.previous === null ? [] : [result.previous])];
    case "delete":
      return [
        fields(() => writer.nonzero(2, result.deleted)),
        entries(3, result.previous),
      ];
    case "range": {
      const { more, count } = selection ?? result;
      const last = fields(() => {
        writer.bool(3, more);
        writer.nonzero(4, count);
      });
      return [entries(2, result.entries), last];
    }
    case "transact": {
      const parts: Parts[] = [[fields(() => writer.bool(2, result.succeeded))]];
      for (const one of result.results) {
        parts.push(yield* responseOp(one, context));
      }
      return parts.flat();
    }
    default:
      throw new AssertionError(`etcd's API has no operation ${result.type}`);
  }
}

/** As in etcd, its header has only the revision, and that of a nested transaction is empty. */
function* responseOp(
  result: OperationResult,
  context: ResultContext,
): Steps<Parts> {
  const header = fields(() => {
    const opened = writer.open(1);
    if (result.type !== "transact") {
      if (hasChanged(result)) context.revision = context.lastRevision;
      writer.int64(3, context.revision);
    }
    writer.close(opened);
  });
  const parts = [header, ...yield* resultFields(result, context)];
  return nested(3, nested(RESULT_FIELDS[result.type]!, parts));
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

// ------------------------------------------------------------------ Lease
// A handler returns the last field of its response as `list`, because it can have a million elements.

/** Encodes the field `leases` of a `LeaseLeasesResponse`. */
export function encodeLeaseIds(ids: readonly bigint[]): Steps<Pieces> {
  return encodeList(ids, (id) => {
    const opened = largeWriter.open(2);
    largeWriter.bigint(1, id);
    largeWriter.close(opened);
  });
}

/** Encodes the field `keys` of a `LeaseTimeToLiveResponse`. */
export function encodeLeaseKeys(keys: readonly string[]): Steps<Pieces> {
  return encodeList(keys, (key) => largeWriter.latin1(5, key));
}

function* encodeList<T>(
  all: readonly T[],
  write: (one: T) => void,
): Steps<Pieces> {
  const pieces: Uint8Array[] = [];
  for (let at = 0; at < all.length; at += KEYS_PER_STEP) {
    if (at > 0) yield;
    largeWriter.reset();
    all.slice(at, at + KEYS_PER_STEP).forEach(write);
    pieces.push(largeWriter.finish());
  }
  return pieces;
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

/** Creates the same object as proto-loader; null if the range has other options than `serializable`. */
function readRange(bytes: Buffer): WireRange | null {
  const reader = new Reader(bytes);
  let key: Buffer = EMPTY;
  let end: Buffer = EMPTY;
  let serializable = false;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === KEY) key = toBuffer(reader.bytes());
    else if (tag === RANGE_END) end = toBuffer(reader.bytes());
    else if (tag === SERIALIZABLE) serializable = reader.bool();
    else return null;
  }
  return {
    key,
    range_end: end,
    limit: "0",
    revision: "0",
    sort_order: "NONE",
    sort_target: "KEY",
    serializable,
    keys_only: false,
    count_only: false,
    min_mod_revision: "0",
    max_mod_revision: "0",
    min_create_revision: "0",
    max_create_revision: "0",
  };
}

/** The last ids, encoded. They are the same in all responses of a group, and take long to encode. */
let lastIds = { cluster_id: "", member_id: "", fields: EMPTY as Uint8Array };

function idFields({ cluster_id, member_id }: EtcdHeader): Uint8Array {
  if (cluster_id !== lastIds.cluster_id || member_id !== lastIds.member_id) {
    idWriter.reset();
    idWriter.bigint(1, BigInt(cluster_id));
    idWriter.bigint(2, BigInt(member_id));
    lastIds = { cluster_id, member_id, fields: idWriter.finish() };
  }
  return lastIds.fields;
}
