/**
 * The parts of a store, as its operations (`operations/`) see them. `assembly.ts` creates the
 * parts.
 *
 * @module
 */

import type { Mutable } from "../base/encoding/protobuf.ts";
import type { Catalogue } from "./catalogue/catalogue.ts";
import type { ClosedTenants } from "./deletes/closed_tenants.ts";
import type { CommandBudget } from "./budgets/command_budget.ts";
import type { Compactor } from "./deletes/compactor.ts";
import type { Digest } from "./verification/digest.ts";
import type { LogEntryRules } from "./entry_rules.ts";
import type { ExpiredKeys } from "./deadlines/expired_keys.ts";
import type { Expiry } from "./deletes/expiry.ts";
import type { KeyHistory } from "./versions/key_history.ts";
import type { Keys } from "./keys.ts";
import type { Leases } from "./deadlines/leases.ts";
import type { Mvcc } from "./versions/mvcc.ts";
import type { Ownership } from "./ownership.ts";
import type { MessageIndex } from "./queues/message_index.ts";
import type { Queues } from "./queues/queues.ts";
import type { Restore } from "./restore/restore.ts";
import type { Rows, StoreState } from "./rows.ts";
import type { Definitions } from "./indexes/definitions.ts";
import type { IndexReader } from "./indexes/index_reader.ts";
import type { DoubtTracking } from "./indexes/doubt_tracking.ts";
import type { IndexLifecycle } from "./indexes/lifecycle.ts";
import type { IndexUpkeep } from "./indexes/upkeep.ts";
import type { Sessions } from "./sessions/sessions.ts";
import type { Splitting } from "./splits/splitting.ts";
import type { StateKind } from "./state_kind.ts";
import type { Trimming } from "./splits/trimming.ts";
import type { Users } from "./users/users.ts";
import type { StoreLimits } from "./limits.ts";
import type { VisibleKeys } from "./reads/visible_keys.ts";
import type { KeyIndex } from "./key_index/key_index.ts";
import type { Renewals } from "./deadlines/renewals.ts";
import type { EventHistory } from "./watches/event_history.ts";
import type { QueueReader } from "./queues/reader.ts";

/** What the store provides to its parts. Each part declares the subset that it needs. */
export interface StoreBase {
  readonly rows: Rows;
  readonly limits: StoreLimits;
  readonly digest: Digest;
  /** The rules of the log entry that is being applied. */
  readonly rules: LogEntryRules;
  /**
   * The state that is committed with the rows. Each part changes only its own fields. While a
   * command is unfinished, this object includes its changes, which reads don't see yet.
   */
  readonly state: Mutable<StoreState>;
}

export interface StoreParts extends StoreBase {
  /** Reads keys. */
  readonly mvcc: Mvcc;
  /** Changes keys. */
  readonly keys: Keys;
  /** Reads keys without the changes of a paused command. */
  readonly visible: VisibleKeys;
  /** The key index. The members `index…` below are about secondary indexes. */
  readonly index: KeyIndex;
  readonly renewals: Renewals;
  /** Reads past changes in their order, for watches. */
  readonly eventHistory: EventHistory;
  readonly queueReader: QueueReader;
  /** Counts the work and the bytes that a command causes, to limit them. */
  readonly budget: CommandBudget;
  /** Tells commands which keys have expired, but aren't deleted yet. */
  readonly expired: ExpiredKeys;
  /** Deletes the keys whose TTL or lease has ended. */
  readonly expiry: Expiry;
  /** Tells when keys have changed, and which keys differ between two revisions. */
  readonly keyHistory: KeyHistory;
  readonly compactor: Compactor;
  /** The erased tenants, which take no keys or jobs until they are reopened. */
  readonly closedTenants: ClosedTenants;
  readonly leases: Leases;
  readonly queues: Queues;
  /** Stores the messages of all queues. */
  readonly messageIndex: MessageIndex;
  readonly indexDefinitions: Definitions;
  readonly indexReader: IndexReader;
  /** Changes the entries of indexes together with their records. */
  readonly indexUpkeep: IndexUpkeep;
  /** Creates, builds and drops indexes. */
  readonly indexLifecycle: IndexLifecycle;
  readonly doubtTracking: DoubtTracking;
  readonly sessions: Sessions;
  readonly users: Users;
  readonly catalogue: Catalogue;
  /** All kinds of state, such as keys and queues, for work that must cover each of them. */
  readonly kinds: readonly StateKind[];
  readonly restore: Restore;
  /** Decides which keys belong to this shard, and which are foreign. */
  readonly ownership: Ownership;
  readonly splitting: Splitting;
  readonly trimming: Trimming;
}
