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
} from "@grpc/proto-loader";
import type * as grpc from "@grpc/grpc-js";
import type { Buffer } from "node:buffer";
import protobuf from "protobufjs";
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
