/**
 * `revert` sets keys back to earlier values. It runs like a transaction, but its keys may have
 * different shard keys, because each key is reverted independently of the others.
 *
 * The command brings that transaction along, and `toRevision`, the end of the period whose changes
 * it takes back. The transaction changes each key only if the key's comparison holds, and the store
 * makes that comparison false for a key that was written after `toRevision`. Such a key is
 * "spared". The delete at the end of a TTL doesn't count as a write.
 *
 * @module
 */

import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK } from "../../base/resources/work.ts";
import type { Revert } from "../../proto/generated/entry.ts";
import type { Compare, Operation } from "../../proto/generated/kvstore.ts";
import { isSteps } from "../budgets/maybe_steps.ts";
import type { StepBudget } from "../budgets/step_budget.ts";
import { errorResult } from "../result.ts";
import type { CommandDefinition } from "./definition.ts";

/** Makes the command `revert` from the command `transact`, which does all the work. */
export function defineRevert(
  transact: CommandDefinition<Operation, "transact">,
): CommandDefinition<Revert, "transact"> {
  return {
    result: "transact",
    check: (revert, limits) => transact.check(transactionOf(revert), limits),
    footprint: (revert) => transact.footprint(transactionOf(revert)),
    *apply(revert, context) {
      const { mvcc, keyHistory, closedTenants, keys: { stepBudget } } =
        context.store;
      const { toRevision = mvcc.revision } = revert;
      // Replicas forget compacted deletes at different times, and would disagree about the keys.
      if (toRevision < mvcc.compactRevision) {
        return errorResult(
          "REVISION_COMPACTED",
          `Cannot revert revision ${toRevision}: compacted to revision ${mvcc.compactRevision}`,
        );
      }
      const adapt = (compare: Compare): Compare => {
        const { key } = compare;
        if (keyHistory.revisionAt(key, mvcc.revision) <= toRevision) {
          return compare;
        }
        // No key has a version below 0, and an expired key has the version 0.
        const isSpared = !keyHistory.hasOnlyExpired(key, toRevision);
        return { key, relation: isSpared ? "less" : "equal", version: 0 };
      };
      const spared = yield* sparing(transactionOf(revert), {
        adapt,
        stepBudget,
      });
      const revision = mvcc.revision + 1;
      const work = transact.apply(spared, {
        ...context,
        writesEarlierValues: true,
      });
      const result = isSteps(work) ? yield* work : work;
      // An erased tenant is closed to new keys. In log entries without the rule
      // `keepsTenantsClosed`, a revert that puts one of its keys opens it again.
      yield* closedTenants.reopenRestored(context.footprint, revision);
      return result;
    },
  };
}

function transactionOf({ transaction }: Revert): Operation {
  return { ...transaction, type: "transact" };
}

/**
 * Makes the comparisons of the keys that have changed false. A comparison alone can't tell a key
 * that is still missing from a key that a program has put and deleted again, so the revert would
 * undo that delete.
 */
function* sparing(
  operation: Operation,
  keys: { adapt: (compare: Compare) => Compare; stepBudget: StepBudget },
): Steps<Operation> {
  if (operation.type !== "transact") return operation;
  const compares: Compare[] = [];
  for (const compare of operation.compares) {
    if (keys.stepBudget.meter(WORK.lookup)) yield;
    compares.push(keys.adapt(compare));
  }
  const then: Operation[] = [];
  for (const inner of operation.then) then.push(yield* sparing(inner, keys));
  return { ...operation, compares, then };
}
