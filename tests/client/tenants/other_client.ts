/**
 * For tests that use collections for all tenants beside collections or plain writes with any
 * prefix, which one client refuses.
 *
 * @module
 */

import {
  type Client,
  DEFAULT_RESERVED_PREFIXES,
} from "../../../client/client.ts";
import { requestsOf } from "../../../client/key_reader.ts";
import { TenantNames } from "../../../client/tenants/tenant_names.ts";
import { Tenants } from "../../../client/tenants/tenants.ts";

/** The tenants as another client would have them, but over the connections of `kv`. */
export function tenantsBeside(kv: Client): Tenants {
  return new Tenants(
    new TenantNames(requestsOf(kv), DEFAULT_RESERVED_PREFIXES),
  );
}
