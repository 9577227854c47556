/**
 * Converts between JSON and encoded protobuf messages of any type, by the mapping of
 * https://protobuf.dev/programming-guides/json/. It serves the calls in JSON (`json_call.ts`). It
 * doesn't cover maps, floating-point fields and Google's well-known types.
 *
 * Requests are read as leniently as by either version of grpc-gateway, with which etcd serves JSON,
 * except that an unknown enum name is an error: version 2 takes it as 0, which turns a misspelled
 * `NOT_EQUAL` into `EQUAL`.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import type protobuf from "protobufjs";
import { joinBytes, toBuffer } from "../../base/encoding/bytes.ts";
import { DkvError } from "../../base/errors.ts";
import { protobufjs } from "./protobufjs.ts";

// ------------------------------------------------------------------ from JSON

/**
 * Encodes the JSON text of a message. Fields have their names from the `.proto` file, or the same
 * names in camel case. Unknown fields and nulls are ignored. The caller bounds the size and depth
 * of the text.
 *
 * @throws {DkvError} MALFORMED
 */
export function encodeJson(text: string, type: protobuf.Type): Uint8Array {
  let value: unknown;
  try {
    value = JSON.parse(text, keepLargeIntegers);
  } catch {
    // The parser's message would quote the body, which may have a value or a password.
    throw malformed("The body is not JSON");
  }
  return type.encode(toMessage(value ?? {}, type)).finish();
}

/**
 * A reviver for `JSON.parse` that reads integers as bigints. Clients send 64-bit lease ids as JSON
 * numbers, which a double would round.
 */
function keepLargeIntegers(
  _name: string,
  value: unknown,
  { source = "" }: { source?: string } = {},
): unknown {
  return typeof value === "number" && INTEGER_REGEXP.test(source)
    ? BigInt(source)
    : value;
}

const INTEGER_REGEXP = /^-?\d{1,20}$/;
/** Matches a character that is in neither base64 alphabet of RFC 4648. */
const NOT_BASE64_REGEXP = /[^\w+/-]/;

function toMessage(value: unknown, type: protobuf.Type): object {
  if (typeof value !== "object" || value === null || Array.isArray(value)) {
    throw malformed(`A ${type.name} must be a JSON object`);
  }
  const json = value as Record<string, unknown>;
  const message: Record<string, unknown> = {};
  for (const field of type.fieldsArray) {
    const { name, repeated, partOf } = field;
    const given = json[name] ?? json[protobufjs().util.camelCase(name)] ??
      null;
    if (given === null) continue;
    const rival = partOf?.oneof.find((other) => other in message);
    if (rival !== undefined) {
      throw malformed(`A ${type.name} can't have both ${rival} and ${name}`);
    }
    if (repeated) {
      if (!Array.isArray(given)) throw wrongType(field, "an array");
      message[name] = given.map((element) => toValue(element, field));
    } else message[name] = toValue(given, field);
  }
  return message;
}

function toValue(value: unknown, field: protobuf.Field): unknown {
  const { type, resolvedType } = field;
  if (resolvedType instanceof protobufjs().Type) {
    return toMessage(value, resolvedType);
  }
  if (resolvedType !== null && typeof value === "string") {
    const { values } = resolvedType;
    if (Object.hasOwn(values, value)) return values[value];
    throw wrongType(field, `one of ${Object.keys(values).join(", ")}`);
  }
  switch (type) {
    case "bool":
      if (typeof value === "boolean") return value;
      throw wrongType(field, "true or false");
    case "string":
      if (typeof value === "string") return value;
      throw wrongType(field, "a string");
    case "bytes":
      return toBytes(value, field);
    default:
      return toInteger(value, field);
  }
}

function toBytes(value: unknown, field: protobuf.Field): Uint8Array {
  if (typeof value === "string") {
    // Ignore line breaks, which the program `base64` inserts into long output.
    const digits = value.replace(/[\r\n]+/g, "").replace(/==?$/, "");
    const isValid = !NOT_BASE64_REGEXP.test(digits) && digits.length % 4 !== 1;
    if (isValid) return Buffer.from(digits, "base64");
  }
  throw wrongType(field, "a string in base64");
}

/**
 * Checks an integer, and returns it as protobufjs takes it: a number for a 32-bit field, and a
 * decimal string for a 64-bit field.
 */
function toInteger(value: unknown, field: protobuf.Field): number | string {
  const type = scalarOf(field);
  const bits = field.long ? 64 : 32;
  const isInteger = typeof value === "bigint" || Number.isSafeInteger(value) ||
    (typeof value === "string" && INTEGER_REGEXP.test(value));
  if (isInteger) {
    const integer = BigInt(value as string);
    const wrap = /^(uint|fixed)/.test(type) ? BigInt.asUintN : BigInt.asIntN;
    if (wrap(bits, integer) === integer) {
      return field.long ? String(integer) : Number(integer);
    }
  }
  throw wrongType(field, `an integer in the range of ${type}`);
}

/** The type of a field that isn't a message. protobufjs's reader has a method of this name. */
function scalarOf({ type, resolvedType }: protobuf.Field): string {
  return resolvedType === null ? type : "int32";
}

function wrongType({ parent, name }: protobuf.Field, wanted: string): DkvError {
  return malformed(`${parent?.name}.${name} must be ${wanted}`);
}

function malformed(text: string): DkvError {
  return new DkvError("MALFORMED", text);
}

// ------------------------------------------------------------------ to JSON

const LENGTH_DELIMITED = 2;
/** The most bytes that the start of a field takes: a tag, and then a number or a length. */
const FIELD_HEAD_BYTES_MAX = 15;
/** The default values of all scalar types, as JSON. The default of 64-bit integers is `"0"`. */
const DEFAULTS: readonly string[] = ['""', "0", "false"];

/** A message whose closing brace has not been printed. */
interface OpenMessage {
  readonly type: protobuf.Type;
  /** The position after its last byte. */
  readonly end: number;
  /** The last field that was printed. */
  last: protobuf.Field | null;
}

/**
 * Prints an encoded message as JSON while its bytes arrive, so it holds at most one scalar field in
 * memory. It omits default values and unknown fields. The elements of a list must follow each
 * other.
 */
export class JsonPrinter {
  readonly #bytes: number;
  /** The open messages, the outermost first. */
  readonly #open: OpenMessage[];
  /** The received bytes that haven't been printed yet. They begin at `#position` in the message. */
  #unread: Uint8Array[] = [];
  #position = 0;
  #receivedBytes = 0;
  /** The next field is incomplete until this many bytes have been received. */
  #neededBytes = 0;
  #text = "{";

  /** `bytes` is the size of the encoded message. */
  constructor(type: protobuf.Type, bytes: number) {
    this.#bytes = bytes;
    this.#open = [{ type, end: bytes, last: null }];
  }

  /** The number of bytes up to the end of the message. */
  get missingBytes(): number {
    return this.#bytes - this.#receivedBytes;
  }

  /**
   * Takes the next bytes, at most {@linkcode missingBytes}, and returns the next text.
   *
   * @throws {Error} if the message is malformed
   */
  print(data: Uint8Array): string {
    this.#unread.push(data);
    this.#receivedBytes += data.length;
    if (this.#receivedBytes < this.#neededBytes) return "";
    const bytes = this.#unread.length === 1 ? data : joinBytes(this.#unread);
    const reader = protobufjs().Reader.create(toBuffer(bytes));
    while (this.#open.length > 0 && this.#printNext(reader));
    this.#position += reader.pos;
    this.#unread = [bytes.subarray(reader.pos)];
    const text = this.#text;
    this.#text = "";
    return text;
  }

  /** Prints a scalar field, or the start or end of a message. False if that needs more bytes. */
  #printNext(reader: protobuf.Reader): boolean {
    const { type, end, last } = this.#open.at(-1)!;
    const start = reader.pos;
    if (this.#position + start >= end) {
      this.#text += last?.repeated ? "]}" : "}";
      this.#open.pop();
      return true;
    }
    if (!this.#hasReceived(start + FIELD_HEAD_BYTES_MAX)) return false;
    const tag = reader.uint32();
    const field = type.fieldsById[tag >>> 3];
    const valueStart = reader.pos;
    const isDelimited = (tag & 7) === LENGTH_DELIMITED;
    const valueEnd = isDelimited ? reader.uint32() + reader.pos : valueStart;
    if (field?.resolvedType instanceof protobufjs().Type) {
      this.#append(field, "{");
      const end = this.#position + valueEnd;
      this.#open.push({ type: field.resolvedType, end, last: null });
    } else if (!this.#hasReceived(valueEnd)) {
      reader.pos = start;
      return false;
    } else if (
      isDelimited && field && scalarOf(field) in protobufjs().types.packed
    ) {
      while (reader.pos < valueEnd) this.#printScalar(reader, field);
    } else {
      reader.pos = valueStart;
      if (field === undefined) reader.skipType(tag & 7);
      else this.#printScalar(reader, field);
    }
    return true;
  }

  /** True if `bytes` unread bytes have arrived, or the whole message. */
  #hasReceived(bytes: number): boolean {
    this.#neededBytes = Math.min(this.#position + bytes, this.#bytes);
    return this.#receivedBytes >= this.#neededBytes;
  }

  #printScalar(reader: protobuf.Reader, field: protobuf.Field): void {
    const value: unknown = reader[scalarOf(field) as "int32"]();
    const text = value instanceof Uint8Array
      ? `"${toBuffer(value).toString("base64")}"`
      : JSON.stringify(field.long ? String(value) : value);
    const isDefault = field.long ? text === '"0"' : DEFAULTS.includes(text);
    if (isDefault && !field.repeated && field.partOf === null) return;
    const names = (field.resolvedType as protobuf.Enum | null)?.valuesById;
    const name = names?.[value as number];
    this.#append(field, name === undefined ? text : `"${name}"`);
  }

  #append(field: protobuf.Field, value: string): void {
    const message = this.#open.at(-1)!;
    const { last } = message;
    message.last = field;
    if (last === field && field.repeated) this.#text += `,${value}`;
    else {
      if (last !== null) this.#text += last.repeated ? "]," : ",";
      this.#text += `"${field.name}":${field.repeated ? "[" : ""}${value}`;
    }
  }
}
