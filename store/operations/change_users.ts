/**
 * `changeUsers` changes users and roles, which `store/users/users.ts` keeps.
 *
 * @module
 */

import type { ChangeUsers, UserChange } from "../../proto/generated/entry.ts";
import { unknownDatabase } from "../catalogue/catalogue.ts";
import type { CommandDefinition } from "./definition.ts";

export const CHANGE_USERS: CommandDefinition<ChangeUsers, "done"> = {
  result: "done",
  check() {},

  footprint: ({ change }) => ({
    type: "administer",
    action: "change users and roles",
    // A full disk refuses the changes that may add to the state, but still lets access be removed.
    grows: !/^(delete|revoke)/.test(change.type),
  }),

  apply({ change }, { store: { users, catalogue } }) {
    const database = databaseOf(change);
    const isKnown = database === undefined ||
      catalogue.database(database) !== null;
    return isKnown ? users.apply(change) : unknownDatabase(database);
  },
};

/**
 * The database that a change gives access to, which must exist. An access token without
 * `isInCatalogue` is for data inside `default`, so the catalogue needn't have its database.
 */
function databaseOf(change: UserChange): string | undefined {
  if (change.type === "grantPermission") return change.permission.database;
  if (change.type === "addUser") return change.database;
  return change.type === "addTokenUser" && change.access.isInCatalogue
    ? change.access.database
    : undefined;
}
