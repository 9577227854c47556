/**
 * Tells who has made a call, and how long that caller will wait. `handler.ts` gives both to unary
 * handlers and to generators of streams, as the options that the services take.
 *
 * @module
 */

import type { CallOptions } from "../admission.ts";
import { parseShardName } from "../../proto/formats/shard_layout.ts";
import { type Caller, withKnownShards } from "../../store/users/caller.ts";
import type { ServerCall } from "./server_call.ts";
import type { ApiOptions, UnaryContext } from "./contexts.ts";

/** The node gives up this long before the client's deadline, so that its error still arrives. */
const DEADLINE_MARGIN_MS = 100;

/** The caller and the time limit of a call, for the service. */
export interface HandlerOptions extends CallOptions {
  /** The call that will read the response. The service drops the reads of a cancelled call. */
  readonly reader: ServerCall;
}

/** What the service needs to know about a call. */
export function optionsOf(
  call: ServerCall,
  context: UnaryContext,
): HandlerOptions {
  const caller = atShard(call, callerOf(call, context));
  const writeId = context.writeIdOf?.(call, caller) ?? null;
  return { timeoutMs: timeoutOf(call), reader: call, caller, writeId };
}

/**
 * Who makes a call.
 *
 * @throws {DkvError} AUTH_TOKEN_INVALID
 */
export function callerOf(call: ServerCall, { admin }: ApiOptions): Caller {
  return admin.authentication.callerOf(call.info.credentials);
}

/**
 * Adds to a caller how many shards its client knows, if the call names a shard with that number.
 * For example, `events#2/4` is shard 2 for a client that knows 4 shards. From the number, a shard
 * sees whether the client has missed one of its splits.
 */
export function atShard(
  { info: { database } }: ServerCall,
  caller: Caller,
): Caller {
  if (!database?.includes("/")) return caller;
  const { known } = parseShardName(database);
  return known === undefined ? caller : withKnownShards(caller, known);
}

/** The time left until shortly before the client's deadline; null if it set none. */
export function timeoutOf(
  call: Pick<ServerCall, "getDeadline">,
): number | null {
  const deadline = call.getDeadline();
  if (deadline === Infinity) return null;
  const leftMs = deadline - Date.now();
  // For short deadlines, the margin is a fifth, so that some time is left for the request itself.
  return leftMs - Math.min(DEADLINE_MARGIN_MS, leftMs / 5);
}
