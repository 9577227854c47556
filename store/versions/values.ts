/**
 * Reads the values of entries. That takes one step, unless the disk is slow.
 *
 * @module
 */

import type { Steps } from "../../base/resources/scheduler.ts";
import { entryWith, type KeyVersion, type ReadPoint } from "../range.ts";
import type { Entry } from "../../proto/generated/kvstore.ts";
import type { SomeValues } from "../rows.ts";

/** The state in which a search has found the entries. */
interface Origin {
  readonly source: {
    values(metas: readonly KeyVersion[], at: ReadPoint): SomeValues;
  };
  readonly at: ReadPoint;
}

export function* readValues(
  metas: readonly KeyVersion[],
  { source, at }: Origin,
): Steps<Uint8Array[]> {
  const values = source.values(metas, at);
  while (values.includes(undefined)) {
    yield;
    const gaps = [...metas.keys()].filter((gap) => values[gap] === undefined);
    const found = source.values(gaps.map((gap) => metas[gap]!), at);
    for (const [i, gap] of gaps.entries()) values[gap] = found[i];
  }
  return values as Uint8Array[];
}

/** With `keysOnly`, the entries get empty values, which needs no read. */
export function* readEntries(
  metas: readonly KeyVersion[],
  options: Origin & { readonly keysOnly?: boolean },
): Steps<Entry[]> {
  const values = options.keysOnly ? [] : yield* readValues(metas, options);
  return metas.map((meta, i) => entryWith(meta, values[i]));
}
