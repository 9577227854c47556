/**
 * Responses for the client libraries of dkv 0.2.0 and of the previews of 0.3.0. These libraries
 * don't know the field `expires_at_ms`, and look for a key's TTL in `lease`
 * (`proto/formats/deadline.ts`). With the usual responses, they would see no TTL, and a write that
 * should keep a TTL would remove it.
 *
 * The old libraries state no version of the API, and neither do generated clients, some of which
 * throw on such a `lease`. But gRPC's libraries name themselves in a header, and the old libraries
 * don't. So a call with neither a version nor a name counts as the call of an old library.
 *
 * @module
 */

import { headerOf } from "../../base/http2/headers.ts";
import type { Headers } from "../../base/http2/hpack.ts";
import { Writer } from "../../base/protobuf.ts";
import { API_VERSION_HEADER } from "../../proto/formats/api_version.ts";

export const USER_AGENT_HEADER = "user-agent";
/**
 * The user agent of a call that a node converts or passes on. Without a user agent, every such call
 * would count as the call of an old library.
 */
export const NODE_USER_AGENT = "dkv";

const writer = new Writer({ usesOldFields: true });

/** True if the headers of a gRPC call have neither a version of the API nor a user agent. */
export function isOldLibrary(headers: Headers): boolean {
  return headerOf(headers, API_VERSION_HEADER) === undefined &&
    headerOf(headers, USER_AGENT_HEADER) === undefined;
}

/**
 * True if a call in gRPC-Web has one of the headers with which the libraries for gRPC-Web name
 * themselves. `user-agent` tells nothing here, because `fetch` adds it to every request.
 */
export function namesWebLibrary(
  header: (name: string) => string | null,
): boolean {
  return header("x-user-agent") !== null || header("x-grpc-web") !== null;
}

/** Encodes a response with its TTLs in `lease`. */
export function encodeForOldLibrary<Message>(
  write: (writer: Writer, message: Message) => void,
  message: Message,
): Uint8Array {
  writer.reset();
  write(writer, message);
  return writer.finish();
}
