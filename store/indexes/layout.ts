/**
 * The bookkeeping keys (`proto/formats/bookkeeping.ts`) in which the store keeps secondary indexes:
 *
 * ```text
 *   kind         rest of the key                value
 *   definition   prefix, name, options, fields  StoredIndex (`proto/entry.proto`)
 *   entry        id, position                   none
 *   entry        id, tenant, "/", position      none
 *   entry        id, "/", tenant, "/", …        a flaw: see `flaws.ts`
 *   discarded    id                             none
 *   doubt        id, [tenant, "/",] …           see `doubts.ts`
 *   mark         id, [tenant, "/"]              see `index_check.ts`
 * ```
 *
 * An _entry_ is the key by which an index finds a record: `proto/formats/index_entry.ts` describes
 * its position. The _id_ is a small number, so that an entry needn't repeat the prefix and the name
 * of its index. A "discarded" key says that the entries with its id belong to an index that was
 * dropped or has failed, and are still to be deleted.
 *
 * Entries and doubts can be derived from their records (`derivation.ts`). So they have no rows,
 * exist only in the key index, and are in no backup. Flaws and the other keys have rows.
 *
 * The entries with a tenant belong to a declaration (`proto/formats/tenant.ts`). All tenants share
 * its definition and its id, and each tenant has its own range of entries.
 *
 * @module
 */

import { prefixEnd } from "../../base/encoding/latin1.ts";
import {
  BOOKKEEPING_HEAD_BYTES,
  bookkeepingKey,
} from "../../proto/formats/bookkeeping.ts";
import { variantOf } from "../../proto/formats/index_definition.ts";
import {
  type PositionRange,
  recordKeyOf,
} from "../../proto/formats/index_entry.ts";
import {
  escapeBytes,
  terminatedText,
} from "../../proto/formats/index_value.ts";
import { isDeclaration } from "../../proto/formats/tenant.ts";
import type { Index, Range } from "../../proto/generated/kvstore.ts";
import type { Key } from "../range.ts";

const DEFINITIONS = bookkeepingKey("indexDefinition", "");
const ENTRIES = bookkeepingKey("indexEntry", "");
const DISCARDED = bookkeepingKey("discardedIndex", "");
const DOUBTS = bookkeepingKey("indexDoubt", "");
const CHECK_MARKS = bookkeepingKey("indexMark", "");
/** The kinds of keys that go with the id of an index, in their order. */
const KINDS_WITH_ID = [ENTRIES, DOUBTS, CHECK_MARKS];
const ID_BYTES = 2;
const ENTRY_HEAD_BYTES = ENTRIES.length + ID_BYTES;
/** Follows the id in a flaw. No position and no tenant begins with it. */
const FLAW_SIGN = "/";

/** The highest id of an index. */
export const ID_MAX: number = 256 ** ID_BYTES - 1;

/** All keys of indexes. */
export const INDEX_KEYS: readonly Range[] = [
  DEFINITIONS,
  ENTRIES,
  DISCARDED,
  DOUBTS,
  CHECK_MARKS,
]
  .map(prefixRange);

/** An index, and where its entries are. */
export interface IndexPlace {
  readonly index: Index;
  readonly id: number;
  /** Set if a tenant inherits the index from a declaration: the tenant, with its `/`. */
  readonly tenantPrefix?: Key | undefined;
}

/** True for a key that the store keeps for an index, such as a definition or an entry. */
export function isIndexKey(key: Key): boolean {
  return key >= DEFINITIONS &&
    (key < CHECK_MARKS || key.startsWith(CHECK_MARKS));
}

/** True for an entry or a doubt of an index, but not for a flaw. */
export function isEntryKey(key: Key): boolean {
  return key.startsWith(ENTRIES) ? !isFlawKey(key) : key.startsWith(DOUBTS);
}

function isFlawKey(key: Key): boolean {
  return key.startsWith(ENTRIES) && key[ENTRY_HEAD_BYTES] === FLAW_SIGN;
}

/** The keys that begin with a prefix. For the prefix of an index, these are its records. */
export function prefixRange(prefix: Key): Range {
  return { start: prefix, end: prefixEnd(prefix) || null };
}

/** The keys among which a build looks for records. */
export function buildRange({ prefix }: Index): Range {
  return prefixRange(isDeclaration(prefix) ? "" : prefix);
}

export function definitionKey(index: Index): Key {
  return namesakesPrefix(index) + variantOf(index);
}

/** The definitions of the indexes that have this prefix and this name. */
export function namesakesRange(
  index: Pick<Index, "prefix" | "name">,
): Range {
  return prefixRange(namesakesPrefix(index));
}

/** The definitions of the indexes whose prefix begins with `prefix`. */
export function definitionsRange(prefix: Key): Range {
  return prefixRange(DEFINITIONS + escapeBytes(prefix));
}

/** The key of the entry at a position. With an empty position, the start of all entries' keys. */
export function entryKey(id: number, position: string): Key {
  return ENTRIES + encodeId(id) + position;
}

/** The keys of all entries with an id. */
export function entriesRange(id: number): Range {
  return prefixRange(entryKey(id, ""));
}

/** What the keys of an index's entries have before their positions. */
export function entryPrefixOf({ id, tenantPrefix = "" }: IndexPlace): Key {
  return entryKey(id, tenantPrefix);
}

/** The keys of the entries at some positions. */
export function entriesAt(
  place: IndexPlace,
  { start, end }: PositionRange,
): Range {
  const head = entryPrefixOf(place);
  return { start: head + start, end: head + end };
}

function positionOfEntry(
  entry: Key,
  { tenantPrefix = "" }: IndexPlace,
): string {
  return entry.slice(ENTRY_HEAD_BYTES + tenantPrefix.length);
}

/** The key of the record to which an entry belongs. */
export function recordKeyOfEntry(entry: Key, place: IndexPlace): Key {
  return recordKeyOf(positionOfEntry(entry, place), place.index);
}

/** What the keys of a declaration's flaws begin with; with a tenant, of that tenant's flaws. */
export function flawPrefixOf(
  { id, tenantPrefix = "" }: Omit<IndexPlace, "index">,
): Key {
  return entryKey(id, FLAW_SIGN + tenantPrefix);
}

/** What the keys of an index's doubts begin with. */
export function doubtPrefixOf(
  { id, tenantPrefix = "" }: Omit<IndexPlace, "index">,
): Key {
  return DOUBTS + encodeId(id) + tenantPrefix;
}

/**
 * The key of an index's `CheckMark`. It stores the revision at which a client has found that the
 * upgrades leave the entries of older records as they are, so that other clients needn't check
 * these doubts again.
 */
export function markKeyOf(
  { id, tenantPrefix = "" }: Omit<IndexPlace, "index">,
): Key {
  return CHECK_MARKS + encodeId(id) + tenantPrefix;
}

/** The entries, flaws, doubts and marks with an id, by default with any id. */
export function rangesWithId(id?: number): Range[] {
  const rest = id === undefined ? "" : encodeId(id);
  return KINDS_WITH_ID.map((kind) => prefixRange(kind + rest));
}

/** The range of {@linkcode rangesWithId} that has a key. */
export function rangeWithIdOf(key: Key): Range {
  return prefixRange(key.slice(0, ENTRY_HEAD_BYTES));
}

/**
 * The tenant of a declaration's entry, flaw, doubt or mark, with its `/`. `keys` has the tenant's
 * other keys of the same sort.
 */
export function tenantOfEntry(key: Key): { prefix: Key; keys: Range } {
  const start = ENTRY_HEAD_BYTES + (isFlawKey(key) ? FLAW_SIGN.length : 0);
  const end = key.indexOf("/", start) + 1 || key.length;
  return {
    prefix: key.slice(start, end),
    keys: prefixRange(key.slice(0, end)),
  };
}

export function discardedKey(id: number): Key {
  return DISCARDED + encodeId(id);
}

export const ALL_ENTRIES: Range = prefixRange(ENTRIES);
export const ALL_DOUBTS: Range = prefixRange(DOUBTS);
export const ALL_DISCARDED: Range = prefixRange(DISCARDED);

/** The id in any key of an index but its definition. */
export function idIn(key: Key): number {
  const at = BOOKKEEPING_HEAD_BYTES;
  return key.charCodeAt(at) << 8 | key.charCodeAt(at + 1);
}

function namesakesPrefix(
  { prefix, name }: Pick<Index, "prefix" | "name">,
): Key {
  return `${DEFINITIONS}${escapeBytes(prefix)}\0${terminatedText(name)}`;
}

function encodeId(id: number): string {
  return String.fromCharCode(id >> 8, id & 0xff);
}
