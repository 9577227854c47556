/**
 * Encodes and decodes any message of a `.proto` file, for messages off the hot path. protobufjs reads
 * the file (`proto_schema.ts`), but not the bytes: its decoder accepts unknown fields, wrong wire types
 * and invalid UTF-8, and the client library can't depend on it.
 *
 * ```text
 *   in the .proto file            in TypeScript                        if absent
 *   field_name                    fieldName
 *   integers                      a safe integer; sfixed64: bigint     0
 *   enum value READ_WRITE         "readWrite"                          the first value
 *   message                       object                               null
 *   only a oneof of messages      { type: "fieldName", ...message }    malformed
 *   `optional`, or in a oneof     written even if 0 or empty           no property
 * ```
 *
 * The compiler doesn't compare types with the file, so a test must send each message through here.
 *
 * @module
 */

import { assert } from "./errors.ts";
import { type Reader, Writer } from "./protobuf.ts";

/** `type`: a scalar type, the name of a message, or the values of an enum in order. */
export type Field = readonly [
  number: number,
  name: string,
  type: string | readonly string[],
  label?: "optional" | "repeated" | "variant",
];

/** The fields of each message, in the order of their numbers. */
export type Schema = Readonly<Record<string, readonly Field[]>>;

/** Each scalar type has a method of this name in `Reader` and `Writer`: `[wire type, default]`. */
const SCALARS = {
  bigint: [0, 0n],
  bool: [0, false],
  bytes: [2, new Uint8Array(0)],
  int64: [0, 0],
  latin1: [2, ""],
  sfixed64: [1, 0n],
  string: [2, ""],
  uint64: [0, 0],
} as const;

type Values = Record<string, unknown>;

const writer = new Writer();

/** The codec for the messages of one file. */
export class ProtoCodec<Name extends string = string> {
  readonly #schema: Schema;
  readonly #unknownFields: "skip" | "reject";

  constructor(
    schema: Schema,
    { unknownFields }: { unknownFields: "skip" | "reject" },
  ) {
    this.#schema = schema;
    this.#unknownFields = unknownFields;
  }

  /** Encodes a message on its own. Properties that the message doesn't define are ignored. */
  encode(name: Name, message: object): Uint8Array {
    writer.reset();
    this.write(writer, name, message);
    return writer.finish();
  }

  /** Writes the fields of a message. */
  write(writer: Writer, name: string, message: object): void {
    const values = message as Values;
    for (const field of this.#fieldsOf(name)) {
      const [, property, type, label] = field;
      const value = label !== "variant"
        ? values[property]
        : values["type"] === property
        ? message
        : null;
      if (value === undefined || value === null) continue;
      if (label === "repeated") {
        for (const one of value as unknown[]) {
          this.#writeValue(writer, field, one);
        }
      } else if (label !== undefined || !isDefault(type, value)) {
        this.#writeValue(writer, field, value);
      }
    }
  }

  /**
   * Reads the fields of a message. Bytes are views of the reader's data.
   *
   * @throws {DkvError} with the reader's code, if the message is malformed.
   */
  read<Message>(reader: Reader, name: Name): Message {
    const fields = this.#fieldsOf(name);
    let values: Values = {};
    for (const [, property, type, label] of fields) {
      if (label === "repeated") values[property] = [];
      else if (label === undefined) values[property] = defaultOf(type);
    }
    for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
      const field = fields.find(([number]) => number === tag >> 3);
      if (field === undefined) {
        if (this.#unknownFields === "reject") throw reader.unexpected(tag);
        reader.skip(tag);
        continue;
      }
      const [, property, type, label] = field;
      const list = label === "repeated" ? values[property] as unknown[] : null;
      if ((tag & 7) === wireTypeOf(type)) {
        const value = this.#readValue(reader, field);
        if (list !== null) list.push(value);
        else if (label !== "variant") values[property] = value;
        else values = { type: property, ...value as Values };
      } else if ((tag & 7) === 2 && list !== null) {
        const outer = reader.enter(); // A packed list of numbers.
        while (reader.more) list.push(this.#readValue(reader, field));
        reader.leave(outer);
      } else throw reader.unexpected(tag);
    }
    if (fields[0]?.[3] === "variant" && !("type" in values)) {
      throw reader.malformed(`empty ${name}`);
    }
    return values as Message;
  }

  #writeValue(
    writer: Writer,
    [number, name, type]: Field,
    value: unknown,
  ): void {
    if (typeof type !== "string") {
      const index = type.indexOf(value as string);
      if (index < 0) {
        throw new RangeError(`${name} is ${value}, expected one of ${type}`);
      }
      writer.int64(number, index);
    } else if (!isScalar(type)) {
      const opened = writer.open(number);
      this.write(writer, type, value as object);
      writer.close(opened);
    } else if (type === "bool") writer.int64(number, value ? 1 : 0);
    else if (type === "int64" && typeof value === "bigint") {
      writer.bigint(number, value);
    } else if (typeof value === typeof defaultOf(type)) {
      writer[type](number, value as never);
    } else throw new TypeError(`${name} must be ${type}, not ${typeof value}`);
  }

  #readValue(reader: Reader, [, name, type]: Field): unknown {
    if (typeof type === "string") {
      if (isScalar(type)) return reader[type]();
      return reader.message(() => this.read(reader, type as Name));
    }
    const index = reader.int64();
    if (index in type) return type[index];
    throw reader.malformed(`unknown ${name} ${index}`);
  }

  #fieldsOf(name: string): readonly Field[] {
    const fields = this.#schema[name];
    assert(fields !== undefined, () => `The schema has no type ${name}`);
    return fields;
  }
}

function isScalar(type: string): type is keyof typeof SCALARS {
  return type in SCALARS;
}

function wireTypeOf(type: Field[2]): number {
  if (typeof type !== "string") return 0;
  return isScalar(type) ? SCALARS[type][0] : 2;
}

function defaultOf(type: Field[2]): unknown {
  if (typeof type !== "string") return type[0];
  return isScalar(type) ? SCALARS[type][1] : null;
}

function isDefault(type: Field[2], value: unknown): boolean {
  return value instanceof Uint8Array
    ? value.length === 0
    : value === defaultOf(type);
}
