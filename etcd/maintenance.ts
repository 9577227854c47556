/**
 * etcd's `Maintenance` service: the node's status, snapshots, hashes and leadership transfers.
 *
 * @module
 */

import { createHash } from "node:crypto";
import type * as grpc from "@grpc/grpc-js";
import { Budget } from "../base/budget.ts";
import type { Wire } from "../server/call.ts";
import { LIMITS } from "../base/limits.ts";
import type { EtcdContext, EtcdHandler } from "./handler.ts";
import {
  type Responses,
  type StreamCall,
  streamHandler,
  unaryHandlers,
} from "../grpc/handler.ts";
import { EtcdError, type EtcdErrorName } from "./errors.ts";
import type { CallOptions } from "../service/admission.ts";
import { readPieces, removeSnapshot } from "../disk/snapshots.ts";
import { ETCD_VERSION } from "../server/node_routes.ts";

/** Clients expect a multiple of this size, followed by the digest. */
const SECTOR_BYTES = 512;

/** The handlers of `etcdserverpb.Maintenance`. */
export function maintenanceHandlers(
  context: EtcdContext,
): grpc.UntypedServiceImplementation {
  const open = new Budget(SNAPSHOTS_MAX);
  return {
    ...unaryHandlers(context, {
      Alarm: only("read alarms", () => Promise.resolve({ alarms: [] })),
      // As in etcd, everyone may read it.
      Status: status,
      // SQLite reuses free pages, so there is nothing to do.
      Defragment: only("defragment the store", () => Promise.resolve({})),
      Hash: only("read hashes", hash),
      HashKV: only("read hashes", hashKv),
      MoveLeader: moveLeader,
      Downgrade: only("change the version", downgrade),
    }),
    Snapshot: streamHandler(
      context,
      (_wire, own, call) => snapshot(own, { call, open }),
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

function status(
  _wire: Wire,
  { service, memberId, disk }: EtcdContext,
): Promise<Record<string, unknown>> {
  const { commitIndex, appliedIndex, isLearner } = service.replica;
  const refusal = disk.writeRefusal();
  return Promise.resolve({
    version: ETCD_VERSION,
    dbSize: disk.bytes(),
    dbSizeInUse: disk.bytes(),
    leader: service.leader === "" ? "0" : memberId(service.leader),
    raftIndex: commitIndex,
    raftTerm: service.term,
    raftAppliedIndex: appliedIndex,
    errors: refusal === null ? [] : [refusal],
    isLearner,
  });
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
  const pages = service.list({
    ...options,
    range: { start: "", end: null },
    revision: Number(wire.revision),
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
  };
}

async function moveLeader(
  wire: Wire,
  { service, admin, nodeId, memberId }: EtcdContext,
  options: CallOptions,
) {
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

/** dkv cannot be downgraded, so this only responds as etcd would. */
function downgrade(wire: Wire): Promise<Record<string, unknown>> {
  const refuse = (name: EtcdErrorName) => Promise.reject(new EtcdError(name));
  if (wire.action === "CANCEL") return refuse("noInflightDowngrade");
  if (!/^\d+\.\d+(\.\d+)?$/.test(wire.version)) {
    return refuse("wrongDowngradeVersionFormat");
  }
  if (wire.version.startsWith("3.4") && wire.action === "VALIDATE") {
    return Promise.resolve({ version: ETCD_VERSION });
  }
  return refuse("invalidDowngradeTargetVersion");
}

/** Each is a copy of the database on the disk of the node. */
const SNAPSHOTS_MAX = 2;

/** The database file, padded to whole sectors, and its SHA-256, which etcd's clients verify. */
async function* snapshot(
  context: EtcdContext,
  { call, open }: { call: StreamCall; open: Budget },
): Responses {
  await context.admin.administer("read a snapshot", call);
  open.check(1, "snapshots are being read");
  open.charge(1);
  try {
    yield* readSnapshot(context, call.signal);
  } finally {
    open.release(1);
  }
}

async function* readSnapshot(
  context: EtcdContext,
  signal: AbortSignal,
): Responses {
  const file = await context.disk.snapshot();
  try {
    const padding = (SECTOR_BYTES - file.bytes % SECTOR_BYTES) % SECTOR_BYTES;
    const digest = createHash("sha256");
    let left = file.bytes + padding;
    const response = (blob: Uint8Array) => {
      digest.update(blob);
      left -= blob.length;
      return { header: context.header(), remaining_bytes: left, blob };
    };
    for await (
      const blob of readPieces(file.path, LIMITS.snapshotChunkBytes)
    ) {
      if (signal.aborted) return;
      yield response(blob);
    }
    if (padding > 0) yield response(new Uint8Array(padding));
    const blob = digest.digest();
    yield { header: context.header(), remaining_bytes: 0, blob };
  } finally {
    await removeSnapshot(file);
  }
}
