/**
 * `get` reads one key in a transaction.
 *
 * @module
 */

import type { GetRequest } from "../../proto/generated/kvstore.ts";
import { scanOf } from "../users/footprint.ts";
import { rangeOf } from "../range.ts";
import { defineRead, type OperationDefinition } from "./definition.ts";
import { checkKey, refuseReadOptions } from "../validate.ts";

export const GET: OperationDefinition<GetRequest> = defineRead({
  check(request) {
    refuseReadOptions(request);
    checkKey(request.key);
  },
  select: ({ key }) => scanOf(rangeOf(key)),
  respond: ({ entries }) => ({ type: "get", entry: entries[0] ?? null }),
});
