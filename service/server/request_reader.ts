/**
 * The limits with which the requests of clients are decoded.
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
