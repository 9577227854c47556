/**
 * The codec for the rare commands and the rows that `proto/entry.proto` defines.
 *
 * @module
 */

import { ProtoCodec } from "../base/proto_codec.ts";
import { schemaOf } from "../base/proto_schema.ts";
import { Reader } from "../base/protobuf.ts";
import PROTO from "../proto/entry.proto" with { type: "text" };

/**
 * The store keeps all bytes except values and encoded rows as latin1 strings. Unknown fields are errors: a replica that
 * skipped them would apply a different change than a newer one.
 */
export const RECORDS: ProtoCodec = new ProtoCodec(
  schemaOf(
    PROTO,
    ({ name, type }) =>
      type === "bytes" && name !== "value" && name !== "data" ? "latin1" : type,
  ),
  { unknownFields: "reject" },
);

/** Decodes a row of a user, a role, a database or a group. @throws {DkvError} DATA_CORRUPT */
export function decodeRow<Row>(
  read: (reader: Reader) => Row,
  data: Uint8Array,
): Row {
  return read(new Reader(data, "A row", "DATA_CORRUPT").strict());
}
