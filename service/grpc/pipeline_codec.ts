/**
 * Reads the requests of the `Pipeline` stream. The generated codec would refuse a whole request
 * because of one invalid operation, and the outcomes of all operations on the stream would then be
 * unknown. So this module reads the operations one by one.
 *
 * @module
 */

import { Reader } from "../../base/encoding/protobuf.ts";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import {
  type PipelineOperation,
  type PipelineRequest,
  readPipelineOperation,
} from "../../proto/generated/kvstore.ts";

export type OperationId = PipelineOperation["id"];

/** An operation that cannot be decoded. */
export interface InvalidOperation {
  readonly id: OperationId;
  readonly error: DkvError;
}

export interface ReceivedRequest extends Omit<PipelineRequest, "operations"> {
  readonly operations: readonly (PipelineOperation | InvalidOperation)[];
  /** The size of each operation on the wire, in bytes. */
  readonly sizes: readonly number[];
}

// Tags: the number of a field × 8 + its wire type.
const CLIENT = 1 << 3 | 2;
const DONE_BELOW = 2 << 3;
const OPERATIONS = 3 << 3 | 2;
const ENDS_SESSION = 4 << 3;
const PARALLEL_GET = 5 << 3;
const SINCE = 6 << 3;
const GIVEN_UP = 10 << 3;
const OPERATION_ID = 1 << 3;

/** @throws {DkvError} MALFORMED, TOO_MANY_OPERATIONS */
export function readReceivedRequest(
  reader: Reader,
  readOperation: (reader: Reader) => PipelineOperation | InvalidOperation =
    readPipelineOperation,
): ReceivedRequest {
  let client = "";
  let doneBelow = 0;
  let endsSession = false;
  let parallelGet: number | undefined;
  let since: number | undefined;
  let givenUp: number | undefined;
  const operations: (PipelineOperation | InvalidOperation)[] = [];
  const sizes: number[] = [];
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === OPERATIONS) {
      const start = reader.at;
      reader.countElement(operations);
      operations.push(reader.attempt(readOperation, toInvalid));
      sizes.push(reader.at - start);
    } else if (tag === CLIENT) client = reader.latin1();
    else if (tag === DONE_BELOW) doneBelow = reader.int64();
    else if (tag === ENDS_SESSION) endsSession = reader.bool();
    else if (tag === PARALLEL_GET) parallelGet = reader.int64();
    else if (tag === SINCE) since = reader.int64();
    else if (tag === GIVEN_UP) givenUp = reader.int64();
    else reader.skipUnknown(tag, [1, 2, 3, 4, 5, 6, 10]);
  }
  const request = {
    client,
    doneBelow,
    operations,
    sizes,
    endsSession,
    givenUp,
    since,
  };
  return parallelGet === undefined ? request : { ...request, parallelGet };
}

/**
 * Reads only the ids of the operations of a refused request, so that each operation can get the
 * error. The sender may not be logged in, so the work is strictly limited. Null if the request is
 * malformed, or has far more fields than the request of a correct client.
 */
export function readOperationIds(
  bytes: Uint8Array,
  error: DkvError,
): OperationId[] | null {
  const { messageFieldsMax: fieldsMax, pipelineInFlightMax: max } = LIMITS;
  const limits = {
    fieldsMax,
    elementsMax: max,
    listLengthMax: max,
    depthMax: 1,
  };
  try {
    const read = (reader: Reader) => ({ id: readId(reader), error });
    return readReceivedRequest(new Reader(bytes).limit(limits), read)
      .operations.map(({ id }) => id);
  } catch (cause) {
    if (cause instanceof DkvError) return null;
    throw cause;
  }
}

function toInvalid(error: DkvError, bytes: Uint8Array): InvalidOperation {
  return { id: readId(new Reader(bytes, "The operation")), error };
}

function readId(reader: Reader): OperationId {
  let id: OperationId = 0;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === OPERATION_ID) id = reader.wide();
    else reader.skip(tag);
  }
  return id;
}
