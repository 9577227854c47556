/**
 * Removes `needsSafeInteger`, which makes an increment fail beyond JavaScript's safe integers, from
 * the requests for a cluster that may still have nodes of dkv 0.5.0. These nodes would stop at a
 * field of the log that they don't know.
 *
 * @module
 */

import type { Operation } from "../proto/generated/kvstore.ts";
import type { Request } from "../store/command.ts";

/**
 * The request without `needsSafeInteger`. Clients set that field for most increments, so refusing
 * it would stop every counter until the upgrade is finalized.
 */
export function withoutSafeIntegers(request: Request): Request {
  return request.type === "transact" ? fitted(request) : request;
}

function fitted<Fitted extends Operation>(operation: Fitted): Fitted {
  if (operation.type === "modify") {
    return { ...operation, needsSafeInteger: undefined };
  }
  if (operation.type !== "transact") return operation;
  const [then, otherwise] = [operation.then, operation.else]
    .map((branch) => branch.map(fitted));
  return { ...operation, then, else: otherwise };
}
