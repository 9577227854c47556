/**
 * What the entries of the Raft log mean to the store.
 *
 * @module
 */

import { futureMembersOf } from "../../replicate/members.ts";
import type { Entry } from "../../replicate/message.ts";
import type { AppliedEntry } from "../../store.ts";
import { decodeCommandBatch } from "../../store/command.ts";

/** Decodes an entry for {@linkcode Store.apply}. */
export function toAppliedEntry(entry: Entry): AppliedEntry {
  const { index, term } = entry;
  if (entry.type === "configuration") {
    const members = futureMembersOf(entry.configuration);
    return { index, term, batch: null, members };
  }
  const batch = entry.type === "batch" ? decodeCommandBatch(entry.data) : null;
  return { index, term, batch };
}

/** True if an entry of `default` may give a host a replica, or take one away. */
export function placesReplicas(entry: Entry): boolean {
  const commands = toAppliedEntry(entry).batch?.commands ?? [];
  return commands.some(({ request }) =>
    request.type === "changeCatalogue" ||
    request.type === "restore" && request.step.type === "begin"
  );
}
