/**
 * etcd's alarms. A node derives most of them from the current state, so they end with their cause:
 * a full disk, a database at its quota, or a replica with wrong data. An administrator can also
 * raise NOSPACE, which is replicated, and stops all writes that need space until it is disarmed.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { AlarmMember, AlarmRequest } from "../../proto/generated/etcd.ts";
import type { CallOptions } from "../admission.ts";
import type { EtcdContext } from "./handler.ts";

export interface Alarm extends AlarmMember {
  readonly alarm: "nospace" | "corrupt";
  /** Why the node has the alarm; null if an administrator has raised the alarm. */
  readonly cause: string | null;
}

/**
 * The alarms that this node knows for the database of a call, at most one per member and type. The
 * only problem that it derives for other nodes is a full disk: `fullNodes` has their ids.
 */
export function alarmsOf(
  context: EtcdContext,
  fullNodes = context.space.nodesWithFullDisk(),
): Alarm[] {
  const { service, space, nodeId, memberId } = context;
  const alarms = new Map<string, Alarm>();
  const add = (alarm: Alarm) =>
    alarms.set(`${alarm.memberID} ${alarm.alarm}`, alarm);
  const memberID = memberId(nodeId);
  for (const other of fullNodes) {
    if (other === nodeId) continue;
    const cause = `the disk of ${other} is full`;
    add({ memberID: memberId(other), alarm: "nospace", cause });
  }
  const cause = space.refusal() ??
    quotaProblem(context);
  if (cause !== null) add({ memberID, alarm: "nospace", cause });
  if (service.isDiverged) {
    const cause = `the data of ${nodeId} differs from the other nodes' data`;
    add({ memberID, alarm: "corrupt", cause });
  }
  for (const name of space.raisedAlarms()) {
    add({ memberID: BigInt(name), alarm: "nospace", cause: null });
  }
  return [...alarms.values()];
}

/**
 * The cause of the alarm NOSPACE if a database has nearly used up its quota of bytes; otherwise
 * null. It leaves a margin, because the write that would exceed the quota fails, so the data never
 * quite reaches the quota.
 */
function quotaProblem({ service, space, config }: EtcdContext): string | null {
  const { bytesMax } = service.quota;
  if (bytesMax === 0) return null;
  const { usedBytes } = space.sizeOf(service.replica.id);
  const marginBytes = Math.min(
    config.settings.etcdRequestBytesMax,
    bytesMax / 4,
  );
  return usedBytes + marginBytes < bytesMax
    ? null
    : `database ${service.database} uses ${usedBytes} of the ${bytesMax} bytes of its quota`;
}

/**
 * The handler of `Maintenance.Alarm`. It returns the alarms that were found, raised or disarmed.
 */
export async function alarm(
  { action, alarm: type, memberID }: AlarmRequest,
  context: EtcdContext,
  options: CallOptions,
): Promise<{ alarms: readonly Alarm[] }> {
  const [name, kind] = [String(memberID), nameOf(type)];
  const { admin } = context;
  // Every user may list alarms, which `etcdctl endpoint health` does.
  await admin.admit(
    action === "get"
      ? { type: "look" }
      : { type: "administer", action: "change alarms" },
    options,
  );
  const alarms = alarmsOf(context)
    .filter(({ alarm }) => type === "none" || alarm === type);
  // As in etcd, the list has the alarms of all members.
  if (action === "get") return { alarms };
  const isKnown = action === "activate" || action === "deactivate";
  if (isKnown && type === "none") return { alarms: [] };
  if (action === "activate" && type === "nospace") {
    await admin.setAlarm({ name, isRaised: true }, options);
    return { alarms: [{ memberID, alarm: type, cause: null }] };
  }
  if (action !== "deactivate") {
    const text = `Unsupported action ${nameOf(action)} for the alarm ${kind}`;
    throw new DkvError("MALFORMED", text);
  }
  const found = alarms.find((alarm) => alarm.memberID === memberID);
  if (found === undefined) return { alarms: [] };
  if (found.cause !== null) {
    const text = `The alarm ${kind} ends only with its cause: ${found.cause}`;
    throw new DkvError("MALFORMED", text);
  }
  await admin.setAlarm({ name, isRaised: false }, options);
  return { alarms: [found] };
}

/** The value of an enum as in the `.proto` file. */
function nameOf(value: string | number): string {
  return String(value).toUpperCase();
}
