/**
 * Tenants, and the placeholder that matches every tenant. A tenant is the part of a key before
 * its first `/`, so all its state is in one shard (`shard_key.ts`).
 *
 * A "declaration" is the prefix of an index, or the path of a queue, with the placeholder instead
 * of a tenant. It belongs to every shard. The functions take keys and paths in latin1.
 *
 * A declaration stays when the program that made it ends. In other events:
 *
 * - After a split, both successors keep the declarations, their listeners and leases. Each shard
 *   hands out only its own tenants' messages, and trims the other tenants. Running handlers go on,
 *   and an erase goes on in the shard that now has its tenant. A declared queue's totals begin at
 *   0.
 * - In a restore, declarations return with each shard. Listeners are dropped, and their messages
 *   are ready again. A backup from before an erase brings the tenant back.
 * - A quota or a full disk applies to a shard. Builds of indexes wait, listeners may go a little
 *   beyond the limit (`listenerMarginBytes`) to drain their backlog, and an erase is accepted like
 *   a delete.
 * - A listener whose user loses the permission for any key reports PERMISSION_DENIED and tries
 *   again. Its messages return when its lease ends, and a failure that the listener isn't permitted
 *   to report uses none of the message's retries. An erase stops at its next batch.
 *
 * @see docs/decisions.md#one-declaration-covers-every-tenant
 * @module
 */

import type { Key } from "../../base/encoding/latin1.ts";

/**
 * What a declaration begins with. The first byte never occurs in UTF-8. Otherwise, somebody could
 * sign up under the placeholder's name, and a program would mistake that tenant for all tenants.
 * No key may begin with the placeholder, so it is too long to occur in a random key, such as a
 * hash.
 */
export const EVERY_TENANT: Key = "\xfeevery-tenant/";

export function isDeclaration(path: Key): boolean {
  return path.startsWith(EVERY_TENANT);
}

/** Returns the tenant of a path with its `/`; empty for a declaration or a path without tenant. */
export function tenantPrefixOf(path: Key): Key {
  const slash = path.indexOf("/");
  return slash <= 0 || isDeclaration(path) ? "" : path.slice(0, slash + 1);
}

/** A path with the placeholder instead of its tenant; null if the path has no tenant. */
export function declarationOf(path: Key): Key | null {
  const { length } = tenantPrefixOf(path);
  return length === 0 ? null : EVERY_TENANT + path.slice(length);
}

/** Reverses {@linkcode declarationOf}. `tenantPrefix` ends with its `/`. */
export function inTenant(declaration: Key, tenantPrefix: Key): Key {
  return tenantPrefix + declaration.slice(EVERY_TENANT.length);
}

/** A path as people see it: the placeholder is a star. */
export function shownPath(path: Key): Key {
  return isDeclaration(path) ? inTenant(path, "*/") : path;
}
