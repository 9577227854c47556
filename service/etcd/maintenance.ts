/**
 * etcd's `Maintenance` service: the node's status, snapshots, hashes and leadership transfers.
 *
 * What clients see:
 *
 * - In a snapshot, `remaining_bytes` is 1 until the last response.
 * - On a node without a replica of the client's database, `Status` describes `default`, and the
 *   hashes and `MoveLeader` fail.
 * - Each database and shard has its own `cluster_id`, because it has its own Raft term. On a node
 *   without a replica, logins, member lists and maintenance calls have the id and term of
 *   `default`.
 * - A defragmentation gives empty pages back to the file system, and doesn't merge partly used
 *   pages.
 *
 * @module
 */

import { createHash } from "node:crypto";
import { paddingBytes } from "../../cluster/backup/frame.ts";
import { FULL_BACKUP } from "../../cluster/backup/request.ts";
import type { MAINTENANCE_METHODS } from "../../proto/generated/etcd.ts";
import { ETCD_CLUSTER_VERSION, ETCD_VERSION } from "../server/node_routes.ts";
import { alarm, alarmsOf } from "./alarms.ts";
import { EtcdError } from "./errors.ts";
import type { EtcdHandlers } from "./handler.ts";

type Methods = typeof MAINTENANCE_METHODS;
type ReplicaMethod = "Hash" | "HashKV" | "MoveLeader";

/** The methods that a node serves even without a replica of the client's database. */
export const ON_ANY_NODE: EtcdHandlers<Omit<Methods, ReplicaMethod>> = {
  Alarm: alarm,

  /**
   * Any login will do, as in etcd 3.5.16 and 3.7.1. etcd 3.5.30 demands the role root, which later
   * releases have taken back (etcd-io/etcd#21811).
   */
  async Status(_request, context, options) {
    const { service, admin, memberId, space } = context;
    await admin.admit({ type: "look" }, { ...options, allowStale: true });
    const { commitIndex, appliedIndex, isLearner } = service.status;
    const { bytes, usedBytes } = space.sizeOf(service.replica.id);
    const errors = alarmsOf(context).map(({ memberID, alarm, cause }) => {
      // etcd prints the message in protobuf's text format, which omits zeros.
      const member = memberID === 0n ? "" : `memberID:${memberID} `;
      return `${member}alarm:${alarm.toUpperCase()} ${cause ?? ""}`;
    });
    if (service.leader === "") {
      errors.unshift(new EtcdError("NO_LEADER").message);
    }
    const status = {
      header: context.header(),
      version: ETCD_VERSION,
      // The newest data may not be in the file yet.
      dbSize: Math.max(bytes, usedBytes),
      dbSizeInUse: usedBytes,
      leader: service.leader === "" ? 0n : memberId(service.leader),
      raftIndex: commitIndex,
      raftTerm: service.replica.core.term,
      raftAppliedIndex: appliedIndex,
      errors,
      isLearner,
      storageVersion: ETCD_CLUSTER_VERSION,
      dbSizeQuota: service.quota.bytesMax,
      downgradeInfo: { enabled: false, targetVersion: "" },
    };
    const { credentials } = options.reader.info;
    if (admin.authentication.mayUse(credentials, service.database)) {
      return status;
    }
    // These numbers would show how large and how busy the database of other users is.
    const hidden = {
      dbSize: 0,
      dbSizeInUse: 0,
      raftIndex: 0,
      raftAppliedIndex: 0,
    };
    return { ...status, ...hidden, header: context.header(0) };
  },

  async Defragment(_request, { admin, space }, options) {
    await admin.administer("defragment the store", options);
    await space.defragment();
  },

  /** dkv cannot be downgraded to an older etcd, so no version is a valid target. */
  async Downgrade({ action, version }, { admin }, options) {
    await admin.administer("change the version", options);
    if (action === "cancel") throw new EtcdError("noInflightDowngrade");
    throw /^\d+\.\d+(\.\d+)?$/.test(version)
      ? new EtcdError("invalidDowngradeTargetVersion")
      : new EtcdError("wrongDowngradeVersionFormat");
  },

  /**
   * Sends a backup of the whole cluster in dkv's format, so that existing backup jobs protect all
   * databases. As in etcd 3.5, it is padded to whole sectors, and its SHA-256 follows. The size
   * isn't known in advance, so `remainingBytes` is 1 until the digest.
   */
  async *Snapshot(_request, { backups, header }, call) {
    const digest = createHash("sha256");
    let bytes = 0;
    const response = (blob: Uint8Array, remainingBytes = 1) => ({
      header: header(),
      remainingBytes,
      blob,
      version: ETCD_CLUSTER_VERSION,
    });
    const chunks = backups.read(FULL_BACKUP, { ...call, hasDigest: true });
    for await (const blob of chunks) {
      digest.update(blob);
      bytes += blob.length;
      yield response(blob);
    }
    const padding = new Uint8Array(paddingBytes(bytes));
    if (padding.length > 0) yield response(padding);
    yield response(digest.update(padding).digest(), 0);
  },
};

/** The methods that need a replica of the database on this node. */
export const ON_A_REPLICA: EtcdHandlers<Pick<Methods, ReplicaMethod>> = {
  /** A hash of everything that this node has applied. */
  async Hash(_request, { service, admin }, options) {
    await admin.administer("read hashes", options);
    return { hash: service.status.hash % 2 ** 32 };
  },

  /** A hash of all entries as of a revision, which is the same on every member. */
  async HashKV(request, { service, admin }, options) {
    await admin.administer("read hashes", options);
    const digest = createHash("sha256");
    const revision = Math.max(0, request.revision) ||
      service.replica.store.revision;
    const all = { range: { start: "", end: null }, revision };
    const pages = service.reads.list({
      ...options,
      ...all,
      allowStale: true,
    });
    for await (const { entries } of pages) {
      for (const { key, value, ...numbers } of entries) {
        const { createRevision, modRevision, version, lease } = numbers;
        const fixed = [createRevision, modRevision, version, String(lease)];
        digest.update(JSON.stringify([key, value.length, ...fixed]));
        digest.update(value);
      }
    }
    return {
      hash: digest.digest().readUInt32BE(0),
      compactRevision: service.status.compactRevision || -1,
      hashRevision: revision,
    };
  },

  async MoveLeader({ targetID }, { service, admin, memberId }, options) {
    await admin.authorize("transfer the leadership", options);
    if (!service.isLeader) throw new EtcdError("notLeader");
    const target = admin.membership.list().find((member) =>
      memberId(member.nodeId) === targetID && !member.isLearner
    );
    if (target === undefined) throw new EtcdError("badLeaderTransferee");
    await service.maintenance.transferLeadership(target.nodeId, options);
  },
};
