/**
 * `revert` sets keys back to earlier values. It runs like a transaction, but its keys may have
 * different shard keys, because each key is reverted independently of the others.
 *
 * @module
 */

import type { Revert } from "../../proto/generated/entry.ts";
import type { Compare, Operation } from "../../proto/generated/kvstore.ts";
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
    apply(revert, context) {
      const { mvcc, keyHistory } = context.store;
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
      return transact.apply(
        sparing(transactionOf(revert), hasChanged),
        context,
      );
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
function sparing(
  operation: Operation,
  hasChanged: (key: Key) => boolean,
): Operation {
  if (operation.type !== "transact") return operation;
  return {
    ...operation,
    compares: operation.compares.map((compare) =>
      hasChanged(compare.key) ? alwaysFalse(compare.key) : compare
    ),
    then: operation.then.map((inner) => sparing(inner, hasChanged)),
  };
}

function alwaysFalse(key: Key): Compare {
  return { key, relation: "less", version: 0 };
}
