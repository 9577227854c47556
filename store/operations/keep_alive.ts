/**
 * `keepAlive` renews a lease. It is a write, so that success proves that the lease hadn't expired.
 *
 * @module
 */

import type { KeepAliveRequest } from "../../proto/generated/kvstore.ts";
import type { CommandDefinition } from "./definition.ts";
import { checkLease } from "../validate.ts";

export const KEEP_ALIVE: CommandDefinition<KeepAliveRequest, "lease"> = {
  result: "lease",
  check: ({ lease }) => checkLease(lease),
  footprint: ({ lease }) => ({ type: "renewLease", lease }),
  apply: ({ lease }, { store, at }) => store.leases.keepAlive(lease, at.timeMs),
};
