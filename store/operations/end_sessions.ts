/**
 * `endSessions` ends the sessions of clients that don't write again. Only nodes send it.
 *
 * @module
 */

import type { EndSessions } from "../../proto/generated/entry.ts";
import type { CommandDefinition } from "./definition.ts";

export const END_SESSIONS: CommandDefinition<EndSessions, "done"> = {
  result: "done",
  check() {},
  footprint: () => ({ type: "administer", action: "send endSessions" }),

  apply({ clients }, { store }) {
    for (const client of clients) store.sessions.end(client);
    return { type: "done" };
  },
};
