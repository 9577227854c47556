/**
 * A "flaw" marks old records that a declaration for all tenants would have refused: duplicates, or
 * a record that can't be indexed. The build notes the flaw and goes on. Otherwise, the records of
 * one tenant could make the index fail for all tenants.
 *
 * A tenant's index counts as failed while the tenant has a flaw. The write that repairs or deletes
 * the records also deletes the flaw, so no build is ever repeated. Until then, the records can be
 * written with the faults that they have (`write_check.ts`).
 *
 * ```text
 *   key after `flawPrefixOf`               value                  entries of the records
 *   "d", tuple                             none                   all
 *   "u", record's key without the prefix   the reason, as UTF-8   none
 * ```
 *
 * The last column says which entries the flawed records have in the index. A tenant's index, here
 * also called an _inherited_ index, is the part of a declaration that covers this tenant
 * (`inheritance.ts`).
 *
 * @module
 */

import { decodeLeniently } from "../../base/encoding/utf8.ts";
import type { Tuple } from "../../proto/formats/index_entry.ts";
import { isDeclaration } from "../../proto/formats/tenant.ts";
import type { Key, KeyVersion } from "../range.ts";
import type { ErrorResult } from "../result.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import {
  type ActiveIndex,
  activeIndexOf,
  duplicateError,
  indexForKey,
  quoteKey,
  unindexableError,
} from "./entries.ts";
import type { IndexWriter } from "./index_writer.ts";
import type { FoundIndex } from "./inheritance.ts";
import { flawPrefixOf, type IndexPlace, prefixRange } from "./layout.ts";

const KIND = { duplicate: "d", unindexable: "u" } as const;

/** The keys of a store at one revision. */
interface KeysAt<Methods extends keyof Mvcc = "visitAt"> {
  readonly mvcc: Pick<Mvcc, Methods>;
  readonly revision: number;
}

export function duplicateFlawKey(index: ActiveIndex, tuple: Tuple): Key {
  return flawPrefixOf(index) + KIND.duplicate + tuple;
}

export function unindexableFlawKey(index: ActiveIndex, key: Key): Key {
  return flawPrefixOf(index) + KIND.unindexable +
    key.slice(index.prefix.length);
}

/** Stores the flaw of a record that can't be indexed. */
export function noteUnindexable(
  writer: Pick<IndexWriter, "put">,
  { index, key, reason, revision }: {
    index: ActiveIndex;
    key: Key;
    reason: string;
    revision: number;
  },
): void {
  const value = new TextEncoder().encode(reason);
  writer.put(unindexableFlawKey(index, key), value, revision);
}

/**
 * The first flaw of an inherited index, or of any tenant of a declaration. Other indexes have none.
 */
function firstFlaw(
  place: IndexPlace,
  keys: KeysAt,
): KeyVersion | undefined {
  if (!place.tenantPrefix && !isDeclaration(place.index.prefix)) {
    return undefined;
  }
  return firstKeys(flawPrefixOf(place), 1, keys)[0];
}

/** How many keys among the entries of a stored index are flaws. Only a declaration has any. */
export function countFlaws(
  place: IndexPlace,
  mvcc: Pick<Mvcc, "count">,
): number {
  if (!isDeclaration(place.index.prefix)) return 0;
  return mvcc.count(prefixRange(flawPrefixOf(place)), 0);
}

/** The error for the {@linkcode firstFlaw}. It names only records below the prefix of the index. */
export function errorOfFlaw(
  place: IndexPlace,
  keys: KeysAt<"visitAt" | "read">,
): Omit<ErrorResult, "type"> | undefined {
  const flaw = firstFlaw(place, keys);
  if (flaw === undefined) return undefined;
  const fromTenantOn = flaw.key.slice(flawPrefixOf({ id: place.id }).length);
  const index = indexForKey(activeIndexOf(place), fromTenantOn);
  const kindAt = flawPrefixOf(index).length;
  const subject = flaw.key.slice(kindAt + 1);
  if (flaw.key[kindAt] === KIND.unindexable) {
    const reason = decodeLeniently(
      keys.mvcc.read(flaw.position).value,
    );
    return unindexableError(index, index.prefix + subject, { reason });
  }
  const head = index.entryPrefix + subject;
  const [otherKey = "", key = ""] = firstKeys(head, 2, keys)
    .map((entry) => index.prefix + entry.key.slice(head.length));
  const error = duplicateError(index, { key, otherKey });
  return { ...error, message: `${error.message}: ${quoteKey(otherKey)}` };
}

/** The state that users see. A declaration is stored as ready even if its build has left flaws. */
export function stateOf(found: FoundIndex, keys: KeysAt): FoundIndex["state"] {
  return found.state === "ready" && firstFlaw(found, keys)
    ? "failed"
    : found.state;
}

function firstKeys(
  prefix: Key,
  limit: number,
  { mvcc, revision }: KeysAt,
): KeyVersion[] {
  const records: KeyVersion[] = [];
  mvcc.visitAt(
    prefixRange(prefix),
    revision,
    (record) => records.push(record) < limit,
  );
  return records;
}
