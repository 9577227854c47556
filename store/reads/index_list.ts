/**
 * Lists the secondary indexes that a user may read, in pages. A list within one tenant also has the
 * indexes that the tenant inherits.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { stepsOf } from "../../base/resources/work.ts";
import { declarationOf } from "../../proto/formats/tenant.ts";
import type {
  IndexInfo,
  ListIndexesRequest,
  ListIndexesResponse,
} from "../../proto/generated/kvstore.ts";
import type { Footprint } from "../users/footprint.ts";
import { isWithin, rangeAfter } from "../range.ts";
import { decodeDefinition } from "../indexes/index_reader.ts";
import { inherit } from "../indexes/inheritance.ts";
import { definitionsRange, namesakesRange } from "../indexes/layout.ts";
import { recordsAccess } from "./index_query.ts";
import type { View } from "./view.ts";

/** How many definitions a step looks at. Each takes up to three counts of ranges. */
const DEFINITIONS_PER_STEP = 100;

export interface IndexListOptions {
  readonly view: Pick<View, "page" | "owns" | "indexInfo" | "timer">;
  readonly permissions: {
    isAllowed(access: Footprint): boolean;
    check(access: Footprint): void;
  };
}

/** @throws {DkvError} PERMISSION_DENIED if the user may read neither the prefix nor any index */
export function* listIndexes(
  { prefix, name, cursor }: ListIndexesRequest,
  { view, permissions }: IndexListOptions,
): Steps<ListIndexesResponse> {
  const indexes: IndexInfo[] = [];
  const meter = stepsOf(DEFINITIONS_PER_STEP, view.timer);
  let bytes = 0;
  const declaration = declarationOf(prefix);
  const sources = declaration === null ? [prefix] : [prefix, declaration];
  for (const source of sources.sort()) {
    let rest = name === undefined
      ? definitionsRange(source)
      : namesakesRange({ prefix: source, name });
    // A cursor is the key of the next definition to return.
    if (cursor > rest.start) rest = { start: cursor, end: rest.end };
    for (; isWithin(rest, rest.start); yield) {
      const { entries, more } = yield* view.page(rest, {
        limit: DEFINITIONS_PER_STEP,
        bytesMax: LIMITS.listPageBytes,
        keysOnly: false,
        reverse: false,
      });
      for (const { key, value } of entries) {
        const stored = decodeDefinition(value);
        const found = source === prefix ? stored : inherit(stored, prefix);
        if (!view.owns(found.index.prefix)) continue;
        if (!permissions.isAllowed(recordsAccess(found.index))) continue;
        if (bytes >= LIMITS.listPageBytes) return { indexes, cursor: key };
        if (meter(1)) yield;
        indexes.push(yield* view.indexInfo(found));
        bytes += value.length + (source === prefix ? 0 : prefix.length);
      }
      if (!more) break;
      rest = rangeAfter(rest, { entries, reverse: false });
    }
  }
  const isEmpty = indexes.length === 0 && cursor === "";
  if (isEmpty) permissions.check(recordsAccess({ prefix }));
  return { indexes, cursor: "" };
}
