/**
 * Reads the names of all tenants, or the records that have one prefix within each tenant, for
 * `service/grpc/key_value.ts`. The work depends on the number of tenants and of these records, and
 * not on the other keys of a tenant. Keys without a tenant are passed one by one.
 *
 * @module
 */

import { prefixEnd } from "../../base/encoding/latin1.ts";
import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import { MIB } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { KEYS_PER_STEP, stepsOf } from "../../base/resources/work.ts";
import { isBookkeeping } from "../../proto/formats/bookkeeping.ts";
import { EVERY_TENANT, tenantPrefixOf } from "../../proto/formats/tenant.ts";
import type {
  Entry,
  ScanTenantsRequest,
} from "../../proto/generated/kvstore.ts";
import { type Key, keyAfter, type KeyVersion } from "../range.ts";
import { endOfGap } from "../tenant_gap.ts";
import type { ScanPart } from "../versions/mvcc.ts";
import { readEntries } from "../versions/values.ts";
import { VISITED_KEYS_MAX } from "./browse.ts";
import { type IsLate, NEVER_LATE } from "./late.ts";
import type { View } from "./view.ts";

const PAGE_MAX = { entries: 1000, bytes: 1 * MIB } as const;
/** How many keys one search of the key index reads. After that, the scan can jump. */
const KEYS_PER_SEARCH = 16;
/** The scan reads this many values at once, and then looks whether it is late. */
const VALUES_AT_ONCE = 64;

/** One page. `next` is empty after the last page. */
export function* scanTenants(
  view: View,
  { prefix, start, limit, isLate = NEVER_LATE }: ScanTenantsRequest & {
    isLate?: IsLate;
  },
): Steps<{ entries: Entry[]; next: Key }> {
  const isNames = prefix === undefined;
  const entriesMax = limit > 0
    ? Math.min(limit, PAGE_MAX.entries)
    : PAGE_MAX.entries;
  const walk = new TenantWalk(view, {
    declaration: EVERY_TENANT + (prefix ?? ""),
    start,
  });
  const metas: KeyVersion[] = [], entries: Entry[] = [];
  const read = { source: view, at: view.point };
  let bytes = 0;
  const meter = stepsOf(KEYS_PER_STEP, view.timer);
  while (walk.next !== null) {
    if (
      metas.length === entriesMax || bytes >= PAGE_MAX.bytes ||
      walk.visited >= VISITED_KEYS_MAX
    ) break;
    const before = walk.visited;
    const meta = walk.advance();
    if (meta !== null) {
      metas.push(meta);
      bytes += meta.key.length + (isNames ? 0 : meta.valueBytes);
      if (isNames) walk.skipTenant(meta.key);
    }
    if (meter(walk.visited - before)) yield;
    if (!isNames && metas.length === entries.length + VALUES_AT_ONCE) {
      entries.push(...yield* readEntries(metas.slice(entries.length), read));
    }
    if (walk.next !== start && isLate()) break;
  }
  const rest = metas.slice(entries.length);
  entries.push(
    ...isNames ? rest.map(nameEntry) : yield* readEntries(rest, read),
  );
  return { entries, next: walk.next ?? "" };
}

function nameEntry({ key }: KeyVersion): Entry {
  return {
    key: tenantPrefixOf(key),
    value: NO_BYTES,
    createRevision: 0,
    modRevision: 0,
    version: 0,
    lease: 0n,
  };
}

/** Walks over the records that a declaration covers, in key order. */
class TenantWalk {
  /** The lowest key that the walk hasn't passed; null at the end. */
  next: Key | null;
  /** How many keys the walk has looked at, also deleted and foreign keys. */
  visited = 0;
  readonly #view: View;
  readonly #declaration: Key;
  /** The keys of the last search that are still to come, and the range after them. */
  #found: Pick<ScanPart, "rest"> & { metas: KeyVersion[] } | null = null;

  constructor(
    view: View,
    { declaration, start }: { declaration: Key; start: Key },
  ) {
    this.#view = view;
    this.#declaration = declaration;
    // Bookkeeping keys sort after all data, so no record can follow such a start.
    this.next = isBookkeeping(start) ? null : start;
  }

  /** Takes one small step, and returns the record that it has passed, if any. */
  advance(): KeyVersion | null {
    const next = this.next!;
    const { metas, rest } = this.#found ??= this.#search(next);
    const meta = metas.shift();
    if (meta === undefined) {
      this.#found = null;
      this.next = rest &&
        this.#firstCandidate(rest.start > next ? rest.start : next);
      return null;
    }
    // The walk has jumped past this key since the search that found it.
    if (meta.key < next) return null;
    // Null for a record. Any other key is in a _gap_ between records, and the walk jumps ahead.
    const gapEnd = endOfGap(this.#declaration, meta.key);
    this.next = gapEnd ?? keyAfter(meta.key);
    return gapEnd === null ? meta : null;
  }

  /** Passes the remaining keys of a key's tenant. */
  skipTenant(key: Key): void {
    this.next = prefixEnd(tenantPrefixOf(key));
  }

  #search(start: Key) {
    const view = this.#view;
    const { metas, rest, visited } = view.scan(
      { start, end: null },
      { at: view.point, keysMax: KEYS_PER_SEARCH },
    );
    this.visited += visited;
    return { metas: [...metas], rest };
  }

  /**
   * The lowest key from `start` on that can be a record. The keys of an erased tenant stay in the
   * key index until a compaction, and foreign keys until they are trimmed, so it skips those too.
   */
  #firstCandidate(start: Key): Key {
    const view = this.#view;
    const tenant = tenantPrefixOf(start);
    if (tenant === "") return start;
    const end = prefixEnd(tenant)!;
    const isEmpty = !view.owns(start) ||
      view.countIfCurrent({ start, end }, view.point) === 0;
    return isEmpty ? end : endOfGap(this.#declaration, start) ?? start;
  }
}
