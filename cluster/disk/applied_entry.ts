/**
 * Converts the entries of the Raft log to the form in which the store applies them.
 *
 * @module
 */

import { futureMembersOf } from "../../replicate/members.ts";
import type { LogEntry } from "../../replicate/message.ts";
import type { AppliedEntry } from "../../store.ts";
import { decodeCommandBatch } from "../../store/command.ts";

/** Decodes an entry for `Store.applyInSteps`. */
export function toAppliedEntry(entry: LogEntry): AppliedEntry {
  const { index, term } = entry;
  if (entry.type === "configuration") {
    // The members that remain or join once this change is complete, without the leaving voters.
    const members = futureMembersOf(entry.configuration);
    return { index, term, batch: null, members };
  }
  const batch = entry.type === "batch" ? decodeCommandBatch(entry.data) : null;
  return { index, term, batch };
}

/**
 * True if an entry of the group `default` may change the catalogue so that a node gets or loses a
 * replica. The first step of a restore counts, because that step creates databases.
 *
 * `../group/membership_changes.ts` refuses to remove a member while such an entry isn't applied.
 * Otherwise, a group could be placed on a node that is about to leave.
 */
export function placesReplicas(entry: LogEntry): boolean {
  const commands = toAppliedEntry(entry).batch?.commands ?? [];
  return commands.some(({ request }) =>
    request.type === "changeCatalogue" ||
    (request.type === "restore" && request.step.type === "begin")
  );
}
