/**
 * Names the sender of a request, for the audit log and for `dkv top`.
 *
 * @module
 */

import { clientAddressOf } from "../base/call.ts";
import { isUnverified } from "../store/users/caller.ts";
import type { CallOptions } from "./admission.ts";
import { fromName } from "./names.ts";

export type Requester = Pick<CallOptions, "caller" | "reader">;

export interface RequesterNames {
  readonly user: string;
  /** The address of the client, with its port. */
  readonly from: string;
  /** The address from which another node has passed the request on. */
  readonly via?: string | undefined;
}

export function namesOf({ caller, reader }: Requester): RequesterNames {
  const name = caller.type === "user" ? fromName(caller.name) : caller.type;
  const from = clientAddressOf(reader);
  const peer = reader?.getPeer?.();
  return {
    // A caller with an invalid token keeps the name that the token claims, which proves nothing.
    user: isUnverified(caller) ? "anonymous" : name,
    from: from ?? "this node",
    via: peer === from ? undefined : peer,
  };
}
