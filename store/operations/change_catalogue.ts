/**
 * `changeCatalogue` changes databases and the places of their replicas, which `store/catalogue.ts`
 * keeps.
 *
 * @module
 */

import type { ChangeCatalogue } from "../../proto/generated/entry.ts";
import type { CommandDefinition } from "./definition.ts";

export const CHANGE_CATALOGUE: CommandDefinition<ChangeCatalogue, "done"> = {
  result: "done",
  check() {},

  footprint: ({ change }) => ({
    type: "administer",
    action: "change databases",
    // The other changes move groups away from full disks, among other things.
    grows: change.type === "createDatabase",
  }),

  apply({ change }, { store: { catalogue, users } }) {
    const result = catalogue.apply(change);
    // Permissions end with their database.
    if (change.type === "deleteDatabase" && result.type === "done") {
      users.databaseDeleted(change.name);
    }
    return result;
  },
};
