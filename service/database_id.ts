/**
 * The id of a database, such as `shop/17`, tells it from earlier and later databases with the same
 * name. A client sends the id with every call. Without it, a retry or a transaction that began
 * before a database was deleted would go on in a new or restored database with that name, which has
 * other data, and doesn't know which writes were applied.
 *
 * The number is the database's generation, which only grows. For `default`, it is the log index of
 * the last restore that replaced data. For other databases, it is the number of the first group.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import { type Database, DEFAULT } from "../store/catalogue/catalogue.ts";
import { replacedError } from "../store/restore/restore.ts";
import type { StoreState } from "../store/rows.ts";

/**
 * The id of a database other than `default`. The id of a group, such as `g17`, is never used again.
 */
export function idOfDatabase(
  { name, groups }: Pick<Database, "name" | "groups">,
): string {
  return `${name}/${groups[0]?.slice(1)}`;
}

/** The id of `default`, from the last restore of its store. */
export function idOfDefault(
  restore: StoreState["restore"],
): string {
  return `${DEFAULT}/${restore?.replacedIndex ?? 0}`;
}

/**
 * The error for a call that expects the database with the id `wanted`, if the replica belongs to
 * another database; otherwise null. If the replica's database is the older one, this node is merely
 * behind, so the error is NO_LEADER, after which clients try another node.
 */
export function refusalOfDatabaseId(
  wanted: string | undefined,
  replica: { readonly databaseId: string },
): DkvError | null {
  if (wanted === undefined) return null;
  const own = replica.databaseId;
  if (wanted === own) return null;
  const [name = "", generation] = own.split("/");
  const [wantedName, wantedGeneration] = wanted.split("/");
  if (wantedName === name && Number(wantedGeneration) > Number(generation)) {
    const text =
      `This node doesn't know yet that database ${name} was replaced`;
    return new DkvError("NO_LEADER", text);
  }
  const { code, message } = replacedError(name);
  return new DkvError(code, message);
}
