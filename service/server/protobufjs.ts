/**
 * Loads the package protobufjs on first use. Only calls in JSON and gRPC-Web need it: calls in gRPC
 * use the generated codecs.
 *
 * @module
 */

import type protobuf from "protobufjs";
import defer * as library from "protobufjs";

/** The exports of protobufjs. */
export function protobufjs(): typeof protobuf {
  // The package is CommonJS, so its exports are in `default`, which not all type checkers know.
  return Reflect.get(library, "default");
}
