/**
 * A tenant inherits an index from each declaration (`proto/formats/tenant.ts`). Requests name that
 * index like any other, by a prefix such as `acme/member/`, so it needs no rules of its own for
 * routing, permissions or cursors.
 *
 * A tenant may also have the same index of its own, from the time before the declaration. Whichever
 * of the two is ready then serves the tenant.
 *
 * @module
 */

import {
  declarationOf,
  inTenant,
  tenantPrefixOf,
} from "../../proto/formats/tenant.ts";
import type { StoredIndex } from "../../proto/generated/entry.ts";
import type { Index } from "../../proto/generated/kvstore.ts";
import type { Key } from "../range.ts";
import type { IndexPlace } from "./layout.ts";

/** A stored definition, or the definition that a tenant inherits. */
export type FoundIndex = StoredIndex & IndexPlace;

/** The declaration from which an index would be inherited; null if its prefix has no tenant. */
export function declaringIndexOf(index: Index): Index | null {
  const prefix = declarationOf(index.prefix);
  return prefix === null ? null : { ...index, prefix };
}

/** The index that the tenant of `path` inherits from a declaration. */
export function inherit(declared: StoredIndex, path: Key): FoundIndex {
  const tenantPrefix = tenantPrefixOf(path);
  const prefix = inTenant(declared.index.prefix, tenantPrefix);
  return { ...declared, index: { ...declared.index, prefix }, tenantPrefix };
}
