/**
 * Loads the package protobufjs on first use. Only calls in JSON and gRPC-Web need it: calls in gRPC
 * use the generated codecs.
 *
 * @module
 */

import defer * as library from "protobufjs";

/** The exports of protobufjs. */
export function protobufjs(): typeof library {
  // The package is CommonJS, so its exports are in `default`, which its types don't declare.
  return Reflect.get(library, "default");
}
