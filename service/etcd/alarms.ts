/**
 * etcd's alarms. A node derives most of them from the current state, so they end with their cause: a full
 * disk, a database at its quota, or a replica with wrong data. An administrator can also raise NOSPACE,
 * which is replicated, and stops all writes that need space until it is disarmed.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { CallOptions } from "../admission.ts";
import type { EtcdContext } from "./handler.ts";

interface WireAlarm {
  /** The name of the enum value; a number if it is unknown. */
  action: string | number;
  alarm: string | number;
  memberID: string;
}

/** An `AlarmMember` message. */
export interface Alarm {
  readonly memberID: string;
  readonly alarm: "NOSPACE" | "CORRUPT";
  /** Null if an administrator has raised it. */
  readonly cause: string | null;
}

/** The alarms that this node knows for the database of a call, at most one per member and type. */
export function alarmsOf(context: EtcdContext): Alarm[] {
  const { admin, service, disk, nodeId, memberId } = context;
  const alarms = new Map<string, Alarm>();
  const add = (one: Alarm) => alarms.set(`${one.memberID} ${one.alarm}`, one);
  const memberID = memberId(nodeId);
  for (const other of admin.nodesWithFullDisk()) {
    if (other === nodeId) continue;
    const cause = `the disk of ${other} is full`;
    add({ memberID: memberId(other), alarm: "NOSPACE", cause });
  }
  const cause = disk.writeRefusal() ?? quotaProblem(context);
  if (cause !== null) add({ memberID, alarm: "NOSPACE", cause });
  if (service.isDiverged) {
    const cause = `the data of ${nodeId} differs from that of the other nodes`;
    add({ memberID, alarm: "CORRUPT", cause });
  }
  for (const memberID of admin.alarms()) {
    add({ memberID, alarm: "NOSPACE", cause: null });
  }
  return [...alarms.values()];
}

/** Like {@linkcode alarmsOf}, without the full disks of other nodes. */
export function ownAlarmsOf(context: EtcdContext): Alarm[] {
  const own = context.memberId(context.nodeId);
  return alarmsOf(context).filter(({ memberID, cause }) =>
    cause === null || memberID === own
  );
}

/** The data never quite reaches the quota, because the write that would exceed it fails. */
function quotaProblem({ service, disk, config }: EtcdContext): string | null {
  const { bytesMax } = service.quota;
  if (bytesMax === 0) return null;
  const { usedBytes } = disk.sizeOf(service.replica.group);
  const marginBytes = Math.min(config.settings.requestBytesMax, bytesMax / 4);
  return usedBytes + marginBytes < bytesMax
    ? null
    : `database ${service.database} uses ${usedBytes} of the ${bytesMax} bytes of its quota`;
}

/** The handler of `Maintenance.Alarm`. It returns the alarms that were found, raised or disarmed. */
export async function alarm(
  wire: WireAlarm,
  context: EtcdContext,
  options: CallOptions,
): Promise<{ alarms: readonly Alarm[] }> {
  const { action, alarm: type, memberID } = wire;
  const { admin } = context;
  // Every user may list alarms, which `etcdctl endpoint health` does.
  await admin.checkNow(
    action === "GET"
      ? { type: "look" }
      : { type: "administer", action: "change alarms" },
    options,
  );
  const alarms = alarmsOf(context)
    .filter((one) => type === "NONE" || one.alarm === type);
  // As in etcd, the list has the alarms of all members.
  if (action === "GET") return { alarms };
  const isKnown = action === "ACTIVATE" || action === "DEACTIVATE";
  if (isKnown && type === "NONE") return { alarms: [] };
  if (action === "ACTIVATE" && type === "NOSPACE") {
    await admin.setAlarm({ name: memberID, isRaised: true }, options);
    return { alarms: [{ memberID, alarm: type, cause: null }] };
  }
  if (action !== "DEACTIVATE") {
    const text = `Unsupported action ${action} for the alarm ${type}`;
    throw new DkvError("MALFORMED", text);
  }
  const found = alarms.find((one) => one.memberID === memberID);
  if (found === undefined) return { alarms: [] };
  if (found.cause !== null) {
    const text = `The alarm ${type} ends only with its cause: ${found.cause}`;
    throw new DkvError("MALFORMED", text);
  }
  await admin.setAlarm({ name: memberID, isRaised: false }, options);
  return { alarms: [found] };
}
