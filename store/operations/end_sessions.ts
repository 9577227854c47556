/**
 * `endSessions` frees the sessions (`store/sessions/sessions.ts`) of clients that have closed, and
 * so will never retry a write. Only nodes send it. Without clients, it is the `NO_OP` of
 * `store/command.ts`.
 *
 * @module
 */

import type { EndSessions } from "../../proto/generated/entry.ts";
import type { CommandDefinition } from "./definition.ts";

export const END_SESSIONS: CommandDefinition<EndSessions, "done"> = {
  result: "done",
  check() {},
  footprint: () => ({ type: "administer", action: "send endSessions" }),

  apply({ clients }, { store, at }) {
    store.sessions.end(clients, at);
    return { type: "done" };
  },
};
