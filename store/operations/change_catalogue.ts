/**
 * `changeCatalogue` changes databases and the places of their replicas, which
 * `store/catalogue/catalogue.ts` keeps.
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
    // A full disk refuses only new databases. Other changes must still work, because some of them
    // move groups away from full disks.
    grows: change.type === "createDatabase",
  }),

  apply({ change }, { store: { catalogue, users } }) {
    const result = catalogue.apply(change);
    // Removes the permissions for a deleted database, or they would apply to a new database with
    // its name.
    if (change.type === "deleteDatabase" && result.type === "done") {
      users.databaseDeleted(change.name);
    }
    return result;
  },
};
