/**
 * `list` reads a range in key order, in a transaction.
 *
 * @module
 */

import type { ListRequest } from "../../proto/generated/kvstore.ts";
import { defineRead, type OperationDefinition } from "./definition.ts";
import { checkCount, refuseReadOptions } from "../validate.ts";

export const LIST: OperationDefinition<ListRequest> = defineRead({
  check(request) {
    refuseReadOptions(request);
    checkCount("limit", request.limit);
  },
  select: ({ range, limit, keysOnly, reverse }) => ({
    type: "scan",
    range,
    limit,
    keysOnly,
    reverse,
  }),
  respond: ({ revision, entries, more }) => ({
    type: "list",
    revision,
    entries,
    more,
  }),
});
