/**
 * Hand-written codecs for the most frequent messages: puts and gets, pages of `List` and events of
 * `Watch`. They read and write the types of the store directly, whereas proto-loader's codecs
 * create an object for each entry and convert each of its fields.
 *
 * Only _plain_ puts and gets are decoded here: those that have no fields besides key, value and TTL.
 * proto-loader's codec, here called the fallback, handles the others and all malformed messages.
 *
 * @module
 */

import { toBuffer } from "../../base/bytes.ts";
import { sendOnlyOnce } from "../../base/buffer_pool.ts";
import {
  type OperationResult,
  type ResultOf,
  sumBytes,
} from "../../store/result.ts";
import type { Buffer } from "node:buffer";
import { AssertionError, DkvError } from "../../base/errors.ts";
import { Reader, Writer } from "../../base/protobuf.ts";
import type { PutOperation, StoredEntry } from "../../store/command.ts";
import type { WatchEvent } from "../../store.ts";
import type { fromEntry, fromPut, WireGet, WirePut } from "./convert.ts";
import type { WireHeader } from "../server/handler.ts";

/** Decodes requests and encodes responses. */
export interface Codec<Request, Response> {
  decode(bytes: Buffer): Request;
  encode(response: Response): Uint8Array;
}

/** A `PutResponse` message. */
export type WirePutResponse =
  & { readonly header: WireHeader }
  & ReturnType<typeof fromPut>;

/** A `GetResponse` message. */
export interface WireGetResponse {
  readonly header: WireHeader;
  readonly entry: ReturnType<typeof fromEntry> | null;
}

/** A `ListResponse` message. */
export interface WireListResponse {
  readonly header: WireHeader;
  readonly revision: number;
  readonly entries: readonly StoredEntry[];
  readonly more: boolean;
}

/** A `WatchResponse` message with events. */
export interface WireWatchEvents {
  readonly header: WireHeader;
  /** Chosen by the client: any 64-bit integer, as a decimal string. */
  readonly watchId: string;
  readonly events: readonly WatchEvent[];
  readonly throughRevision: number;
}

// Tags: the number of a field × 8 + its wire type.
const KEY = 1 << 3 | 2;
const PUT_VALUE = 2 << 3 | 2;
const PUT_TTL_MS = 6 << 3;

const EMPTY: Uint8Array = new Uint8Array(0);

const writer = new Writer();
/** Separate, so that small responses don't keep the large buffers of pages in memory. */
const streamWriter = new Writer();

// ------------------------------------------------------------------ Put and Get

/** The codec of `Put`. The value of a decoded request is a view of the message. */
export function putCodec(
  fallback: Codec<WirePut, WirePutResponse>,
): Codec<WirePut, WirePutResponse> {
  return {
    decode: (bytes) => readOrNull(readPut, bytes) ?? fallback.decode(bytes),
    encode: (response) => {
      if (response.previous !== null) return fallback.encode(response);
      writer.reset();
      writeHeader(writer, response.header);
      writer.int64(2, response.revision);
      writer.int64(3, response.version);
      return finish(writer);
    },
  };
}

/** The codec of `Get`. */
export function getCodec(
  fallback: Codec<WireGet, WireGetResponse>,
): Codec<WireGet, WireGetResponse> {
  return {
    decode: (bytes) => readOrNull(readGet, bytes) ?? fallback.decode(bytes),
    encode: (response) => {
      const { header, entry } = response;
      if (entry !== null && entry.lease !== 0) return fallback.encode(response);
      writer.reset();
      writeHeader(writer, header);
      if (entry !== null) writeWireEntry(entry);
      return finish(writer);
    },
  };
}

/** Creates the same object as proto-loader. */
function readPut(bytes: Buffer): WirePut | null {
  const put = readPlainPut(new Reader(bytes));
  if (put === null) return null;
  const { key, value, ttlMs } = put;
  const wire = { key, value, lease: "0", returnPrevious: false, writeId: null };
  return ttlMs === undefined ? wire : { ...wire, ttlMs: ttlMs.toString() };
}

function readGet(bytes: Buffer): WireGet | null {
  return readPlainGet(new Reader(bytes));
}

function writeWireEntry(entry: ReturnType<typeof fromEntry>): void {
  const body = writer.open(2);
  writer.bytes(1, entry.key);
  writer.bytes(2, entry.value);
  writer.int64(3, entry.createRevision);
  writer.int64(4, entry.modRevision);
  writer.int64(5, entry.version);
  writer.close(body);
}

// ------------------------------------------------------------------ Delete and Transact

/** A response can have 100,000 entries, for which proto-loader would stop the node for too long. */
export function encodeResult(
  { header, result }: {
    header: WireHeader;
    result: ResultOf<"delete" | "transact">;
  },
): Buffer {
  writer.reset();
  writeHeader(writer, header);
  writeResult(writer, result, result.revision);
  return finish(writer);
}

/** The fields of the message `OperationResult`. */
const RESULT_FIELDS: Partial<Record<OperationResult["type"], number>> = {
  put: 1,
  get: 2,
  delete: 3,
  list: 4,
  atomic: 5,
};

/** Writes the fields of the response to an operation, except the header. */
export function writeResult(
  to: Writer,
  result: OperationResult,
  revision: number,
): void {
  if (result.type === "get") return writeEntry(to, 2, result.entry);
  to.int64(2, revision);
  switch (result.type) {
    case "put":
      to.int64(3, result.version);
      return writeEntry(to, 4, result.previous);
    case "delete":
      to.int64(3, result.deleted);
      return result.previous.forEach((entry) => writeEntry(to, 4, entry));
    case "list":
      for (const entry of result.entries) writeEntry(to, 3, entry);
      return to.bool(4, result.more);
    case "atomic":
      to.int64(3, result.entry.version);
      to.bytes(4, result.entry.value);
      return writeEntry(to, 5, result.previous);
    case "transact":
      to.bool(3, result.succeeded);
      for (const part of result.results) {
        const field = RESULT_FIELDS[part.type];
        if (field === undefined) {
          throw new AssertionError(
            `dkv's own API has no operation ${part.type}`,
          );
        }
        const outer = to.open(4);
        const inner = to.open(field);
        writeResult(to, part, revision);
        to.close(inner);
        to.close(outer);
      }
  }
}

// ------------------------------------------------------------------ List and Watch

export function encodeListResponse(response: WireListResponse): Buffer {
  streamWriter.reset(sumBytes(response.entries));
  writeHeader(streamWriter, response.header);
  writeResult(streamWriter, { ...response, type: "list" }, response.revision);
  return sendOnlyOnce(finish(streamWriter));
}

export function encodeWatchEvents(response: WireWatchEvents): Buffer {
  streamWriter.reset();
  writeHeader(streamWriter, response.header);
  writeWatchId(response.watchId);
  const opened = streamWriter.open(4);
  for (const event of response.events) writeEvent(event);
  writeNumber(2, response.throughRevision);
  streamWriter.close(opened);
  return finish(streamWriter);
}

function writeEvent(event: WatchEvent): void {
  const opened = streamWriter.open(1);
  writeNumber(1, event.type === "put" ? 0 : 1);
  const { previous } = event;
  writeEntry(streamWriter, 2, event);
  writeEntry(streamWriter, 3, previous);
  streamWriter.close(opened);
}

function writeWatchId(watchId: string): void {
  const number = Number(watchId);
  if (Number.isSafeInteger(number)) writeNumber(2, number);
  else streamWriter.bigint(2, BigInt(watchId));
}

/** Omits 0, as proto3 does. */
function writeNumber(field: number, value: number): void {
  if (value !== 0) streamWriter.int64(field, value);
}

// ------------------------------------------------------------------ parts of messages

/** Null if the bytes are malformed; the fallback then throws an error with the reason. */
export function readOrNull<From, T>(
  read: (from: From) => T,
  from: From,
): T | null {
  try {
    return read(from);
  } catch (error) {
    if (error instanceof DkvError) return null;
    throw error;
  }
}

/** Reads a `PutRequest`; null if it has other fields than a plain one. The value is a view. */
export function readPlainPut(reader: Reader): PutOperation | null {
  let key = "";
  let value = EMPTY;
  let ttlMs: number | undefined;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === KEY) key = reader.latin1();
    else if (tag === PUT_VALUE) value = reader.bytes();
    else if (tag === PUT_TTL_MS) ttlMs = reader.int64();
    else return null;
  }
  const put = {
    type: "put",
    key,
    value,
    lease: 0n,
    returnPrevious: false,
  } as const;
  return ttlMs === undefined ? put : { ...put, ttlMs };
}

/** Reads a `GetRequest`; null if it has fields besides the key. */
export function readPlainGet(reader: Reader): WireGet | null {
  let key = "";
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === KEY) key = reader.latin1();
    else return null;
  }
  return { key, revision: 0, serializable: false };
}

/** Writes the header, which is field 1 of every response. */
export function writeHeader(
  writer: Writer,
  { revision, nodeId, leader }: WireHeader,
): void {
  const opened = writer.open(1);
  writer.int64(1, revision);
  writer.string(2, nodeId);
  writer.string(3, leader);
  writer.close(opened);
}

/** Writes an `Entry` message, if there is one. */
function writeEntry(
  writer: Writer,
  field: number,
  entry: StoredEntry | null,
): void {
  if (entry === null) return;
  const opened = writer.open(field);
  writer.latin1(1, entry.key);
  writer.bytes(2, entry.value);
  writer.int64(3, entry.createRevision);
  writer.int64(4, entry.modRevision);
  writer.int64(5, entry.version);
  if (entry.lease !== 0n) writer.bigint(6, entry.lease);
  writer.close(opened);
}

/** The finished message as a `Buffer`, which grpc-js requires. */
export function finish(writer: Writer): Buffer {
  return toBuffer(writer.finish());
}
