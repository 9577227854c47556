/**
 * The codec for the messages of `proto/kvstore.proto` that are off the hot path. The client library
 * depends on no package, so `tests/client/messages_test.ts` generates `messages.json` from that file.
 *
 * @module
 */

import { ProtoCodec, type Schema } from "../base/proto_codec.ts";
import { Reader } from "../base/protobuf.ts";
import SCHEMA from "./messages.json" with { type: "json" };

type Name = keyof typeof SCHEMA;

/** Skips unknown fields, so that newer nodes can add some. */
export const MESSAGES: ProtoCodec<Name> = new ProtoCodec(
  SCHEMA as unknown as Schema,
  { unknownFields: "skip" },
);

/** A malformed response is the node's fault, so its error is not `MALFORMED`. */
export function responseReader(bytes: Uint8Array): Reader {
  return new Reader(bytes, "The node's response", "INTERNAL");
}

/** Decodes a response. Its bytes are views of a copy, so programs can keep them. */
export function decodeResponse<Response>(
  name: Name,
  bytes: Uint8Array,
): Response {
  return MESSAGES.read(responseReader(new Uint8Array(bytes)), name);
}
