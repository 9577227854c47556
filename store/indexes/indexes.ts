/**
 * Connects the parts that change secondary indexes.
 *
 * | Module            | What it does                                        |
 * | ----------------- | --------------------------------------------------- |
 * | `layout.ts`       | names the keys of definitions and entries           |
 * | `definitions.ts`  | knows which indexes cover a key                     |
 * | `write_check.ts`  | refuses a command that would break a unique index   |
 * | `upkeep.ts`       | changes the entries of a record with the record     |
 * | `lifecycle.ts`    | creates and drops indexes, and builds them in steps |
 * | `derivation.ts`   | derives all entries anew: after a restore or damage |
 * | `inheritance.ts`  | gives each tenant the index of a declaration        |
 * | `flaws.ts`        | keeps a failed build within the tenant at fault     |
 * | `growth.ts`       | predicts the entries of a request, for the quotas   |
 * | `index_reader.ts` | finds a definition for a reader, at any revision    |
 * | `doubts.ts`       | tells which records a client's read might change    |
 *
 * These parts put and delete the keys of indexes through `index_writer.ts`. `write_doubts.ts` notes
 * the doubts of each write, and `doubt_tracking.ts` adds the missing doubts of existing records.
 * `word_conversion.ts` gives an older index of words the present rules.
 *
 * @module
 */

import type { CommandBudget } from "../budgets/command_budget.ts";
import type { Digest } from "../verification/digest.ts";
import type { ExpiredKeys } from "../deadlines/expired_keys.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import type { Ownership } from "../ownership.ts";
import type { StepBudget } from "../budgets/step_budget.ts";
import type { StoreState } from "../rows.ts";
import { Definitions } from "./definitions.ts";
import { DoubtTracking } from "./doubt_tracking.ts";
import { IndexWriter } from "./index_writer.ts";
import { IndexLifecycle } from "./lifecycle.ts";
import { IndexUpkeep } from "./upkeep.ts";
import { WriteDoubts } from "./write_doubts.ts";

/** Loads the indexes of a store from its keys. */
export function loadIndexes(
  { mvcc, digest, stepBudget, budget, state, expired, ownership }: {
    readonly ownership: Pick<Ownership, "historyFilter">;
    readonly expired: ExpiredKeys;
    readonly mvcc: Mvcc;
    readonly digest: Digest;
    readonly stepBudget: StepBudget;
    readonly budget: CommandBudget;
    readonly state: Pick<StoreState, "restore">;
  },
): {
  indexDefinitions: Definitions;
  indexUpkeep: IndexUpkeep;
  indexLifecycle: IndexLifecycle;
  doubtTracking: DoubtTracking;
} {
  const writer = new IndexWriter({ mvcc, digest, stepBudget });
  const definitions = new Definitions({ mvcc, writer, ownership });
  const parts = { mvcc, stepBudget, budget, writer, definitions, expired };
  const doubts = new WriteDoubts({ ...parts, state });
  const doubtTracking = new DoubtTracking(parts);
  const indexLifecycle = new IndexLifecycle({ ...parts, doubtTracking });
  indexLifecycle.load({ isRestoring: state.restore?.isLoading ?? false });
  return {
    indexDefinitions: definitions,
    indexUpkeep: new IndexUpkeep({ ...parts, doubts }),
    indexLifecycle,
    doubtTracking,
  };
}
