/**
 * Handles the doubts (`doubts.ts`) of a write, for `upkeep.ts`: a changed record gets the doubt of
 * its new version, and a write that relies on a unique index is refused while its client has
 * doubtful records to check.
 *
 * A client _checks_ a record by reading it with its schema and upgrades, to see that the result has
 * the index entries that the store has. The write says what its client has checked, and the index's
 * _mark_ says up to which revision some client has checked the older versions (`index_check.ts`).
 * The _kind_ of a record is a text with its version and its gaps.
 *
 * @module
 */

import type { StoredIndex } from "../../proto/generated/entry.ts";
import type { IndexCheck, Range } from "../../proto/generated/kvstore.ts";
import type { Key, KeyVersion } from "../range.ts";
import type { StoreState } from "../rows.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import type { Definitions } from "./definitions.ts";
import { doubtKeyOf, tracksAll } from "./doubts.ts";
import type { ActiveIndex } from "./entries.ts";
import { CheckedRecords, KINDS_PASSED_MAX } from "./index_check.ts";
import type { IndexWriter } from "./index_writer.ts";
import type { FoundIndex } from "./inheritance.ts";
import { markKeyOf } from "./layout.ts";

/** Beyond this number of tenants, an index forgets which tenants have no doubts. */
const SURE_TENANTS_MAX = 1000;

/** What {@linkcode WriteDoubts} needs from the store. */
export interface WriteDoubtsNeeds {
  readonly mvcc: Pick<Mvcc, "revision" | "visit" | "find" | "valueAt">;
  readonly definitions: Pick<Definitions, "withId" | "doubtOf">;
  readonly writer: Pick<IndexWriter, "addEntry" | "deleteEntry">;
  readonly state: Pick<StoreState, "restore">;
}

/**
 * The kinds (`doubts.ts`) of a record before and after its change; null where the record isn't
 * doubtful.
 */
interface KindChange {
  readonly key: Key;
  readonly old: KeyVersion | undefined;
  readonly oldKind: string | null;
  readonly kind: string | null;
  readonly revision: number;
}

export class WriteDoubts {
  readonly #store: WriteDoubtsNeeds;
  /**
   * The tenants without doubts in each index, with "" for an index without tenants. It saves each
   * write a search. All other code that adds doubts also makes a new object for the definition.
   */
  readonly #sure = new WeakMap<StoredIndex, Set<Key>>();

  constructor(store: WriteDoubtsNeeds) {
    this.#store = store;
  }

  /** Replaces the doubt of a record in one index. */
  change(
    index: ActiveIndex,
    { key, old, oldKind, kind, revision }: KindChange,
  ): void {
    const { definitions, writer } = this.#store;
    const had = old && definitions.doubtOf(index, old, oldKind);
    if (had) writer.deleteEntry(had, revision);
    if (kind === null) return;
    const version = { key, modRevision: revision };
    writer.addEntry(doubtKeyOf(index, kind, version), revision);
    this.#sure.get(definitions.withId(index.id)!)
      ?.delete(index.tenantPrefix ?? "");
  }

  /** False if the client of a write may have records of a ready index left to check. */
  areChecked(found: FoundIndex, check: IndexCheck): boolean {
    // If the client has more upgrades than the index tracks, a record can be doubtful for that
    // client without having a doubt, so the search below would prove nothing.
    if (!tracksAll(found, check.upgrades)) return false;
    const { mvcc, definitions, state } = this.#store;
    const tenant = found.tenantPrefix ?? "";
    const sure = this.#sure.getOrInsertComputed(
      definitions.withId(found.id)!,
      () => new Set(),
    );
    if (sure.has(tenant)) return true;
    const checked = new CheckedRecords(found, check, {
      revision: mvcc.revision,
      restoreRevision: state.restore?.revision ?? 0,
      readMark() {
        const record = mvcc.find(markKeyOf(found));
        return record && mvcc.valueAt(record.position);
      },
    });
    let doubt = this.#firstIn(checked.range);
    if (doubt === null) {
      if (sure.size === SURE_TENANTS_MAX) sure.clear();
      sure.add(tenant);
    }
    // The doubts sort by kind, and then by revision. So each round jumps over all checked doubts of
    // one kind, and reaches either an unchecked doubt or the next kind. To bound the work of a
    // write, too many kinds count as unchecked.
    for (let passed = 0; doubt !== null; passed++) {
      const rest = checked.rangeAfterChecked(doubt);
      if (rest === null || passed === KINDS_PASSED_MAX) return false;
      doubt = this.#firstIn(rest);
    }
    return true;
  }

  #firstIn(range: Range): Key | null {
    let first: Key | null = null;
    this.#store.mvcc.visit(range, ({ key }) => {
      first = key;
      return false;
    });
    return first;
  }
}
