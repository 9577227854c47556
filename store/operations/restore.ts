/**
 * `restore` loads a part of a backup. `store/restore/restore.ts` describes its steps.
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
    needsHeadroom: "needsHeadroom" in step && step.needsHeadroom === true,
    loadsMessages: step.type === "load" && step.messages.length > 0,
  }),

  *apply({ step }, { store, at }) {
    const { restore, kinds, trimming } = store;
    const wasLoading = restore.isLoading;
    const result = yield* restore.apply(step, at.timeMs);
    if (wasLoading && !restore.isLoading) {
      trimming.restored();
      for (const kind of kinds) yield* kind.restored() ?? [];
    }
    return result;
  },
};
