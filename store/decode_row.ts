/**
 * Decodes the stored rows and values whose messages `proto/entry.proto` defines.
 *
 * @module
 */

import { Reader } from "../base/encoding/protobuf.ts";

/**
 * Decodes stored data, such as the row of a user or a database. Unknown fields are an error.
 *
 * @throws {DkvError} DATA_CORRUPT
 */
export function decodeRow<Row>(
  read: (reader: Reader) => Row,
  data: Uint8Array,
): Row {
  return read(new Reader(data, "A row", "DATA_CORRUPT").strict());
}
