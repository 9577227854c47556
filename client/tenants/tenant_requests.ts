/**
 * Turns the name of a tenant into the prefix of its keys (`proto/formats/tenant.ts`).
 *
 * @module
 */

import type { Requests } from "../keys/requests.ts";

/**
 * The requests for the keys of one tenant.
 *
 * @throws {TypeError} for a name that would reach the keys of another tenant
 */
export function requestsOfTenant(root: Requests, tenant: string): Requests {
  // UTF-8 gives all halves of surrogate pairs the same bytes.
  const isName = typeof tenant === "string" && /^[^/\p{Cs}]+$/u.test(tenant);
  if (isName) return root.forTenant(`${tenant}/`);
  const shown = typeof tenant === "string" ? JSON.stringify(tenant) : tenant;
  throw new TypeError(
    `A tenant is well-formed text without "/", and not empty, but got ${shown}`,
  );
}
