/**
 * The doubts (`doubts.ts`) of a write: it replaces the doubt of each changed record, and decides
 * whether the write's client has checked all doubtful records of an index that it relies on.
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
const DOUBT_FREE_TENANTS_MAX = 1000;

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
   * For each definition of an index, the tenants that are known to have no doubts, with "" for an
   * index without tenants. It saves each write a search. `change` removes a tenant that gets a
   * doubt. All other code that adds doubts makes a new object for the definition, and that object
   * has no tenants here.
   */
  readonly #doubtFreeTenants = new WeakMap<StoredIndex, Set<Key>>();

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
    this.#doubtFreeTenants.get(definitions.withId(index.id)!)
      ?.delete(index.tenantPrefix ?? "");
  }

  /**
   * False if the client of a write may have records of a ready index left to check.
   *
   * It looks at the first doubt. If that doubt is checked, it jumps over all checked doubts of that
   * kind, and so reaches an unchecked doubt, the next kind, or the end. Only the end gives true. To
   * bound the work of a write, more than `KINDS_PASSED_MAX` kinds count as unchecked.
   */
  areChecked(found: FoundIndex, check: IndexCheck): boolean {
    // If the client has more upgrades than the index tracks, a record can be doubtful for that
    // client without having a doubt, so the search below would prove nothing.
    if (!tracksAll(found, check.upgrades)) return false;
    const { mvcc, definitions, state } = this.#store;
    const tenant = found.tenantPrefix ?? "";
    const doubtFree = this.#doubtFreeTenants.getOrInsertComputed(
      definitions.withId(found.id)!,
      () => new Set(),
    );
    if (doubtFree.has(tenant)) return true;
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
      if (doubtFree.size === DOUBT_FREE_TENANTS_MAX) doubtFree.clear();
      doubtFree.add(tenant);
    }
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
