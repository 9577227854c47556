/**
 * What a program declares once for all its tenants, and what it does with a tenant as a whole.
 *
 * @see docs/decisions.md#a-placeholder-stands-for-every-tenant
 * @module
 */

import { Keyspace } from "../keyspace.ts";
import type { Requests } from "../requests.ts";
import { requestsOfTenant } from "./tenant_requests.ts";

/**
 * The tenants of a database. A tenant is the part of a key before its first `/`, and needn't be
 * created. {@linkcode Client.tenants} returns this object.
 */
export class Tenants {
  /** These requests have no prefix. */
  readonly #requests: Requests;

  /** @internal */
  constructor(requests: Requests) {
    this.#requests = requests;
  }

  /**
   * Returns a client for the keys of one tenant. Unlike `prefix`, it refuses a name that would
   * reach the keys of another tenant.
   *
   * ```ts
   * import { connect } from "@dkv/dkv";
   *
   * await using kv = await connect("127.0.0.1:50051");
   * await kv.tenants.of("acme").put("plan", "free");
   * console.log((await kv.get("acme/plan"))?.text()); // free
   * ```
   *
   * @throws {TypeError} if the name is empty, or contains a `/`.
   */
  of(tenant: string): Keyspace {
    return new Keyspace(requestsOfTenant(this.#requests, tenant));
  }
}
