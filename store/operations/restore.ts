/**
 * The command `restore` carries one step of loading a backup, such as `begin`, `load` or `commit`.
 * `store/restore/restore.ts` describes these steps, and checks their contents when it applies them.
 *
 * @module
 */

import type { Restore } from "../../proto/generated/entry.ts";
import type { CommandDefinition } from "./definition.ts";

export const RESTORE: CommandDefinition<Restore, "done"> = {
  result: "done",
  check() {},

  footprint: ({ step }) => ({
    type: "administer",
    action: "restore a backup",
    grows: step.type !== "cancel",
    // The leader refuses such a step while a node is close to the limit of its disk. If the step
    // loads messages, the limit of the node's memory counts, too.
    needsHeadroom: "needsHeadroom" in step && step.needsHeadroom === true,
    loadsMessages: step.type === "load" && step.messages.length > 0,
  }),

  *apply({ step }, { store, at }) {
    const { restore, kinds, trimming } = store;
    const wasLoading = restore.isLoading;
    const result = yield* restore.apply(step, at.timeMs);
    if (wasLoading && !restore.isLoading) {
      // The restore has ended. Tell each kind of state, such as indexes and queues (`../kinds.ts`).
      trimming.restored();
      for (const kind of kinds) yield* kind.restored() ?? [];
    }
    return result;
  },
};
