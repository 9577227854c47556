/**
 * `identify` sets the id of the cluster, which can't change afterwards. Only nodes send it.
 *
 * @module
 */

import type { Identify } from "../../proto/generated/entry.ts";
import { errorResult } from "../result.ts";
import type { CommandDefinition } from "./definition.ts";

export const IDENTIFY: CommandDefinition<Identify, "done"> = {
  result: "done",
  check() {},
  footprint: () => ({ type: "administer", action: "send identify" }),

  apply({ clusterId }, { store: { state, digest } }) {
    if (clusterId === "") {
      return errorResult("IDENTITY_MISMATCH", "Cluster id is empty");
    }
    if (state.clusterId !== "" && state.clusterId !== clusterId) {
      return errorResult(
        "IDENTITY_MISMATCH",
        `Cluster id is ${state.clusterId} and cannot change to ${clusterId}`,
      );
    }
    state.clusterId = clusterId;
    digest.tag("clusterId");
    digest.text(clusterId);
    return { type: "done" };
  },
};
