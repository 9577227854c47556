/**
 * What a program declares once for all its tenants, and what it does with a tenant as a whole.
 *
 * @see docs/decisions.md#a-placeholder-stands-for-every-tenant
 * @module
 */

import { inSteps } from "../../base/outcome.ts";
import { KEY_VALUE_ERASE_TENANT } from "../../proto/generated/kvstore_client.ts";
import { CALL_OPTIONS, type CallOptions, checkOptions } from "../arguments.ts";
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

  /**
   * Deletes a tenant: its jobs in every state, its schedules and settings of queues, its keys, its
   * named migrations and its own indexes. Jobs that are running can no longer commit. Locks,
   * leases, listeners and the history stay.
   *
   * It takes steps, each with the timeout of `options`, until the tenant is empty. Programs can
   * write to the tenant during and after the call, so stop them first.
   *
   * ```ts
   * import { connect } from "@dkv/dkv";
   *
   * await using kv = await connect("127.0.0.1:50051");
   * await kv.tenants.of("initech").atomic().put("plan", "free").enqueue("mail", "hello").commit();
   * console.log(await kv.tenants.erase("initech")); // { deleted: 2 }
   * ```
   *
   * @returns how many keys, messages and other things this call has deleted.
   * @throws {DkvError} PERMISSION_DENIED unless the user may read and write the tenant's keys.
   * @throws {OutcomeUnknownError} if it fails after a part has been deleted. Call it again then.
   */
  async erase(
    tenant: string,
    options: CallOptions = {},
  ): Promise<{ readonly deleted: number }> {
    checkOptions(options, CALL_OPTIONS);
    const requests = requestsOfTenant(this.#requests, tenant);
    const owner = requests.ownerOf(requests.prefix.add(""));
    return await inSteps(async (noteChange) => {
      let deleted = 0;
      while (true) {
        const step = await owner.write(
          KEY_VALUE_ERASE_TENANT,
          { tenant },
          options,
        );
        deleted += step.deleted;
        if (!step.more) return { deleted };
        noteChange("A part of the tenant was erased");
      }
    });
  }
}
