/**
 * `revert` sets keys back to earlier values. It runs like a transaction, but its keys may have
 * different shard keys, because each key is reverted independently of the others.
 *
 * @module
 */

import type { Revert } from "../../proto/generated/entry.ts";
import type { Operation } from "../../proto/generated/kvstore.ts";
import type { CommandDefinition } from "./definition.ts";

/** Makes the command `revert` from the command `transact`, which does all the work. */
export function defineRevert(
  transact: CommandDefinition<Operation, "transact">,
): CommandDefinition<Revert, "transact"> {
  return {
    result: "transact",
    check: (revert, limits) => transact.check(transactionOf(revert), limits),
    footprint: (revert) => transact.footprint(transactionOf(revert)),
    apply: (revert, context) => transact.apply(transactionOf(revert), context),
  };
}

function transactionOf({ transaction }: Revert): Operation {
  return { ...transaction, type: "transact" };
}
