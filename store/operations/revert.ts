/**
 * `revert` sets keys back to earlier values. It runs like a transaction, but its keys may have
 * different shard keys, because each key is reverted independently of the others.
 *
 * @module
 */

import type { Steps } from "../../base/scheduler.ts";
import { WORK } from "../../base/work.ts";
import type { Revert } from "../../proto/generated/entry.ts";
import type { Compare, Operation } from "../../proto/generated/kvstore.ts";
import { isSteps, type Pace } from "../pace.ts";
import type { Key } from "../range.ts";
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
      const { mvcc, keyHistory, keys: { pace } } = context.store;
      const { toRevision = mvcc.revision } = revert;
      // Replicas forget compacted deletes at different times, and would disagree about the keys.
      if (toRevision < mvcc.compactRevision) {
        return errorResult(
          "REVISION_COMPACTED",
          `Cannot revert revision ${toRevision}: compacted to revision ${mvcc.compactRevision}`,
        );
      }
      const hasChanged = (key: Key) =>
        keyHistory.revisionAt(key, mvcc.revision) > toRevision;
      const spared = yield* sparing(transactionOf(revert), {
        hasChanged,
        pace,
      });
      const work = transact.apply(spared, context);
      return isSteps(work) ? yield* work : work;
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
  keys: { hasChanged: (key: Key) => boolean; pace: Pace },
): Steps<Operation> {
  if (operation.type !== "transact") return operation;
  const compares: Compare[] = [];
  for (const compare of operation.compares) {
    if (keys.pace.meter(WORK.lookup)) yield;
    const { key } = compare;
    compares.push(keys.hasChanged(key) ? alwaysFalse(key) : compare);
  }
  const then: Operation[] = [];
  for (const inner of operation.then) then.push(yield* sparing(inner, keys));
  return { ...operation, compares, then };
}

function alwaysFalse(key: Key): Compare {
  return { key, relation: "less", version: 0 };
}
