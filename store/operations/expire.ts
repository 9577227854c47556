/**
 * `expire` deletes one batch of the keys whose TTL or lease has ended. Only leaders send it.
 *
 * Usually, each log entry deletes the keys that are due. If they exceed one batch, the rest is a
 * backlog, and the leader proposes this command until the backlog is gone
 * (`store/deletes/expiry.ts`).
 *
 * @module
 */

import type { Expire } from "../../proto/generated/entry.ts";
import type { CommandDefinition } from "./definition.ts";

export const EXPIRE: CommandDefinition<Expire, "done"> = {
  result: "done",
  check() {},
  footprint: () => ({ type: "administer", action: "send expire" }),

  *apply(_request, { store: { expiry } }) {
    yield* expiry.advance();
    return { type: "done" };
  },
};
