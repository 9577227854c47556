/**
 * Decodes the rows that `proto/entry.proto` defines.
 *
 * @module
 */

import { Reader } from "../base/protobuf.ts";

/** Decodes a row of a user, a role, a database or a group. @throws {DkvError} DATA_CORRUPT */
export function decodeRow<Row>(
  read: (reader: Reader) => Row,
  data: Uint8Array,
): Row {
  return read(new Reader(data, "A row", "DATA_CORRUPT").strict());
}
