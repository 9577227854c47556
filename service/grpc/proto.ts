/**
 * Turns `.proto` files and handlers into the services of a server. The files are imported as text, not
 * read: a program that gets dkv from JSR has no files of it.
 *
 * @module
 */

import {
  fromJSON,
  type Options,
  type PackageDefinition,
  type ServiceDefinition,
} from "@grpc/proto-loader";
import type * as grpc from "@grpc/grpc-js";
import type { Buffer } from "node:buffer";
import protobuf from "protobufjs";
import { LIMITS } from "../../base/limits.ts";
import { DkvError } from "../../base/errors.ts";
import { encode } from "../../base/protobuf.ts";
import {
  type EncodedResponse,
  InvalidRequest,
  requestReader,
} from "../server/call.ts";
import type { Served } from "../server/handler.ts";

/** `files`: the text of the files, including the files that they import. */
export function loadProtos(
  files: readonly string[],
  options: Options = {},
): { definitions: PackageDefinition; root: protobuf.Root } {
  const root = new protobuf.Root();
  for (const text of files) protobuf.parse(text, root, options);
  const definitions = fromJSON(root.toJSON(), options);
  root.resolveAll();
  for (const [name, definition] of Object.entries(definitions)) {
    if ("format" in definition) continue; // A message or an enum.
    limitFields(definition, root.lookupService(name));
  }
  return { definitions, root };
}

/**
 * The two arguments of `addService`. The definition has the paths and streaming flags that proto-loader
 * has loaded, and the generated codecs of the handlers' methods.
 */
export function bind(
  loaded: PackageDefinition[string] | grpc.ServiceDefinition | undefined,
  handlers: Readonly<Record<string, Served>>,
) {
  const definition = { ...loaded as grpc.ServiceDefinition };
  const implementation: grpc.UntypedServiceImplementation = {};
  for (const [name, served] of Object.entries(handlers)) {
    // The types of grpc-js describe its own calls, of which `ServerCall` has only a part.
    implementation[name] = served.run as unknown as grpc.UntypedHandleCall;
    definition[name] = { ...definition[name]!, ...codecsOf(served.method) };
  }
  return { definition, implementation };
}

function codecsOf({ readRequest, writeResponse }: Served["method"]) {
  const serialize = (response: object | EncodedResponse) =>
    "encoded" in response
      ? response.encoded
      : encode(writeResponse, response as never);
  return {
    requestDeserialize: (bytes: Uint8Array) =>
      readRequest(requestReader(bytes, "it")),
    // Unlike the server of grpc-js, dkv's server takes any bytes, and also pieces and streams.
    responseSerialize: serialize as grpc.serialize<object>,
  };
}

/**
 * A service definition whose handlers get an {@linkcode InvalidRequest} for a request that is too
 * large or cannot be decoded, so that each API reports the error in its own way.
 */
export function checkedDefinition(
  definition: grpc.ServiceDefinition,
  bytesMaxOf: (method: string) => number,
): grpc.ServiceDefinition {
  const methods = Object.entries(definition).map(([name, method]) => {
    const bytesMax = bytesMaxOf(name);
    const requestDeserialize = (bytes: Buffer) => {
      if (bytes.length > bytesMax) {
        const text =
          `The request is too large: ${bytes.length} bytes, at most ${bytesMax}`;
        return new InvalidRequest(new DkvError("REQUEST_TOO_LARGE", text));
      }
      try {
        return method.requestDeserialize(bytes);
      } catch (cause) {
        if (cause instanceof DkvError && cause.code !== "MALFORMED") {
          return new InvalidRequest(cause);
        }
        const text = `The request is not a ${name} message: ${
          (cause as Error).message
        }`;
        return new InvalidRequest(new DkvError("MALFORMED", text, { cause }));
      }
    };
    return [name, { ...method, requestDeserialize }];
  });
  return Object.fromEntries(methods);
}

/** Makes all methods count the fields of a request before they decode it. */
function limitFields(
  definition: ServiceDefinition,
  service: protobuf.Service,
): void {
  for (const [name, method] of Object.entries(definition)) {
    const type = service.methods[name]!.resolvedRequestType!;
    const decode = method.requestDeserialize;
    method.requestDeserialize = (bytes) => {
      checkFields(bytes, type);
      return decode(bytes);
    };
  }
}

// ------------------------------------------------------------------ field limits
// Limits the fields of a request before protobufjs decodes it: two bytes on the wire can become an
// object of a hundred bytes.

/** As in protobufjs. */
const DEPTH_MAX = 100;
const LENGTH_DELIMITED = 2;

/**
 * Throws if the request or one of its messages has too many fields.
 *
 * @throws {DkvError} TOO_MANY_OPERATIONS; the errors of protobufjs if the request is malformed.
 */
function checkFields(
  bytes: Uint8Array,
  type: protobuf.Type,
): void {
  // A field takes at least one byte.
  if (
    bytes.length <= Math.min(LIMITS.messageFieldsMax, LIMITS.requestElementsMax)
  ) {
    return;
  }
  new FieldCounter(bytes).count(type, 0);
}

/**
 * Must read exactly like protobufjs, or a request could hide fields from it. So it uses the same
 * reader, and ignores the wire types of known fields.
 */
class FieldCounter {
  readonly #reader: protobuf.Reader;
  #elements = 0;
  #total = 0;

  constructor(bytes: Uint8Array) {
    this.#reader = protobuf.Reader.create(bytes);
  }

  count(type: protobuf.Type, depth: number): void {
    if (depth > DEPTH_MAX) throw new Error("maximum nesting depth exceeded");
    const reader = this.#reader;
    const { fieldsById } = type;
    const fieldsMax = LIMITS.requestFieldsMax;
    const elementsMax = LIMITS.requestElementsMax;
    let fields = 0;
    while (reader.pos < reader.len) {
      const tag = reader.uint32();
      const field = fieldsById[tag >>> 3];
      let more = 1;
      if (field === undefined) reader.skipType(tag & 7);
      else if (field.resolvedType instanceof protobuf.Type) {
        this.#countNested(field.resolvedType, depth + 1);
      } else more = this.#skipScalars(field, tag & 7);
      fields += more;
      this.#total += more;
      if (fields > LIMITS.messageFieldsMax) {
        throw tooMany(`a ${type.name} message`, LIMITS.messageFieldsMax);
      }
      if (this.#total > fieldsMax) throw tooMany("the request", fieldsMax);
      if (field?.repeated) this.#elements += more;
      if (this.#elements > elementsMax) {
        throw tooMany("the lists of the request", elementsMax);
      }
    }
  }

  #countNested(type: protobuf.Type, depth: number): void {
    const reader = this.#reader;
    const outer = reader.len;
    const end = reader.uint32() + reader.pos;
    if (end > outer) throw new RangeError("index out of range");
    reader.len = end;
    this.count(type, depth);
    reader.len = outer;
  }

  /** Returns how many values the field has at most. */
  #skipScalars(field: protobuf.Field, wireType: number): number {
    const reader = this.#reader;
    const type = field.resolvedType === null ? field.type : "int32";
    if (type === "bytes") reader.skip(reader.uint32());
    else if (type === "string") {
      // protobufjs accepts a string that is cut off.
      reader.pos = Math.min(reader.uint32() + reader.pos, reader.len);
    } else if (field.repeated && wireType === LENGTH_DELIMITED) {
      const packedBytes = reader.uint32();
      reader.skip(packedBytes);
      return 1 + packedBytes;
    } else reader[type as "int32"](); // There is a method for each type.
    return 1;
  }
}

function tooMany(place: string, max: number): DkvError {
  const text = `Too many fields in ${place}: at most ${max}`;
  return new DkvError("TOO_MANY_OPERATIONS", text);
}
