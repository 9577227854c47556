/**
 * The hand-written codec of the `Pipeline` stream. As in `codec.ts`, it decodes plain puts and
 * gets, which make up nearly all operations, and leaves the others to proto-loader's codec.
 *
 * A protobuf message may be split between any two fields, and each part is a valid message. So the
 * bytes of a single operation can be decoded as a separate request:
 *
 * ```text
 *   request   client │ done_below │ operation │ operation │ operation
 *                                   plain       plain       └ fallback.decode(only these bytes)
 * ```
 *
 * @module
 */

import type { Buffer } from "node:buffer";
import type { Key, PutOperation, StoredEntry } from "../../store/command.ts";
import type { WireHeader } from "../server/handler.ts";
import { joinBytes, toBuffer } from "../../base/bytes.ts";
import { LIMITS } from "../../base/limits.ts";
import {
  toKey,
  type WireAtomicWrite,
  type WireDelete,
  type WireGet,
  type WireInteger,
  type WirePut,
  type WireTransact,
} from "./convert.ts";
import {
  finish,
  readOrNull,
  readPlainGet,
  readPlainPut,
  writeHeader,
  writeResult,
} from "./codec.ts";
import type { ResultOf } from "../../store/result.ts";
import { Reader, Writer } from "../../base/protobuf.ts";

/** A `PipelineRequest` message. */
export interface WirePipelineRequest {
  client: Key;
  doneBelow: WireInteger;
  operations: WirePipelineOperation[];
  endsSession: boolean;
}

/**
 * A `PipelineOperation` message, with one operation unless it is invalid. A plain put is decoded
 * directly to the type of the store.
 */
export interface WirePipelineOperation {
  id: WireInteger;
  sequence: WireInteger;
  timeoutMs: WireInteger;
  after?: WireInteger;
  put?: WirePut | PutOperation | null;
  get?: WireGet | null;
  delete?: WireDelete | null;
  transact?: WireTransact | null;
  atomicWrite?: WireAtomicWrite | null;
}

/** A `PipelineResult` message, with an error or one result. */
export interface WirePipelineResult {
  id: WireInteger;
  error?: { code: string; message: string };
  put?: ResultOf<"put">;
  get?: { entry: StoredEntry | null };
  delete?: ResultOf<"delete">;
  transact?: ResultOf<"transact">;
  atomicWrite?: ResultOf<"atomicWrite">;
}

/** A `PipelineResponse` message. */
export interface WirePipelineResponse {
  header: WireHeader;
  results: readonly WirePipelineResult[];
}

/** proto-loader's codec, for everything that is not handled here. */
export interface FallbackCodec {
  decode(
    request: Buffer,
  ): Omit<WirePipelineRequest, "client"> & { client: Buffer };
}

// Tags: the number of a field × 8 + its wire type.
const REQUEST_CLIENT = 1 << 3 | 2;
const REQUEST_DONE_BELOW = 2 << 3;
const REQUEST_OPERATIONS = 3 << 3 | 2;
const REQUEST_ENDS_SESSION = 4 << 3;
const OPERATION_ID = 1 << 3;
const OPERATION_SEQUENCE = 2 << 3;
const OPERATION_TIMEOUT_MS = 3 << 3;
const OPERATION_PUT = 4 << 3 | 2;
const OPERATION_GET = 5 << 3 | 2;
const OPERATION_AFTER = 8 << 3;

// Numbers of fields.
const RESPONSE_RESULTS = 2;
const RESULT_ID = 1;
const RESULT_ERROR = 2;
const RESULT_FIELDS = {
  put: 3,
  get: 4,
  delete: 5,
  transact: 6,
  atomicWrite: 7,
} as const;

/** Decodes requests and encodes responses. */
export class PipelineCodec {
  readonly #fallback: FallbackCodec;
  readonly #writer = new Writer();

  constructor(fallback: FallbackCodec) {
    this.#fallback = fallback;
  }

  /** Decodes a request; throws if it is malformed. Values are views of the bytes. */
  decode(bytes: Buffer): WirePipelineRequest {
    const request = readOrNull((bytes) => this.#decode(bytes), bytes);
    if (request !== null) return request;
    // Either the fallback throws, too, or the request has a number beyond the safe integers.
    const decoded = this.#fallback.decode(bytes);
    return { ...decoded, client: toKey(decoded.client) };
  }

  #decode(bytes: Buffer): WirePipelineRequest | null {
    const request: WirePipelineRequest = {
      client: "",
      doneBelow: 0,
      operations: [],
      endsSession: false,
    };
    const reader = new Reader(bytes);
    // The fallback gets its operations together, so that its limit of fields applies to their sum.
    const others: Uint8Array[] = [];
    const positions: number[] = [];
    let fields = 0;
    let start = 0;
    for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
      if (++fields > LIMITS.messageFieldsMax) return null;
      if (tag === REQUEST_OPERATIONS) {
        const outer = reader.enter();
        const { end } = reader;
        const plain = readOrNull(readPlain, reader);
        reader.moveTo(end, outer); // `readPlain` may have stopped anywhere inside the operation.
        if (plain !== null) request.operations.push(plain);
        else {
          others.push(bytes.subarray(start, reader.at));
          positions.push(request.operations.length++);
        }
      } else if (tag === REQUEST_CLIENT) request.client = reader.latin1();
      else if (tag === REQUEST_DONE_BELOW) request.doneBelow = reader.int64();
      else if (tag === REQUEST_ENDS_SESSION) {
        request.endsSession = reader.int64() !== 0;
      } else reader.skip(tag);
      start = reader.at;
    }
    if (others.length === 0) return request;
    const { operations } = this.#fallback.decode(toBuffer(joinBytes(others)));
    if (operations.length !== others.length) return null;
    positions.forEach((to, from) => request.operations[to] = operations[from]!);
    return request;
  }

  encode({ header, results }: WirePipelineResponse): Buffer {
    const writer = this.#writer;
    writer.reset();
    writeHeader(writer, header);
    for (const result of results) writePipelineResult(writer, result);
    return finish(writer);
  }
}

/**
 * Reads only the ids of a request's operations. Null if it has far more fields than those of a correct
 * client.
 *
 * @throws {DkvError} MALFORMED
 */
export function readOperationIds(bytes: Uint8Array): number[] | null {
  const reader = new Reader(bytes);
  const ids: number[] = [];
  let fields = 0;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (++fields > LIMITS.messageFieldsMax) return null;
    if (tag !== REQUEST_OPERATIONS) {
      reader.skip(tag);
      continue;
    }
    const outer = reader.enter();
    let id = 0;
    for (let inner = reader.tag(); inner !== 0; inner = reader.tag()) {
      if (++fields > LIMITS.messageFieldsMax) return null;
      if (inner === OPERATION_ID) id = reader.int64();
      else reader.skip(inner);
    }
    reader.leave(outer);
    if (ids.push(id) > LIMITS.pipelineInFlightMax) return null;
  }
  return ids;
}

/** Reads a plain put or get; null for any other operation. */
function readPlain(reader: Reader): WirePipelineOperation | null {
  let id = 0;
  let sequence = 0;
  let timeoutMs = 0;
  let after = 0;
  let put: PutOperation | null = null;
  let get: WireGet | null = null;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    const isFirst = put === null && get === null;
    if (tag === OPERATION_ID) id = reader.int64();
    else if (tag === OPERATION_SEQUENCE) sequence = reader.int64();
    else if (tag === OPERATION_TIMEOUT_MS) timeoutMs = reader.int64();
    else if (tag === OPERATION_AFTER) after = reader.int64();
    else if (tag === OPERATION_PUT && isFirst) {
      const outer = reader.enter();
      put = readPlainPut(reader);
      if (put === null) return null;
      reader.leave(outer);
    } else if (tag === OPERATION_GET && isFirst) {
      const outer = reader.enter();
      get = readPlainGet(reader);
      if (get === null) return null;
      reader.leave(outer);
    } else return null;
  }
  if (put !== null) return { id, sequence, timeoutMs, after, put };
  return { id, sequence, timeoutMs, get };
}

function writePipelineResult(writer: Writer, result: WirePipelineResult): void {
  const { id, error, get } = result;
  const write = result.put ?? result.delete ?? result.transact ??
    result.atomicWrite;
  const outer = writer.open(RESPONSE_RESULTS);
  if (typeof id === "number") writer.int64(RESULT_ID, id);
  else writer.bigint(RESULT_ID, BigInt(id));
  const inner = writer.open(
    error ? RESULT_ERROR : RESULT_FIELDS[write?.type ?? "get"],
  );
  if (error) {
    writer.string(1, error.code);
    writer.string(2, error.message);
  } else if (write?.type === "atomicWrite") {
    writer.int64(2, write.revision);
    writer.bool(3, write.failedChecks.length === 0);
  } else if (write) writeResult(writer, write, write.revision);
  else if (get) writeResult(writer, { type: "get", entry: get.entry }, 0);
  writer.close(inner);
  writer.close(outer);
}
