/**
 * Lets a walk over the records that a declaration covers jump over the other keys of each tenant.
 * The build of an index (`indexes/build.ts`) and `reads/tenant_scan.ts` make such walks.
 *
 * @module
 */

import { prefixEnd } from "../base/encoding/latin1.ts";
import {
  inTenant,
  isDeclaration,
  tenantPrefixOf,
} from "../proto/formats/tenant.ts";
import { type Key, keyAfter } from "./range.ts";

/**
 * For a key between one tenant's covered records and the next tenant's, returns where the walk
 * looks next. Returns null if the declaration `prefix` covers `key`, or if `prefix` isn't a
 * declaration.
 */
export function endOfGap(prefix: Key, key: Key): Key | null {
  if (!isDeclaration(prefix)) return null;
  const tenantPrefix = tenantPrefixOf(key);
  if (tenantPrefix === "") return keyAfter(key);
  const records = inTenant(prefix, tenantPrefix);
  if (key.startsWith(records)) return null;
  return key < records ? records : prefixEnd(tenantPrefix);
}
