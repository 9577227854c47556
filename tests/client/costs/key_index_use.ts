/**
 * How the calls of `reads.ts` use the key index. The lists are exact: a call fails if it is missing
 * from a list, and also if it no longer belongs there. A name applies inside transactions, too.
 *
 * @module
 */

import type { Comparison } from "./meter.ts";
import type { Read } from "./reads.ts";

/**
 * These calls meet thousands of deleted keys in a row, which are still in the history. They pass
 * some hundred of these keys, and then search for the next existing key by counts.
 */
export const PASS_RECENT_DELETES: readonly string[] = [
  "Admin.browse",
  "AllTenants.count",
  "AllTenants.list",
  "AllTenants.totals",
  "AllTenants.totalsByTenant",
  "KeyReader.list among deleted keys",
  "TenantCollections.migrate",
  "Tenants.list",
  "Tx.list among deleted keys",
];

/** All other calls must read a page. Otherwise, their costs would say nothing about the disk. */
export const READ_NO_PAGE: readonly string[] = [
  // These calls read no key.
  "Client.status",
  "Databases.list",
  "Driver.watch",
  "Users.list",
  "Watch.synced",
  // The rows of messages, of versions and of the timeline answer these calls.
  "History.diff",
  "History.revisionAt",
  "Queue.get",
  "Queue.messages",
  "Queue.result",
  // The call's previous write has put its key into the memtable.
  "KeyValue.update",
  "Tenants.reopen",
  // Likewise, and the record keeps its unique value, which then needs no search.
  "Collection.patch",
  "Collection.update",
  "CollectionTx.patch, first in a transaction",
  "CollectionTx.patch, after the transaction's own write",
  "CollectionTx.update, first in a transaction",
  "CollectionTx.update, after the transaction's own write",
];

/** The counts of the searches for the next existing key. A walk would take thousands of visits. */
const SEARCH_VISITS = 250;

/** The name of a call in the lists above. */
export function listedNameOf({ name }: Read): string {
  return name.split(",")[0]!;
}

/** The growth of a call: its own, and the growth that deleted keys add. */
export function growthOf(
  read: Read,
): Pick<Comparison, "grows" | "extraVisits"> {
  const { grows = [] } = read;
  const searches = PASS_RECENT_DELETES.includes(listedNameOf(read));
  return {
    grows: searches ? [...grows, "tombstones"] : grows,
    extraVisits: searches ? SEARCH_VISITS : 0,
  };
}
