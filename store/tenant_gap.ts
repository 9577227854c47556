/**
 * Lets a walk over the records of all tenants jump over their other keys.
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
 * Other keys lie between the records that a declaration covers in two tenants. For such a key,
 * returns where the walk looks next. Returns null if `key` is a record, or if `prefix` isn't a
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
