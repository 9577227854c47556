/**
 * The handlers with which people look into a database: the tree of its keys, its locks, and the service
 * `History`.
 *
 * @module
 */

import * as history from "../history_service.ts";
import { browse, findLocks, rangeBelow } from "../../store/browse.ts";
import { withoutExpired } from "../../store/range_read.ts";
import type {
  HISTORY_METHODS,
  KEY_VALUE_METHODS,
} from "../../proto/generated/kvstore.ts";
import type { Context, HandlersOf } from "../server/handler.ts";
import { checkRange } from "./requests.ts";

/** A part of the handlers of `kvstore.v1.KeyValue`. */
export const BROWSING: HandlersOf<
  Pick<typeof KEY_VALUE_METHODS, "Browse" | "ListLocks">,
  Context
> = {
  Browse: ({ serializable, ...query }, { service }, options) =>
    service.inspect(
      { type: "read", range: rangeBelow(query.prefix) },
      { ...options, serializable },
      (group) => {
        const expired = service.expiredKeys({ serializable });
        const ranges = () => withoutExpired(group.store.ranges, expired);
        return browse(() => ({ ranges: ranges() }), query);
      },
    ),

  ListLocks: ({ prefix }, { service }, options) =>
    service.inspect(
      { type: "read", range: rangeBelow(prefix) },
      options,
      (group) => findLocks(() => group.store, prefix),
    ),
};

/** The handlers of `kvstore.v1.History`. */
export const HISTORY: HandlersOf<typeof HISTORY_METHODS, Context> = {
  Locate: ({ timeMs }, { service }, options) =>
    history.locate(service, timeMs, options),

  LastChange(request, { service }, options) {
    checkRange(request.range);
    return history.findLastChange(service, request, options);
  },

  Versions: (request, { service }, options) =>
    history.versions(service, request, options),

  async Diff(request, { service }, options) {
    checkRange(request.range);
    const page = await history.differences(service, request, options);
    const differences = page.differences.map((one) => ({
      ...one,
      mayRevert: history.mayUndo(service, one, options),
    }));
    return { ...page, ...page.counts, differences };
  },

  Revert(request, { service }, options) {
    checkRange(request.range);
    return history.revert(service, request, options);
  },
};
