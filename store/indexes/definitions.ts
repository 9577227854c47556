/**
 * The current definitions of a group's secondary indexes. They are stored as keys (`layout.ts`);
 * this module changes these keys, and keeps them decoded in memory, because every write needs them.
 * Readers use `index_reader.ts`, which also knows past revisions.
 *
 * @module
 */

import { encode } from "../../base/encoding/protobuf.ts";
import { isBookkeeping } from "../../proto/formats/bookkeeping.ts";
import { hasWords } from "../../proto/formats/index_field.ts";
import { hasNewWords } from "../../proto/formats/index_words.ts";
import { declarationOf, isDeclaration } from "../../proto/formats/tenant.ts";
import {
  type StoredIndex,
  writeStoredIndex,
} from "../../proto/generated/entry.ts";
import type { Index } from "../../proto/generated/kvstore.ts";
import type { Ownership } from "../ownership.ts";
import type { Key, KeyVersion } from "../range.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import { type Coverage, coveragesOf } from "./coverage.ts";
import { doubtKeyOf, isDoubtful, upgradesTrackedFor } from "./doubts.ts";
import {
  type ActiveIndex,
  activeIndexOf,
  indexForKey,
  withMultikeyFields,
} from "./entries.ts";
import { decodeDefinition } from "./index_reader.ts";
import type { IndexWriter } from "./index_writer.ts";
import { declaringIndexOf, type FoundIndex, inherit } from "./inheritance.ts";
import { definitionKey, definitionsRange } from "./layout.ts";

/** What {@linkcode Definitions} needs from the store. */
export interface DefinitionsNeeds {
  readonly mvcc: Pick<Mvcc, "visit" | "read">;
  readonly writer: Pick<IndexWriter, "put" | "delete">;
  readonly ownership: Pick<Ownership, "historyFilter">;
}

/**
 * True if an index has all entries of a record's current version, and false if it has none. An
 * unfinished index has the records that its build has passed, or that were written meanwhile. So
 * writes and builds look up no entry, except to check a unique value.
 */
export function hasEntries(
  { state, cursor, createRevision }: StoredIndex,
  { key, modRevision }: KeyVersion,
): boolean {
  return state === "ready" || key < cursor || modRevision > createRevision;
}

/**
 * `save` sorts a definition into the maps that its state calls for:
 *
 * ```text
 *   state      #stored   #active, #byId   #building   #untracked              #unconverted
 *   building   yes       yes              yes         no                      no
 *   ready      yes       yes              no          while it lacks doubts   while words are old
 *   failed     yes       no               no          no                      no
 * ```
 */
export class Definitions {
  readonly #mvcc: DefinitionsNeeds["mvcc"];
  readonly #writer: DefinitionsNeeds["writer"];
  readonly #ownership: DefinitionsNeeds["ownership"];
  /** The definitions of `#active`, by their ids. */
  readonly #byId = new Map<number, StoredIndex>();
  /** Each of these maps has the key of a definition as its key. */
  readonly #stored = new Map<Key, StoredIndex>();
  readonly #active = new Map<Key, ActiveIndex>();
  /** The part of `#stored` that is declared for all tenants. */
  readonly #declared = new Map<Key, StoredIndex>();
  /** The indexes that are being built, each with the revision of its last step. */
  readonly #building = new Map<Key, number>();
  /**
   * The ready indexes that lack some of their doubts, each with the revision of its last change.
   * Such an index is older than the tracking of doubts, or a client has added an upgrade, and the
   * search for the newly doubtful records has only reached `doubts.cursor` (`doubt_tracking.ts`).
   */
  readonly #untracked = new Map<Key, number>();
  /** Likewise, the ready indexes with words of cluster version 16 (`word_conversion.ts`). */
  readonly #unconverted = new Map<Key, number>();
  /**
   * Finds the indexes of a key (`coverage.ts`). Made from `#active` when it is needed; null after a
   * change.
   */
  #coverage: Record<"own" | "declared", Coverage<ActiveIndex>> | null = null;

  constructor({ mvcc, writer, ownership }: DefinitionsNeeds) {
    this.#ownership = ownership;
    this.#mvcc = mvcc;
    this.#writer = writer;
  }

  /** The number of indexes, in any state. */
  get size(): number {
    return this.#stored.size;
  }

  /** The number of indexes in each state. */
  get states(): { ready: number; building: number; failed: number } {
    const building = this.#building.size;
    const failed = this.#stored.size - this.#active.size;
    return { ready: this.#active.size - building, building, failed };
  }

  get hasActive(): boolean {
    return this.#active.size > 0;
  }

  get hasBuilding(): boolean {
    return this.#building.size > 0;
  }

  get hasUntracked(): boolean {
    return this.#untracked.size > 0;
  }

  get hasUnconverted(): boolean {
    return this.#unconverted.size > 0;
  }

  /**
   * The indexes that are being built, in the same order on all replicas. It leaves out the builds
   * that are paused for lack of room, whose `error` says so (`lifecycle.ts`).
   */
  runningBuilds(): StoredIndex[] {
    return this.builds().filter(({ error }) => error === undefined).sort((
      a,
      b,
    ) => a.id - b.id);
  }

  /** The indexes that are being built, in no order. */
  builds(): StoredIndex[] {
    return [...this.#building.keys()].map((key) => this.#stored.get(key)!);
  }

  get(index: Index): StoredIndex | undefined {
    return this.#stored.get(definitionKey(index));
  }

  /** The declaration with the same fields and options, which the tenant of an index inherits. */
  declarationFor(index: Index): StoredIndex | undefined {
    if (this.#declared.size === 0) return undefined;
    const declaring = declaringIndexOf(index);
    return declaring ? this.get(declaring) : undefined;
  }

  /** The definition that the tenant of an index inherits from {@linkcode declarationFor}. */
  inherited(index: Index): FoundIndex | undefined {
    const declared = this.declarationFor(index);
    return declared && inherit(declared, index.prefix);
  }

  /** The declarations for all tenants, in no order. */
  declared(): StoredIndex[] {
    return [...this.#declared.values()];
  }

  /** The indexes in any state, in the same order on all replicas. */
  all(): StoredIndex[] {
    return [...this.#stored.keys()].sort().map((key) => this.#stored.get(key)!);
  }

  /** The active indexes, in the order of their ids. */
  active(): ActiveIndex[] {
    // The order decides which of two errors a write gets, so it must not depend on whether this
    // replica has loaded the definitions from its disk, or has seen them being created.
    return [...this.#active.values()].sort((a, b) => a.id - b.id);
  }

  /**
   * The indexes that a change of this key must update; null if there are none. These are the
   * indexes that were created for a prefix of the key ("own"), and the indexes that the key's
   * tenant inherits (`inheritance.ts`).
   */
  covering(key: Key): readonly ActiveIndex[] | null {
    if (this.#active.size === 0 || this.isForeign(key)) return null;
    const coverage = this.#coverage ??= coveragesOf(this.active());
    const own = coverage.own.of(key);
    if (this.#declared.size === 0 || isBookkeeping(key)) return own;
    const inherited = coverage.declared.of(declarationOf(key) ?? "")
      ?.map((declared) => indexForKey(declared, key));
    return inherited === undefined ? own : own?.concat(inherited) ?? inherited;
  }

  /**
   * True for a record that a split has given to another shard. No index follows such a record any
   * more, because trimming deletes its entries by ranges (`IndexLifecycle.trim`).
   */
  isForeign(key: Key): boolean {
    return this.#ownership.historyFilter?.(key) === false;
  }

  /** See {@linkcode hasEntries}. */
  hasEntriesOf(index: ActiveIndex, record: KeyVersion): boolean {
    return hasEntries(this.withId(index.id)!, record);
  }

  /**
   * The key of the doubt that a stored record has in an index; null if it has none. `doubts.ts`
   * explains the `kind` of a record.
   */
  doubtOf(
    index: ActiveIndex,
    record: KeyVersion,
    kind: string | null | undefined,
  ): Key | null {
    if (!kind) return null;
    const stored = this.withId(index.id)!;
    const hasDoubt = hasEntries(stored, record) &&
      isDoubtful(kind, upgradesTrackedFor(stored, record));
    return hasDoubt ? doubtKeyOf(index, kind, record) : null;
  }

  /**
   * The index whose build has waited longest for its next step. Builds take turns, so that a small
   * index needn't wait for a large index.
   */
  nextToBuild(): StoredIndex | undefined {
    return this.#longestWaiting(this.#building);
  }

  /** Like {@linkcode nextToBuild}, for the indexes that lack doubts (`doubt_tracking.ts`). */
  nextToTrack(): StoredIndex | undefined {
    return this.#longestWaiting(this.#untracked);
  }

  /** Like {@linkcode nextToBuild}, for the indexes with old words (`word_conversion.ts`). */
  nextToConvert(): StoredIndex | undefined {
    return this.#longestWaiting(this.#unconverted);
  }

  #longestWaiting(revisions: Map<Key, number>): StoredIndex | undefined {
    let next: Key | undefined;
    let oldest = Infinity;
    for (const [key, revision] of revisions) {
      if (revision > oldest || (revision === oldest && key > next!)) continue;
      next = key;
      oldest = revision;
    }
    return next === undefined ? undefined : this.#stored.get(next);
  }

  save(stored: StoredIndex, revision: number): void {
    const key = definitionKey(stored.index);
    this.#writer.put(key, encode(writeStoredIndex, stored), revision);
    this.#remember(key, stored, revision);
  }

  /** The definition, or the declaration, whose entries have an id; undefined if it is discarded. */
  withId(id: number): StoredIndex | undefined {
    return this.#byId.get(id);
  }

  /**
   * Notes that the index with an id is _multikey_: an indexed field of a record is an array of
   * several elements. `fields` is the highest position of such a field in the index, from 1.
   */
  markMultikey(
    id: number,
    { fields, revision }: { fields: number; revision: number },
  ): void {
    const stored = this.withId(id)!;
    const marked = withMultikeyFields(stored, fields);
    if (marked !== stored) this.save(marked, revision);
  }

  delete(index: Index, revision: number): void {
    const key = definitionKey(index);
    this.#writer.delete(key, revision);
    this.#stored.delete(key);
    this.#declared.delete(key);
    this.#building.delete(key);
    this.#untracked.delete(key);
    this.#unconverted.delete(key);
    this.#deactivate(key);
  }

  /**
   * Reads the definitions from their keys. Call it when the store is loaded, and after each step of
   * a restore, which replaces keys without this class. An unfinished restore has no indexes.
   */
  load({ isRestoring }: { isRestoring: boolean }): void {
    this.#stored.clear();
    this.#declared.clear();
    this.#active.clear();
    this.#byId.clear();
    this.#building.clear();
    this.#untracked.clear();
    this.#unconverted.clear();
    this.#coverage = null;
    if (isRestoring) return;
    this.#mvcc.visit(definitionsRange(""), ({ key, position, modRevision }) => {
      const { value } = this.#mvcc.read(position);
      this.#remember(key, decodeDefinition(value), modRevision);
      return true;
    });
  }

  #remember(key: Key, stored: StoredIndex, revision: number): void {
    this.#stored.set(key, stored);
    if (isDeclaration(stored.index.prefix)) this.#declared.set(key, stored);
    if (stored.state === "building") this.#building.set(key, revision);
    else this.#building.delete(key);
    const { state, doubts } = stored;
    const lacksDoubts = doubts === undefined || doubts.cursor !== undefined;
    if (state === "ready" && lacksDoubts) this.#untracked.set(key, revision);
    else this.#untracked.delete(key);
    if (state === "ready" && hasWords(stored.index) && !hasNewWords(stored)) {
      this.#unconverted.set(key, revision);
    } else this.#unconverted.delete(key);
    if (state === "failed") return this.#deactivate(key);
    this.#byId.set(stored.id, stored);
    const active = this.#active.get(key);
    // Most saves, such as the steps of a build, change nothing that an `ActiveIndex` has. Keeping
    // the object saves computing `#coverage` again.
    const isSame = active && active.rules.upgrades === doubts?.upgrades &&
      active.wordsVersion === stored.wordsVersion &&
      active.wordsCursor === stored.wordsCursor;
    if (isSame) return;
    this.#active.set(key, activeIndexOf(stored));
    this.#coverage = null;
  }

  #deactivate(key: Key): void {
    const index = this.#active.get(key);
    if (index === undefined) return;
    this.#active.delete(key);
    this.#byId.delete(index.id);
    this.#coverage = null;
  }
}
