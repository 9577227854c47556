/**
 * etcd's `Lease` service. etcd's TTLs are in seconds, dkv's in milliseconds.
 *
 * @module
 */

import { type DuplexStream, InvalidRequest } from "../server/call.ts";
import type { Caller } from "../../store/caller.ts";
import type * as grpc from "@grpc/grpc-js";
import {
  duplexHandler,
  type Handlers,
  serveRenewals,
  unaryHandlers,
} from "../server/handler.ts";
import { lengthOf } from "../../base/bytes.ts";
import { encodeLeaseIds, encodeLeaseKeys } from "./codec.ts";
import { LIMITS } from "../../base/limits.ts";
import { toLease } from "../grpc/convert.ts";
import { hasCode } from "../../base/errors.ts";
import type { EtcdContext } from "./handler.ts";
import { EtcdError } from "./errors.ts";
import { toClamped } from "./convert.ts";
import type { CallOptions } from "../admission.ts";
import type { KeyValueService } from "../key_value_service.ts";

/** How the read queue treats an encoded list. */
const LIST = { kind: "range", bytesOf: lengthOf } as const;
const SECOND_MS = 1000;

/**
 * As in etcd, a granted TTL is at least this many election timeouts, so that a lease can be renewed
 * after a leader change.
 */
const TTL_ELECTIONS_MIN = 1.5;

/** After so many election timeouts, a renewal fails: the client needs time to try another node. */
const RENEWAL_ELECTIONS = 4;

interface WireLease {
  ID: string;
}

/** The handlers of `etcdserverpb.Lease`. */
export function leaseHandlers(
  context: EtcdContext,
): grpc.UntypedServiceImplementation {
  return {
    ...unaryHandlers(context, LEASE),
    LeaseKeepAlive: duplexHandler(context, serveKeepAlive),
  };
}

const LEASE: Handlers<EtcdContext> = {
  async LeaseGrant(
    wire: WireLease & { TTL: string },
    { service, admin, config },
    options,
  ) {
    const seconds = toClamped(wire.TTL);
    if (seconds * SECOND_MS > LIMITS.leaseTtlMsMax) {
      await service.authorize({ type: "inspect" }, options);
      // etcd reports an alarm first.
      const hasAlarm = admin.alarms().length > 0;
      throw new EtcdError(hasAlarm ? "noSpace" : "leaseTtlTooLarge");
    }
    const { electionTicksMin, tickMs } = config.settings;
    const secondsMin = Math.ceil(
      TTL_ELECTIONS_MIN * electionTicksMin * tickMs / SECOND_MS,
    );
    const granted = await service.grant({
      lease: toLease(wire.ID),
      ttlMs: Math.max(seconds, secondsMin) * SECOND_MS,
    }, options);
    return { ID: granted.lease.toString(), TTL: granted.ttlMs / SECOND_MS };
  },

  async LeaseRevoke(wire: WireLease, { service, header }, options) {
    const { revision } = await service.revoke(
      await toExistingLease(wire, service, options),
      options,
    );
    return { header: header(revision) };
  },

  /** As in etcd, a lease that does not exist has a TTL of -1. */
  async LeaseTimeToLive(
    wire: WireLease & { keys: boolean },
    { service },
    options,
  ) {
    try {
      const lease = await service.timeToLive(
        await toExistingLease(wire, service, options),
        options,
      );
      return {
        ID: wire.ID,
        TTL: Math.trunc(lease.remainingMs / SECOND_MS),
        grantedTTL: Math.trunc(lease.ttlMs / SECOND_MS),
        list: wire.keys
          ? await service.reads.runSteps(() => encodeLeaseKeys(lease.keys()), {
            ...options,
            ...LIST,
          })
          : [],
      };
    } catch (error) {
      if (!isNotFound(error)) throw error;
      return { ID: wire.ID, TTL: -1 };
    }
  },

  async LeaseLeases(_wire, { service }, options) {
    const ids = await service.leases(options);
    const encode = () => encodeLeaseIds(ids());
    return {
      list: await service.reads.runSteps(encode, { ...options, ...LIST }),
    };
  },
};

/** No lease has the id 0, but the response to a request for it needs a permission, too. */
async function toExistingLease(
  wire: WireLease,
  service: KeyValueService,
  options: CallOptions,
): Promise<bigint> {
  const lease = toLease(wire.ID);
  if (lease !== 0n) return lease;
  await service.authorize({ type: "inspect" }, options);
  throw new EtcdError("leaseNotFound");
}

/** As in etcd, the response for a lease that does not exist has a TTL of 0. */
function serveKeepAlive(
  call: DuplexStream,
  { context, caller }: { context: EtcdContext; caller: Caller },
): void {
  const { service, header, toStatus, config: { settings } } = context;
  const timeoutMs = RENEWAL_ELECTIONS * settings.electionTicksMin *
    settings.tickMs;
  const renew = async (wire: WireLease | InvalidRequest) => {
    if (wire instanceof InvalidRequest) throw wire.error;
    try {
      const options = { caller, timeoutMs };
      const lease = await toExistingLease(wire, service, options);
      const { ttlMs } = await service.keepAlive(lease, options);
      return { header: header(), ID: wire.ID, TTL: ttlMs / SECOND_MS };
    } catch (error) {
      if (!isNotFound(error)) throw error;
      return { header: header(), ID: wire.ID, TTL: 0 };
    }
  };
  serveRenewals(call, { renew, toStatus });
}

function isNotFound(error: unknown): boolean {
  return error instanceof EtcdError ||
    hasCode(error, "LEASE_NOT_FOUND");
}
