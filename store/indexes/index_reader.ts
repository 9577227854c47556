/**
 * Finds the definitions of secondary indexes as they were at a revision. Definitions are keys with
 * a history (`layout.ts`), so a read of a past revision sees the indexes of that time.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { isSameIndex } from "../../proto/formats/index_definition.ts";
import { fieldText, sortFieldsOf } from "../../proto/formats/index_field.ts";
import { optionTexts } from "../../proto/formats/index_text.ts";
import { isDeclaration } from "../../proto/formats/tenant.ts";
import {
  readStoredIndex,
  type StoredIndex,
} from "../../proto/generated/entry.ts";
import type { Index, IndexInfo, Range } from "../../proto/generated/kvstore.ts";
import { decodeRow } from "../decode_row.ts";
import type { Key, KeyVersion } from "../range.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import { describeIndex } from "./entries.ts";
import { errorOfFlaw, stateOf } from "./flaws.ts";
import { declaringIndexOf, type FoundIndex, inherit } from "./inheritance.ts";
import {
  buildRange,
  definitionKey,
  entryPrefixOf,
  flawPrefixOf,
  namesakesRange,
  prefixRange,
} from "./layout.ts";

/** How many decoded definitions a reader keeps. */
const CACHED_MAX = 256;
/** How many indexes with the same prefix and name an error lists. */
const NAMESAKES_SHOWN_MAX = 4;

/** Each `revision` must be one whose rows the store still has, and must not be 0. */
export class IndexReader {
  readonly #mvcc: Pick<Mvcc, "findAt" | "visitAt" | "read">;
  /** The definition that was last read under each key, so that a query needn't decode it. */
  readonly #cached = new Map<Key, { position: number; stored: StoredIndex }>();
  /**
   * The last answer of `findReady`. Queries come in batches that read one revision, and often one
   * index. Looking up the definition for each would take a fifth of the time of a small query.
   */
  #lastReady: { stored: FoundIndex; revision: number } | null = null;

  constructor(mvcc: Pick<Mvcc, "findAt" | "visitAt" | "read">) {
    this.#mvcc = mvcc;
  }

  /**
   * Returns the definition of an index, in any state. An `index` without fields stands for the only
   * index with its prefix and name. A tenant's own index comes before an inherited index.
   *
   * @throws {DkvError} INDEX_NOT_FOUND, or INDEX_INVALID if several indexes match
   */
  find(index: Index, revision: number): FoundIndex {
    if (index.fields.length > 0) {
      const found = this.#findOwn(index, revision) ??
        this.#findInherited(index, revision);
      if (found !== undefined) return found;
    }
    const namesakes = this.#namesakesOf(index, revision);
    if (namesakes.length === 0 || index.fields.length > 0) {
      throw notFoundError(index, namesakes);
    }
    if (namesakes.length === 1) return namesakes[0]!;
    throw new DkvError(
      "INDEX_INVALID",
      `There are ${namesakes.length} definitions of the ${
        describeIndex(index)
      }: ${describeNamesakes(namesakes)}. Name the fields and the options`,
    );
  }

  /**
   * Like {@linkcode find}, for an index that can be queried at the revision.
   *
   * @throws {DkvError} also INDEX_NOT_READY, or the error with which the build has failed
   */
  findReady(index: Index, revision: number): FoundIndex {
    const last = this.#lastReady;
    if (last?.revision === revision && isSameIndex(last.stored.index, index)) {
      return last.stored;
    }
    if (isDeclaration(index.prefix)) {
      const text = `The ${
        describeIndex(index)
      } can only be queried within one tenant`;
      throw new DkvError("INDEX_INVALID", text);
    }
    let stored = this.find(index, revision);
    // A tenant may have the same index both as its own and from a declaration. While its own index
    // isn't ready, the inherited index serves the tenant.
    if (stored.state !== "ready") {
      stored = this.#findInherited(stored.index, revision) ?? stored;
    }
    stored = this.#withFlaws(stored, revision);
    if (stored.state === "ready") {
      this.#lastReady = { stored, revision };
      return stored;
    }
    if (stored.error !== undefined) throw DkvError.fromResponse(stored.error);
    throw new DkvError(
      "INDEX_NOT_READY",
      `The ${describeIndex(index)} is not complete at revision ${revision}`,
    );
  }

  /** Describes an index for users. `count` counts the keys of a range at the revision. */
  *infoOf(found: FoundIndex, { revision, count }: {
    revision: number;
    count: (range: Range) => Steps<number>;
  }): Steps<IndexInfo> {
    const { index, state, cursor, error } = this.#withFlaws(found, revision);
    let entries = found.state === "failed"
      ? 0
      : yield* count(prefixRange(entryPrefixOf(found)));
    // The keys of flaws have the same prefix as the entries (`layout.ts`), so they were counted.
    if (isDeclaration(index.prefix)) {
      entries -= yield* count(prefixRange(flawPrefixOf(found)));
    }
    const progress = state === "ready" ? 100 : 0;
    const info = { index, state, entries, progress, error };
    // The progress of a declaration would tell a tenant how many keys the other tenants have.
    if (found.tenantPrefix) return { ...info, isInherited: true };
    if (state !== "building") return info;
    const keys = buildRange(index);
    const done = yield* count({ start: keys.start, end: cursor });
    const all = yield* count(keys);
    return { ...info, progress: Math.floor(100 * done / (all + 1)) };
  }

  /** After its build, an index with a flaw (`flaws.ts`) counts as failed. */
  #withFlaws(found: FoundIndex, revision: number): FoundIndex {
    const keys = { mvcc: this.#mvcc, revision };
    if (stateOf(found, keys) === found.state) return found;
    const { code, message, violation } = errorOfFlaw(found, keys)!;
    return { ...found, state: "failed", error: { code, message, violation } };
  }

  #findOwn(index: Index, revision: number): StoredIndex | undefined {
    const record = this.#mvcc.findAt(definitionKey(index), revision);
    return record && this.#decode(record);
  }

  #findInherited(index: Index, revision: number): FoundIndex | undefined {
    const declaring = declaringIndexOf(index);
    const declared = declaring && this.#findOwn(declaring, revision);
    return declared ? inherit(declared, index.prefix) : undefined;
  }

  /** The indexes with the same prefix and name; if there are none, the inherited ones. */
  #namesakesOf(index: Index, revision: number): FoundIndex[] {
    const own = this.#within(namesakesRange(index), revision);
    const declaring = declaringIndexOf(index);
    if (own.length > 0 || declaring === null) return own;
    return this.#within(namesakesRange(declaring), revision)
      .map((declared) => inherit(declared, index.prefix));
  }

  #within(range: Range, revision: number): StoredIndex[] {
    const found: StoredIndex[] = [];
    this.#mvcc.visitAt(range, revision, (record) => {
      // Failed indexes can be thousands, and a few are enough for an error.
      return found.push(this.#decode(record)) < LIMITS.indexesPerKeyMax;
    });
    return found;
  }

  #decode({ key, position }: KeyVersion): StoredIndex {
    const cached = this.#cached.get(key);
    if (cached?.position === position) return cached.stored;
    const stored = decodeDefinition(this.#mvcc.read(position).value);
    if (this.#cached.size === CACHED_MAX) this.#cached.clear();
    this.#cached.set(key, { position, stored });
    return stored;
  }
}

export function decodeDefinition(value: Uint8Array): StoredIndex {
  return decodeRow(readStoredIndex, value);
}

/** Says what tells an index from other indexes with its prefix and name: `city,age (unique)`. */
function describeFields(index: Index): string {
  const options = [
    index.unique ? "unique" : "not unique",
    ...optionTexts(index),
  ];
  const fields = sortFieldsOf(index).map(fieldText).join() || "the key";
  return `${fields} (${options.join(", ")})`;
}

function describeNamesakes(namesakes: readonly StoredIndex[]): string {
  const shown = namesakes.slice(0, NAMESAKES_SHOWN_MAX)
    .map(({ index }) => describeFields(index));
  if (namesakes.length > shown.length) shown.push("…");
  return shown.join("; ");
}

/**
 * `namesakes` are the existing indexes with the same prefix and name, which the caller may mean.
 */
function notFoundError(
  index: Index,
  namesakes: readonly StoredIndex[],
): DkvError {
  let text = `There is no ${describeIndex(index)}`;
  if (index.fields.length > 0) text += ` on ${describeFields(index)}`;
  if (namesakes.length > 0) text += `, only on ${describeNamesakes(namesakes)}`;
  return new DkvError("INDEX_NOT_FOUND", text);
}
