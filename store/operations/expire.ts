/**
 * `expire` deletes one batch of the keys whose TTL or lease has ended. Only leaders send it.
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
