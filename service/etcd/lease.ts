/**
 * etcd's `Lease` service. etcd's TTLs are in seconds, dkv's in milliseconds.
 *
 * @module
 */

import { lengthOf, type Pieces } from "../../base/encoding/bytes.ts";
import { detached } from "../../base/call.ts";
import { DkvError, hasCode } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { encode } from "../../base/encoding/protobuf.ts";
import * as etcd from "../../proto/generated/etcd.ts";
import type { CallOptions } from "../admission.ts";
import type { KeyValueService } from "../key_value_service.ts";
import { leaseLayout } from "../lease_keys.ts";
import { InvalidRequest } from "../server/call.ts";
import { responseOf, visibleTo } from "../server/handler.ts";
import { serveRenewals } from "../server/renewals.ts";
import { EtcdError } from "./errors.ts";
import type { EtcdContext, EtcdHandlers } from "./handler.ts";
import { encodeList } from "./large_responses.ts";
import type { LeaseInfo } from "../../store/timers.ts";
import { checkLease } from "../../store/validate.ts";

const SECOND_MS = 1000;
const INSPECT_DATA = { type: "inspectData" } as const;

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
      // The request won't reach `service.write`, which checks permissions. So check here that the
      // caller may use the database.
      await service.admit(
        { type: "inspect" },
        { ...options, allowStale: true },
      );
      // As in etcd, an alarm is reported before a TTL that is too large.
      const hasAlarm = admin.catalogue.alarms().length > 0;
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

  /**
   * As in etcd, the response for a lease that does not exist has a TTL of 0. `takeDetour` may hand
   * the rest of the stream to another node (`../server/renewals.ts`).
   */
  LeaseKeepAlive(call, { context, caller, takeDetour }) {
    const { service, header, toStatus, config: { settings } } = context;
    const timeoutMs = RENEWAL_ELECTIONS * settings.electionTicksMin *
      settings.tickMs;
    const options = { caller, timeoutMs, reader: detached(call) };
    const counts = context.counts.of(service.database);
    serveRenewals(call, {
      takeDetour,
      toStatus,
      async renew(request) {
        if (request instanceof InvalidRequest) throw request.error;
        const { ID } = request;
        const renewal = { type: "keepAlive", lease: ID } as const;
        const lease = await service.write(renewal, options)
          .catch(nullIfMissing(service, options));
        counts.add(lease ? "OK" : "LEASE_NOT_FOUND");
        return { header: header(), ID, TTL: toSeconds(lease?.ttlMs ?? 0) };
      },
    });
  },

  /** As in etcd, a lease that does not exist has a TTL of -1. */
  async LeaseTimeToLive(request, context, options) {
    const found = await readLease(request, context, options)
      .catch(nullIfMissing(context.service, options));
    return found ?? { ID: request.ID, TTL: -1, grantedTTL: 0, keys: [] };
  },

  async LeaseLeases(_request, context, options) {
    const write = etcd.writeLeaseLeasesResponse;
    const sliceOf = (ids: bigint[]) => ({ leases: ids.map((ID) => ({ ID })) });
    const list = await context.service.reads.read<Pieces>(
      INSPECT_DATA,
      { ...options, bytesOf: lengthOf },
      ({ leases }) => encodeList(leases.ids(), write, sliceOf),
    );
    const header = visibleTo(options.caller, context).header();
    return { encoded: [encode(write, { header, leases: [] }), ...list] };
  },
};

/** @throws {DkvError} LEASE_INVALID, LEASE_NOT_FOUND */
async function readLease(
  { ID: lease, keys: withKeys }: etcd.LeaseTimeToLiveRequest,
  context: EtcdContext,
  options: CallOptions,
) {
  checkLease(lease);
  const { reads } = context.service;
  if (!withKeys) {
    return await reads.readNow(
      INSPECT_DATA,
      options,
      ({ leases }) => leaseResponse(leases.get(lease)),
    );
  }
  const { header } = visibleTo(options.caller, context);
  const encodeInfo = (info: LeaseInfo) =>
    encode(etcd.writeLeaseTimeToLiveResponse, {
      header: header(),
      ...leaseResponse(info),
    });
  const encoded = await reads.respondFrom(
    INSPECT_DATA,
    options,
    ({ leases }) => leaseLayout(leases, { lease, encodeInfo }),
  );
  return responseOf(encoded, context);
}

function leaseResponse({ lease, ttlMs, remainingMs }: LeaseInfo) {
  return {
    ID: lease,
    TTL: toSeconds(remainingMs),
    grantedTTL: toSeconds(ttlMs),
    keys: [],
  };
}

/**
 * Returns a function for `catch` that turns the error for a missing lease into null. The lease id 0
 * is invalid, and also counts as missing. Its error comes before any check of permissions, so the
 * function checks that the caller may use the database.
 */
function nullIfMissing(service: KeyValueService, options: CallOptions) {
  return async (error: unknown) => {
    if (hasCode(error, "LEASE_INVALID")) {
      await service.admit(
        { type: "inspect" },
        { ...options, allowStale: true },
      );
    } else if (!hasCode(error, "LEASE_NOT_FOUND")) throw error;
    return null;
  };
}

function toSeconds(ms: number): number {
  return Math.trunc(ms / SECOND_MS);
}
