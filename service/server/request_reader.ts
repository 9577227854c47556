/**
 * The limits with which the protobuf requests of gRPC and Deno KV are decoded. They bound the
 * number of fields and the nesting, because a decoded message can take far more memory than its
 * bytes.
 *
 * @module
 */

import { Reader, type ReaderLimits } from "../../base/encoding/protobuf.ts";
import { LIMITS } from "../../base/limits.ts";

const REQUEST_LIMITS: ReaderLimits = {
  fieldsMax: LIMITS.requestFieldsMax,
  elementsMax: LIMITS.requestElementsMax,
  listLengthMax: LIMITS.messageFieldsMax,
  depthMax: 100,
};

/**
 * A reader with the limits for the request of a client. Its errors begin with "`name` is
 * malformed".
 */
export function requestReader(bytes: Uint8Array, name: string): Reader {
  return new Reader(bytes, name).limit(REQUEST_LIMITS);
}
