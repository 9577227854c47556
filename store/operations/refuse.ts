/**
 * `refuse` makes a node's refusal the stored result of a write. A _copy_ of the write is any
 * attempt with its write id. A browser may repeat a request without telling the program. Without
 * this command, one copy could be refused, for example for a quota, and another copy applied.
 *
 * 1. A node refuses a write that may come from a browser. The node proposes `refuse`, with the
 *    error and with the write id of the refused write (`service/refusals.ts`,
 *    `service/admin_service.ts`). Only nodes send this command.
 * 2. As for any command, the store first looks up the write id in the client's session
 *    (`store/sessions/sessions.ts`). If a copy was applied before, the command gets that copy's
 *    result, and `apply` doesn't run.
 * 3. Otherwise, `apply` returns the error and changes nothing. The session keeps the error like any
 *    other result, so every later copy gets the refusal.
 *
 * @module
 */

import { DkvError, isErrorCode } from "../../base/errors.ts";
import type { Refuse } from "../../proto/generated/entry.ts";
import { errorResult } from "../result.ts";
import type { CommandDefinition } from "./definition.ts";

export const REFUSE: CommandDefinition<Refuse, "done"> = {
  result: "done",

  check({ code }) {
    if (isErrorCode(code)) return;
    throw new DkvError("MALFORMED", "The code of a refusal is unknown");
  },

  footprint: () => ({ type: "administer", action: "send refuse" }),

  apply({ code, message, isFinal }) {
    const error = errorResult(isErrorCode(code) ? code : "MALFORMED", message);
    // A session doesn't keep MEMBERSHIP_REFUSED, because the node may try other hosts under the
    // same write id. `isFinal` says that the node has given up, and `isStored` makes the session
    // keep that refusal, too.
    return isFinal ? { ...error, isStored: true } : error;
  },
};
