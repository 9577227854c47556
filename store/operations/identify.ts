/**
 * `identify` sets the id of the cluster, which can't change afterwards. Only nodes send it.
 *
 * @module
 */

import type { Identify } from "../../proto/generated/entry.ts";
import { errorResult } from "../result.ts";
import type { CommandDefinition } from "./definition.ts";

/** Marks the id in the digest. Leases, users and the catalogue use other numbers. */
const DIGEST_KIND = 5;

export const IDENTIFY: CommandDefinition<Identify, "done"> = {
  result: "done",
  check() {},
  footprint: () => ({ type: "administer", action: "send identify" }),

  apply({ clusterId }, { store }) {
    if (clusterId === "") {
      return errorResult("IDENTITY_MISMATCH", "Cluster id is empty");
    }
    if (store.clusterId !== "" && store.clusterId !== clusterId) {
      return errorResult(
        "IDENTITY_MISMATCH",
        `Cluster id is ${store.clusterId} and cannot change to ${clusterId}`,
      );
    }
    store.clusterId = clusterId;
    store.digest.number(DIGEST_KIND);
    store.digest.text(clusterId);
    return { type: "done" };
  },
};
