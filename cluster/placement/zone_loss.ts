/**
 * What the loss of each zone would stop. The status, the console and the metrics all report this
 * result. It depends only on the voters that the groups have now, and not on the voters that they
 * should get, so it is also right during a move, a repair or an upgrade.
 *
 * A node without a zone may stand anywhere, so it counts as lost with every zone. Otherwise, a
 * cluster whose first three nodes share a room, but name no zone, would seem safe as soon as it had
 * grown by two nodes with zones.
 *
 * @module
 */

import type { GroupId, HostId } from "../../store/catalogue/catalogue.ts";
import { spareOf } from "./majority.ts";

/** A voting replica of a group. */
export interface Voter {
  readonly host: HostId;
  /** False if no majority can rely on the replica, for example because it is down or copying. */
  readonly counts: boolean;
}

export interface VotingGroup {
  readonly id: GroupId;
  /** The group needs a majority in each set. There are several while its members change. */
  readonly voterSets: readonly (readonly Voter[])[];
}

/**
 * Maps each zone, in alphabetical order, to the first of `groups` that would have no majority
 * without it, or to null if all would have one. `zones` has the hosts whose zone is known.
 */
export function groupsStoppedByZone(
  groups: readonly VotingGroup[],
  zones: ReadonlyMap<HostId, string>,
): Map<string, GroupId | null> {
  const names = [...new Set(zones.values())].sort();
  return new Map(names.map((lost) => {
    const remains = ({ host, counts }: Voter) =>
      counts && zones.has(host) && zones.get(host) !== lost;
    const stopped = groups.find(({ voterSets }) =>
      spareOf(voterSets, remains) < 0
    );
    return [lost, stopped?.id ?? null];
  }));
}
