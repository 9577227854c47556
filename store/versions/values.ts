/**
 * Reads the values of versions that a search of the key index has found. The key index has no
 * values, so they come from the rows on disk. That takes one step, unless the disk is slow.
 *
 * @module
 */

import type { Steps } from "../../base/resources/scheduler.ts";
import { entryWith, type KeyVersion, type ReadPoint } from "../range.ts";
import type { Entry } from "../../proto/generated/kvstore.ts";
import type { SomeValues } from "../rows.ts";

/** The store in which the versions were found, and the moment at which it was searched. */
interface Origin {
  readonly source: {
    /** Leaves some values undefined if the step's time is up, but reads at least one. */
    values(versions: readonly KeyVersion[], at: ReadPoint): SomeValues;
  };
  readonly at: ReadPoint;
}

/** The values, in the order of `versions`. Each further step reads some missing values. */
export function* readValues(
  versions: readonly KeyVersion[],
  { source, at }: Origin,
): Steps<Uint8Array[]> {
  const values = source.values(versions, at);
  while (values.includes(undefined)) {
    yield;
    const missing = [...versions.keys()].filter((index) =>
      values[index] === undefined
    );
    const found = source.values(missing.map((index) => versions[index]!), at);
    for (const [i, index] of missing.entries()) values[index] = found[i];
  }
  return values as Uint8Array[];
}

/** With `keysOnly`, the entries get empty values, which needs no read. */
export function* readEntries(
  versions: readonly KeyVersion[],
  options: Origin & { readonly keysOnly?: boolean },
): Steps<Entry[]> {
  const values = options.keysOnly ? [] : yield* readValues(versions, options);
  return versions.map((version, i) => entryWith(version, values[i]));
}
