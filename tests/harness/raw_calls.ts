/**
 * Lets a test call a gRPC method itself, with the connections and retries of a client.
 *
 * @module
 */

import { type KeyReader, requestsOf } from "../../client/key_reader.ts";
import type { Endpoints } from "../../client/transport/endpoints.ts";

/** The calls go to the client's database or shard, and follow no splits. */
export function rawCalls(client: KeyReader): Pick<Endpoints, "call" | "retry"> {
  return requestsOf(client).shards.endpoints;
}
