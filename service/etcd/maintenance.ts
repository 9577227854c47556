/**
 * etcd's `Maintenance` service: the node's status, snapshots, hashes and leadership transfers.
 *
 * @module
 */

import { createHash } from "node:crypto";
import type * as grpc from "@grpc/grpc-js";
import type { Wire } from "../server/call.ts";
import { alarm, alarmsOf } from "./alarms.ts";
import { toClamped } from "./convert.ts";
import {
  type EtcdContext,
  type EtcdHandler,
  memberContext,
} from "./handler.ts";
import { streamHandler, unaryHandlers } from "../server/handler.ts";
import { EtcdError, type EtcdErrorName } from "./errors.ts";
import { snapshot } from "./snapshot.ts";
import type { CallOptions } from "../admission.ts";
import { ETCD_CLUSTER_VERSION, ETCD_VERSION } from "../server/node_routes.ts";

/** The handlers of `etcdserverpb.Maintenance`. */
export function maintenanceHandlers(
  context: EtcdContext,
): grpc.UntypedServiceImplementation {
  return {
    ...unaryHandlers(memberContext(context), {
      Alarm: alarm,
      Status: status,
      Defragment: only("defragment the store", defragment),
      Downgrade: only("change the version", downgrade),
    }),
    // These need a replica of the database on this node.
    ...unaryHandlers(context, {
      Hash: only("read hashes", hash),
      HashKV: only("read hashes", hashKv),
      MoveLeader: moveLeader,
    }),
    Snapshot: streamHandler(
      memberContext(context),
      snapshot,
    ),
  };
}

/** A handler for administrators only. `action` completes "has no permission to". */
function only(action: string, handler: EtcdHandler): EtcdHandler {
  return async (wire, context, options) => {
    await context.admin.administer(action, options);
    return await handler(wire, context, options);
  };
}

/** Needs the role root, as in etcd 3.5.30. Monitoring calls it all the time, so it isn't audited. */
async function status(_wire: Wire, context: EtcdContext, options: CallOptions) {
  const { service, admin, memberId, disk } = context;
  await admin.authorize("read the status", options);
  const { group, commitIndex, appliedIndex, isLearner } = service.replica;
  const { bytes, usedBytes } = disk.sizeOf(group);
  const errors = alarmsOf(context).map(({ memberID, alarm, cause }) =>
    // etcd prints the message in protobuf's text format, which omits zeros.
    `memberID:${memberID} alarm:${alarm} ${cause ?? ""}`.replace(
      "memberID:0 ",
      "",
    )
  );
  if (service.leader === "") errors.unshift(new EtcdError("noLeader").message);
  return {
    header: context.header(),
    version: ETCD_VERSION,
    // The newest data may not be in the file yet.
    dbSize: Math.max(bytes, usedBytes),
    dbSizeInUse: usedBytes,
    leader: service.leader === "" ? "0" : memberId(service.leader),
    raftIndex: commitIndex,
    raftTerm: service.term,
    raftAppliedIndex: appliedIndex,
    errors,
    isLearner,
    storageVersion: ETCD_CLUSTER_VERSION,
    dbSizeQuota: service.quota.bytesMax,
    downgradeInfo: {},
  };
}

async function defragment(_wire: Wire, { disk }: EtcdContext) {
  await disk.defragment();
  return {};
}

/** A hash of everything that this node has applied. */
function hash(
  _wire: Wire,
  { service }: EtcdContext,
): Promise<Record<string, unknown>> {
  return Promise.resolve({ hash: service.replica.stateHash % 2 ** 32 });
}

/** A hash of all entries as of a revision, which is the same on every member. */
async function hashKv(
  wire: Wire,
  { service }: EtcdContext,
  options: CallOptions,
) {
  const digest = createHash("sha256");
  const revision = Math.max(0, toClamped(wire.revision)) || service.revision;
  const pages = service.list({
    ...options,
    range: { start: "", end: null },
    revision,
    limit: 0,
    keysOnly: false,
    reverse: false,
    serializable: true,
  });
  for await (const { entries } of pages) {
    for (const { key, value, ...numbers } of entries) {
      const { createRevision, modRevision, version, lease } = numbers;
      const fixed = [createRevision, modRevision, version, String(lease)];
      digest.update(JSON.stringify([key, value.length, ...fixed]));
      digest.update(value);
    }
  }
  const { compactRevision } = service.replica;
  return {
    hash: digest.digest().readUInt32BE(0),
    compact_revision: compactRevision === 0 ? -1 : compactRevision,
    hash_revision: revision,
  };
}

async function moveLeader(
  wire: Wire,
  { service, admin, nodeId, memberId }: EtcdContext,
  options: CallOptions,
) {
  await admin.authorize("transfer the leadership", options);
  if (service.leader !== nodeId) throw new EtcdError("notLeader");
  const members = await admin.members({
    ...options,
    serializable: true,
  });
  const target = members.find((member) =>
    memberId(member.nodeId) === wire.targetID && !member.isLearner
  );
  if (target === undefined) throw new EtcdError("badLeaderTransferee");
  await service.transferLeadership(target.nodeId, options);
  return {};
}

/** dkv cannot be downgraded to an older etcd, so no version is a valid target. */
function downgrade(wire: Wire): Promise<Record<string, unknown>> {
  const refuse = (name: EtcdErrorName) => Promise.reject(new EtcdError(name));
  if (wire.action === "CANCEL") return refuse("noInflightDowngrade");
  if (!/^\d+\.\d+(\.\d+)?$/.test(wire.version)) {
    return refuse("wrongDowngradeVersionFormat");
  }
  return refuse("invalidDowngradeTargetVersion");
}
