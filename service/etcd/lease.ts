/**
 * etcd's `Lease` service. etcd's TTLs are in seconds, dkv's in milliseconds.
 *
 * @module
 */

import { lengthOf } from "../../base/bytes.ts";
import { DkvError, hasCode } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { encode } from "../../base/protobuf.ts";
import * as etcd from "../../proto/generated/etcd.ts";
import type { CallOptions } from "../admission.ts";
import type { KeyValueService } from "../key_value_service.ts";
import { InvalidRequest } from "../server/call.ts";
import { serveRenewals, visibleTo } from "../server/handler.ts";
import { EtcdError } from "./errors.ts";
import type { EtcdHandlers } from "./handler.ts";
import { encodeList } from "./large_responses.ts";

const SECOND_MS = 1000;

/**
 * As in etcd, a granted TTL is at least this many election timeouts, so that a lease can be renewed
 * after a leader change.
 */
const TTL_ELECTIONS_MIN = 1.5;

/** A renewal fails after this many election timeouts: the client needs time to try another node. */
const RENEWAL_ELECTIONS = 4;

export const LEASE: EtcdHandlers<typeof etcd.LEASE_METHODS> = {
  async LeaseGrant({ ID, TTL }, { service, admin, config }, options) {
    if (TTL * SECOND_MS > LIMITS.leaseTtlMsMax) {
      await service.admission.authorize({ type: "inspect" }, options);
      // etcd reports an alarm first.
      const hasAlarm = admin.group.store.catalogue.alarms().length > 0;
      throw new EtcdError(hasAlarm ? "noSpace" : "leaseTtlTooLarge");
    }
    const { electionTicksMin, tickMs } = config.settings;
    const secondsMin = Math.ceil(
      TTL_ELECTIONS_MIN * electionTicksMin * tickMs / SECOND_MS,
    );
    const ttlMs = Math.max(TTL, secondsMin) * SECOND_MS;
    const grant = { type: "grant", lease: ID, ttlMs } as const;
    const granted = await service.write(grant, options);
    return { ID: granted.lease, TTL: toSeconds(granted.ttlMs), error: "" };
  },

  async LeaseRevoke({ ID }, { service, header }, options) {
    const revoked = await service.write({ type: "revoke", lease: ID }, options)
      .catch(nullIfMissing(service, options));
    if (revoked !== null) return { header: header(revoked.revision) };
    throw new DkvError("LEASE_NOT_FOUND", `Lease ${ID} does not exist`);
  },

  /** As in etcd, the response for a lease that does not exist has a TTL of 0. */
  LeaseKeepAlive(call, { context, caller }) {
    const { service, header, toStatus, config: { settings } } = context;
    const timeoutMs = RENEWAL_ELECTIONS * settings.electionTicksMin *
      settings.tickMs;
    const options = { caller, timeoutMs };
    serveRenewals(call, {
      toStatus,
      async renew(request) {
        if (request instanceof InvalidRequest) throw request.error;
        const { ID } = request;
        const renewal = { type: "keepAlive", lease: ID } as const;
        const lease = await service.write(renewal, options)
          .catch(nullIfMissing(service, options));
        return { header: header(), ID, TTL: toSeconds(lease?.ttlMs ?? 0) };
      },
    });
  },

  /** As in etcd, a lease that does not exist has a TTL of -1. */
  async LeaseTimeToLive({ ID, keys }, context, options) {
    const { service } = context;
    const lease = await service.timeToLive(ID, options)
      .catch(nullIfMissing(service, options));
    const missing = { ID, TTL: -1, grantedTTL: 0, keys: [] };
    if (lease === null) return missing;
    const TTL = toSeconds(lease.remainingMs);
    const response = { ...missing, TTL, grantedTTL: toSeconds(lease.ttlMs) };
    if (!keys) return response;
    const write = etcd.writeLeaseTimeToLiveResponse;
    const sliceOf = (keys: string[]) => ({
      ID: 0n,
      TTL: 0,
      grantedTTL: 0,
      keys,
    });
    const steps = () => encodeList(lease.keys(), write, sliceOf);
    const list = await service.reads.runSteps(steps, options, lengthOf)
      .catch(nullIfMissing(service, options));
    if (list === null) return missing;
    const header = visibleTo(options.caller, context).header();
    return { encoded: [encode(write, { header, ...response }), ...list] };
  },

  async LeaseLeases(_request, context, options) {
    const { service } = context;
    const ids = await service.leases(options);
    const write = etcd.writeLeaseLeasesResponse;
    const sliceOf = (some: bigint[]) => ({
      leases: some.map((ID) => ({ ID })),
    });
    const steps = () => encodeList(ids(), write, sliceOf);
    const list = await service.reads.runSteps(steps, options, lengthOf);
    const header = visibleTo(options.caller, context).header();
    return { encoded: [encode(write, { header, leases: [] }), ...list] };
  },
};

/**
 * Catches the error for a missing lease. No lease has the id 0, but the response to that id needs a
 * permission, too.
 */
function nullIfMissing(service: KeyValueService, options: CallOptions) {
  return async (error: unknown) => {
    if (hasCode(error, "LEASE_INVALID")) {
      await service.admission.authorize({ type: "inspect" }, options);
    } else if (!hasCode(error, "LEASE_NOT_FOUND")) throw error;
    return null;
  };
}

function toSeconds(ms: number): number {
  return Math.trunc(ms / SECOND_MS);
}
