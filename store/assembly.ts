/**
 * Creates the parts of a store from its rows, and connects them. The constructor of `Store`
 * (`store.ts`) calls this module, and `parts.ts` lists the parts.
 *
 * @module
 */

import { CommandBudget } from "./budgets/command_budget.ts";
import { StepBudget } from "./budgets/step_budget.ts";
import { Catalogue } from "./catalogue/catalogue.ts";
import { ExpiredKeys } from "./deadlines/expired_keys.ts";
import { Leases } from "./deadlines/leases.ts";
import { Renewals } from "./deadlines/renewals.ts";
import { ClosedTenants } from "./deletes/closed_tenants.ts";
import { Compactor } from "./deletes/compactor.ts";
import { Expiry } from "./deletes/expiry.ts";
import { rulesOf } from "./entry_rules.ts";
import { IndexReader } from "./indexes/index_reader.ts";
import { loadIndexes } from "./indexes/indexes.ts";
import { Keys } from "./keys.ts";
import { kindsOf } from "./kinds.ts";
import type { StoreLimits } from "./limits.ts";
import { type InitialShard, Ownership } from "./ownership.ts";
import type { StoreParts } from "./parts.ts";
import type { MessageObserver } from "./queues/changes.ts";
import { MessageIndex } from "./queues/message_index.ts";
import { Queues } from "./queues/queues.ts";
import { QueueReader } from "./queues/reader.ts";
import { VisibleKeys } from "./reads/visible_keys.ts";
import { Restore } from "./restore/restore.ts";
import type { Rows, StoreState } from "./rows.ts";
import { Sessions } from "./sessions/sessions.ts";
import { Splitting } from "./splits/splitting.ts";
import { Trimming } from "./splits/trimming.ts";
import { StoreLoader } from "./store_loader.ts";
import { Users } from "./users/users.ts";
import { Digest } from "./verification/digest.ts";
import { KeyHistory } from "./versions/key_history.ts";
import { Mvcc } from "./versions/mvcc.ts";
import { EventHistory } from "./watches/event_history.ts";

export interface StoreOptions {
  /** The state that was committed with the rows. */
  readonly state: StoreState;
  readonly limits: StoreLimits;
  /** A loader that may have read some of the rows already. */
  readonly loader?: StoreLoader | undefined;
  /** Absent in a database without shards. Ignored once the state has a `shard`. */
  readonly initialShard?: InitialShard | undefined;
  readonly messageObserver?: MessageObserver;
}

/** @throws {DkvError} DATA_CORRUPT */
export function assembleParts(rows: Rows, options: StoreOptions): StoreParts {
  const { limits, initialShard, loader = new StoreLoader() } = options;
  const state = { ...options.state };
  const { timer } = rows.pages;
  const stepBudget = new StepBudget(timer);
  const digest = new Digest(state.hash);
  // The default rules. For each log entry, `Store` overwrites this object with the entry's rules.
  const rules = rulesOf(null);
  const base = { rows, limits, state, stepBudget, digest, rules };
  const budget = new CommandBudget(base);
  // Loads what the loader hasn't read yet, without a pause.
  while (loader.step(rows));

  const shardBase = (state.shard ?? initialShard)?.range.base;
  const index = loader.keys;
  index.attach(rows.pages);
  const leases = new Leases({ ...base, index, shardBase }, loader.leases);
  const versions = { rows, state, index, timer };
  const mvcc = new Mvcc(versions);
  const visible = new VisibleKeys(mvcc);
  const ownership = new Ownership({ state, leases }, initialShard);
  const expired = new ExpiredKeys({ mvcc, state });
  const core = { ...base, mvcc, budget, expired, ownership };
  const messageIndex = new MessageIndex(base, loader.messages);
  const parts = {
    ...core,
    ...loadIndexes(core),
    leases,
    renewals: new Renewals({ ...base, index }),
    compactor: new Compactor({ ...versions, ownership }),
    users: new Users(base),
    catalogue: new Catalogue(base),
    messageIndex,
  };

  const keys = new Keys(parts);
  const closedTenants = new ClosedTenants({ ...parts, keys });
  const queues = new Queues(
    { ...parts, keys, closedTenants },
    options.messageObserver,
  );
  const kinds = kindsOf({ ...parts, keys, queues, visible, closedTenants });
  // Readers get `visible` in place of `mvcc`, which would show the changes of a paused command.
  const forReaders = { ...versions, mvcc: visible };
  const keyHistory = new KeyHistory(forReaders);
  return {
    ...parts,
    index,
    visible,
    keys,
    queues,
    kinds,
    closedTenants,
    keyHistory,
    eventHistory: new EventHistory({ ...forReaders, keyHistory }),
    indexReader: new IndexReader(mvcc),
    queueReader: new QueueReader({
      keys: visible,
      index: messageIndex,
      ownership,
    }),
    sessions: new Sessions(parts),
    expiry: new Expiry({ ...parts, keys, queues, visible }),
    restore: new Restore({ ...parts, kinds, closedTenants }),
    splitting: new Splitting(parts),
    trimming: new Trimming({ ...parts, kinds }),
  };
}
