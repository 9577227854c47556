/**
 * The scalar types of generated messages, and how each is encoded.
 *
 * @module
 */

/** Wire types: the low three bits of a tag. */
export const VARINT = 0;
export const FIXED64 = 1;
export const BYTES = 2;

/**
 * Each scalar is read by the method of this name in `Reader`:
 * `[type, default, wire type, method of Writer]`.
 */
export const SCALARS = {
  bigint: ["bigint", "0n", VARINT, "bigint"],
  bigUint64: ["bigint", "0n", VARINT, "bigint"],
  bool: ["boolean", "false", VARINT, "boolean"],
  bytes: ["Uint8Array", "pb.NO_BYTES", BYTES, "bytes"],
  clamped: ["number", "0", VARINT, "int64"],
  copy: ["Uint8Array", "pb.NO_BYTES", BYTES, "bytes"],
  int64: ["number", "0", VARINT, "int64"],
  latin1: ["string", '""', BYTES, "latin1"],
  lossyString: ["string", '""', BYTES, "string"],
  recurring: ["string", '""', BYTES, "latin1"],
  revision: ["number", "0", VARINT, "int64"],
  sfixed64: ["bigint", "0n", FIXED64, "sfixed64"],
  string: ["string", '""', BYTES, "string"],
  textOrBytes: ["string | Uint8Array", "pb.NO_BYTES", BYTES, "textOrBytes"],
  uint64: ["number", "0", VARINT, "uint64"],
  upperBound: ["string | null", "null", BYTES, "upperBound"],
  utf8: ["string", '""', BYTES, "latin1"],
  wide: ["number | bigint", "0", VARINT, "wide"],
} as const;

export type Scalar = keyof typeof SCALARS;
