/**
 * Restores a backup into a group. `dkv restore` (`cluster/backup/restore.ts`) sends the backup
 * through the log as commands, the "restore steps". Clients can't use a database from `begin` until
 * `commit`, so they see all of it or nothing. A group that gets keys has these steps:
 *
 * 1. `begin` requires a group without data. Its `revision` is where the group's revisions continue.
 * 2. `load` steps bring blocks of versions (`restore_block.ts`), and then messages
 *    (`restore_messages.ts`). The field `block` numbers the steps, not their blocks of versions.
 * 3. Further `load` steps derive the entries of indexes (`store/indexes/derivation.ts`).
 * 4. The last `load` steps bring the leases.
 * 5. `commit` checks that nothing is missing. Its `blocks` is the number of `load` steps.
 *
 * The group `default` has two tasks: it hides and shows the other databases, and it loads its own
 * keys if the backup has the database `default`. If it gets no keys, its `begin` has no `revision`,
 * and its `commit` has no `blocks`. Two further steps go to `default`: `addUsers` brings the users
 * that don't fit into `commit`, and `cancel` deletes the data of unfinished restores.
 *
 * ```text
 *   default        begin ─────────── load … load ─────────── commit
 *                    │ creates the databases, hidden           ▲ shows all databases,
 *                    │                                         │ and adds the users
 *   other groups     └──▶ begin ──▶ load … load ──▶ commit ────┘
 * ```
 *
 * A restore fails where it would leave a running voter less than its headroom of 32 MiB of disk, or
 * less than a tenth of the memory for messages, because a full node refuses the writes of all its
 * databases. The leader checks that (`cluster/group/batcher.ts`), unless the cluster has no other
 * databases. A node deletes the files of a discarded restore in steps. In `default`, one SQL
 * statement removes all that was loaded, which blocks the node and may cause an election.
 *
 * @module
 */

import { hasCode } from "../../base/errors.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK } from "../../base/resources/work.ts";
import { type Catalogue, DEFAULT } from "../catalogue/catalogue.ts";
import { Derivation, type DerivationNeeds } from "../indexes/derivation.ts";
import { isEntryKey } from "../indexes/layout.ts";
import type { Key, KeyVersion } from "../range.ts";
import type { StateKind } from "../state_kind.ts";
import { malformedRestore, placeBlocks } from "./restore_block.ts";
import { restoreMessage } from "./restore_messages.ts";
import type { MessageIndex } from "../queues/message_index.ts";
import type {
  RestoredLease,
  RestoreStep,
} from "../../proto/generated/entry.ts";
import { type ErrorResult, errorResult, type Result } from "../result.ts";
import {
  EMPTY_STATE,
  type RestoreState,
  type Rows,
  type StoreState,
  type VersionView,
} from "../rows.ts";
import type { Mutable } from "../../base/encoding/protobuf.ts";
import { metaOf, storedBytesOf } from "../versions/mvcc.ts";
import type { ClosedTenants } from "../deletes/closed_tenants.ts";
import type { Compactor } from "../deletes/compactor.ts";
import type { Leases } from "../deadlines/leases.ts";
import type { Users } from "../users/users.ts";

export type StepOf<Type> = Extract<RestoreStep, { type: Type }>;

type LoadedSizes = Mutable<
  Pick<RestoreState, "existingBytes" | "obsoleteBytes">
>;

/** What {@linkcode Restore} needs from the store. */
export interface RestoreNeeds extends DerivationNeeds {
  readonly rows: Pick<Rows, "clearKeys" | "appendBlocks" | "scanVersions">;
  readonly state:
    & Mutable<Pick<StoreState, "restore" | "sequence">>
    & Pick<StoreState, "appliedIndex">;
  readonly messageIndex: Pick<
    MessageIndex,
    "heads" | "add" | "nextSequence"
  >;
  readonly compactor: Pick<Compactor, "compact">;
  readonly leases: Pick<
    Leases,
    "next" | "countKeys" | "restore"
  >;
  readonly closedTenants: Pick<ClosedTenants, "seals">;
  readonly kinds: readonly StateKind[];
  readonly users: Pick<Users, "apply" | "restore" | "databaseDeleted">;
  readonly catalogue: Pick<
    Catalogue,
    "database" | "databases" | "apply" | "createHidden" | "show" | "restoring"
  >;
}

/**
 * The highest revision at which a restored group may continue. Some encodings double revisions, so
 * the store can't go beyond 2^52, and half of that is left for later changes.
 */
const REVISION_MAX = 2 ** 51;
const ID_BYTES_MAX = 32;
/**
 * A load compacts when the replaced versions take this part of the size of the existing keys.
 * Otherwise, an archive with a long history would fill the disk. A smaller part would slow the load
 * down, because each removal may rewrite all blocks.
 */
const OBSOLETE_PART = 1 / 4;
const DONE: Result = { type: "done" };

/** The result of a step whose restore is no longer in progress. */
export const SUPERSEDED: ErrorResult = errorResult(
  "RESTORE_REFUSED",
  "This restore has ended: another one took over, it was canceled, or its database was deleted",
);

/** The error that clients get from a database while it is being restored. */
export function restoringError(database: string): ErrorResult {
  return errorResult(
    "DATABASE_RESTORING",
    `Database ${database} is being restored. If dkv restore was interrupted, run it again`,
  );
}

/** The error for a call that was meant for an earlier database with the same name. */
export function replacedError(database: string): ErrorResult {
  return errorResult(
    "DATABASE_REPLACED",
    `Database ${database} was created again or restored after this client had connected`,
  );
}

/** True if a step changes users or the catalogue, which only the group `default` has. */
export function changesCluster(step: RestoreStep): boolean {
  if (step.type === "load") return false;
  if (step.type === "begin") return step.databases.length > 0;
  return step.type !== "commit" || step.quota !== null ||
    step.databases.length + step.users.length + step.secret.length > 0;
}

/**
 * The keys of a group are in one of three states, which `RestoreState` records:
 *
 * ```text
 *   state       isLoading   id              the group gets there by
 *   usable      false       any             `commit`, or `#discard`
 *   loading     true        the restore's   `begin` with a `revision`
 *   abandoned   true        empty           `cancel` with `failedId` (`#undo`), or a bad version
 * ```
 *
 * A new group is usable, and has no `RestoreState`. An abandoned group is empty and still hidden,
 * and accepts no further `load` until the next `begin`. `#discard` leaves a group empty and usable.
 * It runs for a `cancel` without `failedId`, and for a `begin` that replaces an unfinished restore.
 */
export class Restore {
  readonly #store: RestoreNeeds;
  /** Kept from one step to the next, because it decodes all definitions. */
  #derivation: Derivation | null = null;

  constructor(store: RestoreNeeds) {
    this.#store = store;
  }

  /** The last restore that loaded keys into this store; undefined if there was none. */
  get state(): RestoreState | undefined {
    return this.#store.state.restore;
  }

  /** True while a restore loads keys. Clients can't use them, and leases don't expire. */
  get isLoading(): boolean {
    return this.state?.isLoading ?? false;
  }

  /** The id of the restore that has loaded all keys of this store; undefined if none has. */
  get completedId(): string | undefined {
    return this.isLoading ? undefined : this.state?.id;
  }

  /** The databases that an unfinished restore hides. Only the group `default` knows them. */
  get hiddenDatabases(): string[] {
    const others = this.#store.catalogue.restoring();
    return [...this.isLoading ? [DEFAULT] : [], ...others];
  }

  /**
   * Applies one step of a restore; `timeMs` is the log time. A step that fails changes no data that
   * clients can see.
   */
  *apply(step: RestoreStep, timeMs: number): Steps<Result> {
    if ("id" in step && (step.id === "" || step.id.length > ID_BYTES_MAX)) {
      return malformed(
        `its id has ${step.id.length} bytes, not 1 to ${ID_BYTES_MAX}`,
      );
    }
    switch (step.type) {
      case "begin":
        return this.#begin(step);
      case "load":
        return yield* this.#load(step, timeMs);
      case "addUsers":
        return this.#store.users.restore(step.users) ?? DONE;
      case "commit":
        return this.#commit(step);
      case "cancel":
        if (step.failedId === undefined) this.#discard(() => true);
        else this.#undo(step.failedId);
        return DONE;
    }
  }

  /**
   * The store can't tell whether a `dkv restore` has died or is only slow. So `begin` discards any
   * unfinished restore of the same databases. Each restore has its own id, so further steps of the
   * discarded restore fail.
   */
  #begin({ id, revision, databases }: StepOf<"begin">): Result {
    const { catalogue, mvcc, messageIndex, closedTenants } = this.#store;
    const { totals } = messageIndex.heads;
    const existing = databases.flatMap(({ name }) =>
      catalogue.database(name) ?? []
    );
    // The same step has arrived before.
    if (this.state?.id === id || existing[0]?.restoreId === id) return DONE;
    const used = existing.filter(({ isRestoring }) => !isRestoring)
      .map(({ name }) => `${name} exists`);
    // The ids of the unfinished restores that this restore replaces.
    const earlier = new Set(existing.map(({ restoreId }) => restoreId));
    if (revision !== undefined) {
      if (revision > REVISION_MAX) {
        return malformed(`revision ${revision} is above ${REVISION_MAX}`);
      }
      // The seals of erased tenants don't count as data.
      if (this.isLoading) earlier.add(this.state?.id);
      else if (mvcc.size > closedTenants.seals) {
        used.unshift(`${DEFAULT} has keys`);
      } else if (totals.unfinished + totals.completed > 0) {
        used.unshift(`${DEFAULT} has messages`);
      }
    }
    if (used.length > 0) return wouldOverwrite(used);
    this.#discard(
      (other) => earlier.has(other),
      databases.map(({ name }) => name),
    );
    for (const database of databases) {
      const result = catalogue.createHidden(database, id);
      if (result.type === "done") continue;
      this.#discard((other) => other === id);
      return result;
    }
    if (revision !== undefined) this.#clear(id, revision);
    return DONE;
  }

  /**
   * Deletes the data of the unfinished restores whose id matches. `repeated` names the databases
   * that a new restore is about to create again. Roles keep their permissions for these databases,
   * and lose them for the other deleted databases.
   */
  #discard(
    matches: (id: string | undefined) => boolean,
    repeated: readonly string[] = [],
  ): void {
    const { catalogue, users } = this.#store;
    for (const { name, isRestoring, restoreId } of catalogue.databases()) {
      if (!isRestoring || !matches(restoreId)) continue;
      catalogue.apply({ type: "deleteDatabase", name });
      if (!repeated.includes(name)) users.databaseDeleted(name);
    }
    if (this.isLoading && matches(this.state?.id)) {
      this.#finish(this.#clear("", 0));
    }
  }

  /**
   * Frees the space of a restore that has failed, and keeps what its repetition needs. Roles keep
   * their permissions. And `default` stays hidden: otherwise, the programs that wait for its data
   * would go on with an empty database.
   */
  #undo(id: string): void {
    const { catalogue } = this.#store;
    for (const { name, isRestoring, restoreId } of catalogue.databases()) {
      if (!isRestoring || restoreId !== id) continue;
      catalogue.apply({ type: "deleteDatabase", name });
    }
    if (this.isLoading && this.state?.id === id) this.#clear("", 0);
  }

  /**
   * Removes all versions, messages and leases of the group, and marks it as being loaded by the
   * restore `id`, or as abandoned if `id` is empty. The group's revision jumps to at least
   * `revisionMin`, above all revisions in the backup.
   */
  #clear(id: string, revisionMin: number): RestoreState {
    const { rows, mvcc, kinds, digest } = this.#store;
    const revision = Math.max(revisionMin, mvcc.revision + 1);
    // Programs may connect to a new cluster before it is restored. They have seen no data that the
    // restore replaces, so they can go on.
    const wasUsed = mvcc.revision > EMPTY_STATE.revision ||
      this.#store.state.sequence > EMPTY_STATE.sequence;
    const isReplacing = wasUsed && !this.isLoading;
    // The store refuses the writes that were first sent before this log index, because they were
    // meant for the replaced data.
    const replacedIndex = isReplacing
      ? this.#store.state.appliedIndex + 1
      : this.state?.replacedIndex ?? 0;
    rows.clearKeys();
    this.#derivation = null;
    for (const kind of kinds) kind.clear(revision);
    digest.tag("restoreBegin");
    digest.number(revision);
    return this.#store.state.restore = {
      id,
      isLoading: true,
      revision,
      replacedIndex,
      blocks: 0,
      lastRevision: 1,
      lastPosition: mvcc.nextPosition - 1,
      existingBytes: 0,
      obsoleteBytes: 0,
      leasedKeys: 0,
    };
  }

  *#load(step: StepOf<"load">, timeMs: number): Steps<Result> {
    const { leases, digest, stepBudget } = this.#store;
    const state = this.state;
    if (state?.id !== step.id) return SUPERSEDED;
    // A repeated step has no effect.
    if (step.block < state.blocks) return DONE;
    if (!state.isLoading) return SUPERSEDED;
    if (step.block > state.blocks) {
      return errorResult(
        "SEQUENCE_STALE",
        `Block ${step.block} of the restore arrived before block ${state.blocks}`,
      );
    }
    // `value` has the versions. They must all come first, because the keys of a lease are counted
    // when the lease is loaded, and the entries of indexes are derived from the loaded records.
    if (step.value.length > 0 && leases.next !== undefined) {
      return malformed("keys follow leases");
    }
    if (step.value.length > 0 && state.entryCursor !== undefined) {
      return malformed("keys follow the entries of indexes");
    }
    digest.tag("restoreLoad");
    digest.bytes(step.value);
    let error = yield* this.#install(step.value, state);
    for (const row of step.messages) error ??= restoreMessage(row, this.#store);
    for (const lease of step.leases) {
      if (error === null && stepBudget.meter(WORK.row)) yield;
      error ??= yield* this.#loadLease(lease, timeMs);
    }
    if (error !== null) return error;
    if (step.derivesEntries) yield* this.#deriveEntries();
    this.#store.state.restore = { ...this.state!, blocks: state.blocks + 1 };
    return DONE;
  }

  *#deriveEntries(): Steps<void> {
    // The position of the row at which the derivation goes on; null once it has finished.
    const { entryCursor: start = 1 } = this.state!;
    if (start === null) return;
    this.#derivation ??= new Derivation(this.#store);
    const entryCursor = yield* this.#derivation.step(start);
    if (entryCursor === null) this.#derivation = null;
    this.#store.state.restore = { ...this.state!, entryCursor };
  }

  *#loadLease(
    restored: RestoredLease,
    timeMs: number,
  ): Steps<ErrorResult | null> {
    const { leases, state } = this.#store;
    const error = yield* leases.restore(restored, timeMs);
    if (error !== null) return error;
    const leasedKeys = this.state!.leasedKeys +
      leases.countKeys(restored.lease);
    state.restore = { ...this.state!, leasedKeys };
    return null;
  }

  /**
   * Verifies the blocks of a `load` step, adds their versions to the key index, and appends the
   * blocks to the disk. If a version is invalid, it discards everything that the group has loaded,
   * and returns the error.
   */
  *#install(data: Uint8Array, state: RestoreState): Steps<ErrorResult | null> {
    const { rows, mvcc, compactor } = this.#store;
    let { lastRevision } = state;
    const { existingBytes, obsoleteBytes } = state;
    const sizes = { existingBytes, obsoleteBytes };
    const metas: KeyVersion[] = [];
    const visit = (row: VersionView) => {
      const { revision } = row;
      if (revision < lastRevision || revision >= state.revision) {
        throw outOfOrder(revision);
      }
      lastRevision = revision;
      const meta = metaOf(row, row.valueBytes);
      if (isEntryKey(meta.key)) {
        throw malformedRestore("it has a row for the entry of an index");
      }
      metas.push(meta);
    };
    const position = mvcc.nextPosition;
    try {
      for (const block of placeBlocks(data, { position, visit })) {
        yield* this.#index(metas.splice(0), sizes);
        rows.appendBlocks([block]);
      }
    } catch (error) {
      if (!hasCode(error, "MALFORMED")) throw error;
      // The key index already has the versions before the invalid version. Single versions can't be
      // taken out of it, so the group discards all loaded keys.
      this.#clear("", 0);
      return errorResult(error.code, error.message);
    }
    const isDue = sizes.obsoleteBytes > OBSOLETE_PART * sizes.existingBytes;
    if (isDue && lastRevision > mvcc.compactRevision) {
      compactor.compact(lastRevision);
      sizes.obsoleteBytes = 0;
    }
    this.#store.state.restore = {
      ...state,
      lastRevision,
      lastPosition: mvcc.nextPosition - 1,
      ...sizes,
    };
    return null;
  }

  /**
   * Adds the versions of one block to the key index, and counts them in `sizes`. It pauses only
   * before the first change, because the disk doesn't have these versions yet.
   *
   * @throws {DkvError} MALFORMED
   */
  *#index(metas: readonly KeyVersion[], sizes: LoadedSizes): Steps<void> {
    const { mvcc, stepBudget } = this.#store;
    const newest = new Map<Key, KeyVersion | undefined>();
    for (const { key } of metas) {
      if (stepBudget.meter(WORK.row)) yield;
      newest.set(key, mvcc.newest(key));
    }
    for (const meta of metas) {
      const { key, modRevision, version } = meta;
      const old = newest.get(key);
      if (old?.modRevision === modRevision) throw outOfOrder(modRevision);
      mvcc.load(meta, old);
      newest.set(key, meta);
      if (old !== undefined && old.version > 0) {
        sizes.existingBytes -= storedBytesOf(old);
        sizes.obsoleteBytes += storedBytesOf(old);
      }
      if (version > 0) sizes.existingBytes += storedBytesOf(meta);
      else sizes.obsoleteBytes += storedBytesOf(meta);
    }
  }

  #commit(step: StepOf<"commit">): Result {
    const { catalogue, users, leases } = this.#store;
    const { id, blocks, secret, quota } = step;
    const state = blocks === undefined ? null : this.state;
    const databases = step.databases.map((name) => catalogue.database(name));
    if (state !== null && state?.id !== id) return SUPERSEDED;
    if (databases.some((database) => database?.restoreId !== id)) {
      return SUPERSEDED;
    }
    // The same step has been applied before.
    if (!(state?.isLoading ?? databases[0]?.isRestoring)) return DONE;
    if (state !== null && state.blocks !== blocks) {
      return malformed(`${state.blocks} of ${blocks} blocks were loaded`);
    }
    const lacksEntries = state !== null && state.entryCursor !== null &&
      new Derivation(this.#store).isNeeded;
    if (lacksEntries) return malformed("the entries of indexes are missing");
    const orphans = state === null ? 0 : leases.countKeys() - state.leasedKeys;
    if (orphans > 0) {
      return malformed(`the leases of ${orphans} keys are missing`);
    }
    const error = users.restore(step.users);
    if (error !== null) return error;
    // `secret` signs the tokens of logins. With a secret, the restore enables authentication.
    if (secret !== "") {
      users.apply({ type: "enableAuth", secret, addRoot: true });
    }
    if (quota !== null) {
      catalogue.apply({ type: "setQuota", name: DEFAULT, quota });
    }
    for (const name of step.databases) catalogue.show(name);
    if (state !== null) this.#finish(state);
    return DONE;
  }

  /**
   * Ends the loading, and makes the restored history unreadable. Clients of the old cluster may
   * have seen other changes at the same revisions, so their reads and watches at these revisions
   * must fail.
   */
  #finish(state: RestoreState): void {
    this.#store.compactor.compact(state.revision);
    this.#store.digest.tag("restoreEnd");
    this.#store.state.restore = { ...state, isLoading: false };
  }
}

function outOfOrder(revision: number): Error {
  return malformedRestore(`a version of revision ${revision} is out of order`);
}

function wouldOverwrite(reasons: readonly string[]): ErrorResult {
  const listed = reasons.length > 5 ? [...reasons.slice(0, 5), "..."] : reasons;
  return errorResult(
    "RESTORE_REFUSED",
    `A restore never overwrites a database, but ${listed.join(", ")}. ` +
      "Restore into a new cluster, or one database with --database NAME --as NEW",
  );
}

function malformed(reason: string): ErrorResult {
  return errorResult("MALFORMED", malformedRestore(reason).message);
}
