/**
 * Creates, builds and drops secondary indexes.
 *
 * ```text
 *   create ──▶ building ──▶ ready
 *                 │ ▲
 *                 ▼ │ create, after a record that the error names has changed
 *                failed
 * ```
 *
 * An index can have millions of entries, so they are added and deleted in _index steps_: commands
 * of bounded size, each of which may pause many times. The leader proposes them
 * (`cluster/group/index_steps.ts`). The progress is stored in keys, so the work goes on after a
 * restart, a snapshot or a restore.
 *
 * Writes keep an index up to date from the first step on. But until the build has reached a record,
 * a write can take that record's unique value, and the build then fails. A write prevents that by
 * naming the index in `requiredIndexes`, as the puts of collections do.
 *
 * @module
 */

import { KIB, LIMITS } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { WORK } from "../../base/resources/work.ts";
import { hasWords } from "../../proto/formats/index_field.ts";
import { isDeclaration, shownPath } from "../../proto/formats/tenant.ts";
import type {
  AdvanceIndexes,
  StoredIndex,
} from "../../proto/generated/entry.ts";
import type {
  CreateIndexesRequest,
  Index,
  IndexCounts,
} from "../../proto/generated/kvstore.ts";
import type { KeyFilter } from "../ownership.ts";
import type { Key, KeyVersion } from "../range.ts";
import { type ErrorResult, errorResult } from "../result.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import { type BuildNeeds, buildStep } from "./build.ts";
import { coveragesOf } from "./coverage.ts";
import type { Definitions } from "./definitions.ts";
import type { DoubtTracking } from "./doubt_tracking.ts";
import { describeIndex, quoteKey } from "./entries.ts";
import { countFlaws, stateOf } from "./flaws.ts";
import type { IndexWriter } from "./index_writer.ts";
import type { FoundIndex } from "./inheritance.ts";
import {
  ALL_DISCARDED,
  ALL_ENTRIES,
  buildRange,
  definitionKey,
  discardedKey,
  entriesRange,
  ID_MAX,
  idIn,
  rangesWithId,
  rangeWithIdOf,
  tenantOfEntry,
} from "./layout.ts";
import { convertWords } from "./word_conversion.ts";

/** A step deletes entries up to this size, or up to `LIMITS.indexDeleteStepEntries`. */
const DELETE_STEP_BYTES = 256 * KIB;
/** The work of creating an index is unknown in advance, so it always counts as a large write. */
const CREATION_WORK = LIMITS.smallWriteWorkMax + 1;

/** What {@linkcode IndexLifecycle} needs from the store. */
export interface IndexLifecycleNeeds extends BuildNeeds {
  readonly mvcc:
    & BuildNeeds["mvcc"]
    & Pick<Mvcc, "revision" | "find" | "count" | "visitAt">;
  readonly definitions: Definitions;
  readonly doubtTracking: Pick<DoubtTracking, "advance">;
  readonly writer:
    & BuildNeeds["writer"]
    & Pick<IndexWriter, "delete" | "deleteEntry" | "deleteFound">;
}

/** What the leader must propose steps for. */
export interface IndexWork {
  /** True if an index is being built. */
  readonly hasBuilds: boolean;
  /** True if one of these indexes isn't marked as paused. */
  readonly hasRunningBuilds: boolean;
  /** True if entries of a dropped or failed index are left. */
  readonly hasDiscarded: boolean;
  /** True if there are builds or discarded entries. */
  readonly isUnfinished: boolean;
  /** True if a ready index lacks doubts, which steps add from cluster version 15 on. */
  readonly lacksDoubts: boolean;
  /** True if a ready index has old words, which steps convert from cluster version 17 on. */
  readonly hasOldWords: boolean;
}

export class IndexLifecycle implements IndexWork {
  readonly #store: IndexLifecycleNeeds;
  readonly #definitions: Definitions;
  /** The ids that have a "discarded" key (`layout.ts`), each with the revision of that key. */
  readonly #discarded = new Map<number, number>();

  constructor(store: IndexLifecycleNeeds) {
    this.#store = store;
    this.#definitions = store.definitions;
  }

  get hasBuilds(): boolean {
    return this.#definitions.hasBuilding;
  }

  get hasRunningBuilds(): boolean {
    return this.#definitions.runningBuilds().length > 0;
  }

  get isUnfinished(): boolean {
    return this.hasBuilds || this.hasDiscarded;
  }

  get lacksDoubts(): boolean {
    return this.#definitions.hasUntracked;
  }

  get hasOldWords(): boolean {
    return this.#definitions.hasUnconverted;
  }

  get hasDiscarded(): boolean {
    return this.#discarded.size > 0;
  }

  /**
   * The numbers for the status and the metrics; undefined if there are no indexes. After a split,
   * `isOwned` chooses the indexes by their prefix. The entries of a declaration include foreign
   * tenants until these are trimmed.
   */
  countsOf(
    isOwned: ((prefix: Key) => boolean) | null,
  ): IndexCounts | undefined {
    if (this.#definitions.size === 0) return undefined;
    const { mvcc } = this.#store;
    const keys = { mvcc, revision: mvcc.revision };
    if (isOwned === null) {
      let entries = mvcc.count(ALL_ENTRIES, 0);
      let flawed = 0;
      for (const stored of this.#definitions.declared()) {
        entries -= countFlaws(stored, mvcc);
        if (stateOf(stored, keys) !== stored.state) flawed++;
      }
      const { ready, building, failed } = this.#definitions.states;
      return {
        ready: ready - flawed,
        building,
        failed: failed + flawed,
        entries,
      };
    }
    const counts = {
      ready: 0,
      building: 0,
      failed: 0,
      entries: 0,
    };
    for (const stored of this.#definitions.all()) {
      const { index, id, state } = stored;
      if (!isOwned(index.prefix)) continue;
      counts[stateOf(stored, keys)]++;
      if (state === "failed") continue;
      counts.entries += mvcc.count(entriesRange(id), 0) -
        countFlaws(stored, mvcc);
    }
    return counts.ready + counts.building + counts.failed > 0
      ? counts
      : undefined;
  }

  /** See {@linkcode Definitions.load}. */
  load(options: { isRestoring: boolean }): void {
    this.#definitions.load(options);
    this.#discarded.clear();
    if (options.isRestoring) return;
    this.#store.mvcc.visit(ALL_DISCARDED, ({ key, modRevision }) => {
      this.#discarded.set(idIn(key), modRevision);
      return true;
    });
  }

  /**
   * Creates the indexes that neither exist nor are inherited, all in one revision. Returns the
   * definitions of all `indexes`, or an error if nothing was changed because of a limit. It makes
   * the first step of each build, which is the only one for a small index.
   */
  *create(
    { indexes, tracksDoubts, wordsVersion }: CreateIndexesRequest,
  ): Steps<FoundIndex[] | ErrorResult> {
    const distinct = new Map(
      indexes.map((index) => [definitionKey(index), index]),
    );
    const wanted = [...distinct.values()].filter((index) =>
      this.#needsBuild(index)
    );
    const { budget } = this.#store;
    if (budget.meter(wanted.length && CREATION_WORK + this.#tableWork)) yield;
    const error = wanted.length === 0
      ? null
      : budget.refusal ?? this.#checkLimits(wanted);
    if (error !== null) return error;
    const revision = this.#store.mvcc.revision + 1;
    // A new index lists as doubts only the records with gaps. It lists older versions later, for a
    // client that has upgrades (`doubt_tracking.ts`).
    const doubts = tracksDoubts ? { upgrades: 0, sinceRevision: 0 } : undefined;
    for (const index of wanted) {
      if (budget.meter(this.#definitions.size * WORK.visit)) yield;
      const unbuilt = this.#unbuilt(index, revision);
      const words = hasWords(index) && { wordsVersion };
      yield* this.#build({ ...unbuilt, ...words, doubts }, revision);
    }
    return indexes.map((index) =>
      this.#definitions.get(index) ?? this.#definitions.inherited(index)!
    );
  }

  /**
   * Drops an index that exists. The same index can be created again at once, with another id.
   * Unless the index has failed, it also makes the first step of deleting the entries.
   */
  *drop({ index, id, state }: StoredIndex): Steps<void> {
    const revision = this.#store.mvcc.revision + 1;
    this.#definitions.delete(index, revision);
    this.#store.stepBudget.spend(this.#tableWork);
    // The entries of a failed index were discarded when it failed. Its id may be in use again.
    if (state === "failed") return;
    const isDone = yield* this.#deleteEntries(id, revision);
    if (!isDone) this.#discard(id, revision);
  }

  /**
   * Makes one step. It first deletes some discarded entries, even without room, because that makes
   * room. Then the first rule that applies decides:
   *
   * 1. If the leader has a `pauseReason`, the builds are marked as paused.
   * 2. If the disk or the quota `isFull`, nothing more happens.
   * 3. If an index is being built, its build goes on.
   * 4. With `tracksDoubts`, a ready index gets doubts that it lacks (`doubt_tracking.ts`).
   * 5. With `wordsVersion`, a ready index of words is converted (`word_conversion.ts`).
   */
  *advance(
    { isFull, pauseReason, tracksDoubts, wordsVersion }:
      & { isFull: boolean }
      & AdvanceIndexes,
  ): Steps<void> {
    const revision = this.#store.mvcc.revision + 1;
    if (this.hasDiscarded) {
      const id = this.#oldestDiscarded();
      if (yield* this.#deleteEntries(id, revision)) {
        this.#store.writer.delete(discardedKey(id), revision);
        this.#discarded.delete(id);
      }
    }
    if (pauseReason !== undefined) {
      return yield* this.#pauseBuilds(pauseReason, revision);
    }
    if (isFull) return;
    const next = this.#definitions.nextToBuild();
    if (next !== undefined) yield* this.#build(next, revision);
    else if (tracksDoubts) yield* this.#store.doubtTracking.advance(revision);
    else if (wordsVersion) yield* convertWords(revision, this.#store);
  }

  /**
   * Makes a step of trimming, which reads no record: it drops a foreign index, or deletes entries
   * of a dropped index, or else the entries of foreign tenants from `cursor` on. Returns the next
   * cursor, or null at the end. It passes `isFull` only to keep `advance` from building.
   */
  *trim(isOwned: KeyFilter, cursor: Key): Steps<Key | null> {
    const foreign = this.#definitions.all()
      .find(({ index }) => !isOwned(index.prefix));
    if (foreign !== undefined) yield* this.drop(foreign);
    else if (this.hasDiscarded) yield* this.advance({ isFull: true });
    else {
      const found = this.#foreignEntries(isOwned, cursor || ALL_ENTRIES.start);
      return yield* this.#deleteSome(found, this.#store.mvcc.revision + 1);
    }
    return cursor;
  }

  /**
   * Yields the entries of foreign tenants in declarations, as versions to delete. For each range
   * that stays, it yields the first key as a string. `#deleteSome` counts these strings, so that a
   * step ends even if it finds nothing to delete.
   */
  *#foreignEntries(isOwned: KeyFilter, from: Key): Generator<KeyVersion | Key> {
    const { mvcc } = this.#store;
    for (const all of rangesWithId()) {
      for (let start = from > all.start ? from : all.start; start < all.end!;) {
        const [first] = mvcc.existing({ start, end: all.end });
        if (first === undefined) break;
        const { key } = first;
        const prefix = this.#definitions.withId(idIn(key))?.index.prefix ?? "";
        const tenant = isDeclaration(prefix) ? tenantOfEntry(key) : null;
        const { end } = tenant?.keys ?? rangeWithIdOf(key);
        if (tenant === null || isOwned(tenant.prefix)) yield key;
        else yield* mvcc.existing({ start: key, end });
        start = end!;
      }
    }
  }

  /**
   * The id that was discarded first. Low ids are used again, so in the order of the ids, a program
   * that keeps creating and dropping an index would keep other entries from ever being deleted.
   */
  #oldestDiscarded(): number {
    const [id] = this.#discarded.entries().reduce((a, b) =>
      (a[1] - b[1] || a[0] - b[0]) < 0 ? a : b
    );
    return id;
  }

  /**
   * Gives each build the error that tells users why it stands still. Its next step removes the
   * error.
   */
  *#pauseBuilds(reason: string, revision: number): Steps<void> {
    for (const stored of this.#definitions.runningBuilds()) {
      if (this.#store.stepBudget.meter(WORK.row)) yield;
      const message =
        `The build of the ${
          describeIndex(stored.index)
        } is paused, because ${reason}. ` +
        "It goes on when there is room. Make room, or drop the index";
      const error = { code: "INDEX_NOT_READY", message } as const;
      this.#definitions.save({ ...stored, error }, revision);
    }
  }

  /** The work of sorting all definitions again, which follows when an index comes or goes. */
  get #tableWork(): number {
    return this.#definitions.size * WORK.lookup;
  }

  /** The definition of an index before the first step of its build. */
  #unbuilt(index: Index, createRevision: number): StoredIndex {
    return {
      index,
      id: this.#freeId(),
      state: "building",
      cursor: buildRange(index).start,
      builtRevision: 0,
      culprits: [],
      isMultikey: false,
      singleValuedFields: 0,
      createRevision,
    };
  }

  /**
   * True for a new index, and for a failed index if one of its `culprits`, the records that its
   * error names, has changed or is gone. Without that condition, each start of a program would
   * repeat a long build that is bound to fail.
   */
  #needsBuild(index: Index): boolean {
    const stored = this.#definitions.get(index);
    if (stored === undefined) return !this.#definitions.inherited(index);
    return stored.culprits.some((key) =>
      (this.#store.expired.findAlive(key)?.modRevision ?? Infinity) >
      stored.builtRevision
    );
  }

  /**
   * Declarations are counted separately. Otherwise, a tenant's own indexes could use up their room.
   */
  #checkLimits(wanted: readonly Index[]): ErrorResult | null {
    const definitions = this.#definitions;
    const indexesMax = LIMITS.indexesMax;
    const indexesPerKeyMax = LIMITS.indexesPerKeyMax;
    const added = wanted.filter((index) => !definitions.get(index));
    const declared = definitions.declared().length +
      added.filter(({ prefix }) => isDeclaration(prefix)).length;
    const count = Math.max(
      declared,
      definitions.size + added.length - declared,
    );
    if (count > indexesMax) {
      const text =
        `There would be ${count} indexes, at most ${indexesMax} (indexesMax)`;
      return errorResult("INDEX_LIMIT", text);
    }
    // Discarded entries keep their id. Leave ids for `indexesMax` declarations, and for as many
    // other indexes.
    if (this.#discarded.size > ID_MAX - 2 * indexesMax) {
      const text =
        `The entries of ${this.#discarded.size} dropped indexes are still being deleted`;
      return errorResult("OVERLOADED", text);
    }
    const coverage = coveragesOf([...definitions.active(), ...wanted]);
    const crowded = coverage.own.findCrowded(indexesPerKeyMax) ??
      coverage.declared.findCrowded(indexesPerKeyMax);
    if (crowded === null) return null;
    return errorResult(
      "INDEX_LIMIT",
      `More than ${indexesPerKeyMax} indexes would cover the keys that begin with ${
        quoteKey(shownPath(crowded))
      } (indexesPerKeyMax)`,
    );
  }

  /** The lowest id that no entry has. */
  #freeId(): number {
    const used = new Set(this.#definitions.active().map(({ id }) => id));
    let id = 0;
    while (used.has(id) || this.#discarded.has(id)) id++;
    return id;
  }

  *#build(
    { error: _pause, ...before }: StoredIndex,
    revision: number,
  ): Steps<void> {
    const after = yield* buildStep(before, revision, this.#store);
    this.#definitions.save(after, revision);
    if (after.state === "failed") this.#discard(after.id, revision);
  }

  /**
   * Leaves the entries with an id to later steps, which delete them. Only then is the id free
   * again.
   */
  #discard(id: number, revision: number): void {
    this.#store.writer.add(discardedKey(id), revision);
    this.#discarded.set(id, revision);
  }

  /** Deletes one step's share of the keys with an id. Returns true if none is left. */
  *#deleteEntries(id: number, revision: number): Steps<boolean> {
    const found = rangesWithId(id).values()
      .flatMap((range) => this.#store.mvcc.existing(range));
    return (yield* this.#deleteSome(found, revision)) === null;
  }

  /**
   * Deletes one step's share of the found keys. An item that is only a string counts towards the
   * step, but isn't deleted. Returns the first key that the step hasn't reached; null if there is
   * none.
   */
  *#deleteSome(
    found: Iterable<KeyVersion | Key>,
    revision: number,
  ): Steps<Key | null> {
    const { writer, stepBudget } = this.#store;
    const records: KeyVersion[] = [];
    let next: Key | null = null;
    let count = 0;
    let bytes = 0;
    for (const item of found) {
      const key = typeof item === "string" ? item : item.key;
      if (
        count++ === LIMITS.indexDeleteStepEntries || bytes >= DELETE_STEP_BYTES
      ) {
        next = key;
        break;
      }
      bytes += key.length;
      if (typeof item !== "string") records.push(item);
      if (stepBudget.meter(typeof item === "string" ? WORK.row : WORK.visit)) {
        yield;
      }
    }
    yield* writer.deleteFound(records, revision);
    return next;
  }
}
