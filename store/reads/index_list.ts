/**
 * Lists the secondary indexes that a user may read, in pages. A list within one tenant also has the
 * indexes that the tenant inherits (`store/indexes/inheritance.ts`).
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import { stepsOf } from "../../base/resources/work.ts";
import { declarationOf, isDeclaration } from "../../proto/formats/tenant.ts";
import type {
  IndexInfo,
  ListIndexesRequest,
  ListIndexesResponse,
} from "../../proto/generated/kvstore.ts";
import type { Footprint } from "../users/footprint.ts";
import { isWithin, type Key, rangeAfter } from "../range.ts";
import { decodeDefinition } from "../indexes/index_reader.ts";
import { inherit } from "../indexes/inheritance.ts";
import {
  definitionsRange,
  flawPrefixOf,
  type IndexPlace,
  namesakesRange,
  prefixRange,
  tenantOfEntry,
} from "../indexes/layout.ts";
import { recordsAccess } from "./index_query.ts";
import type { View } from "./view.ts";

/** How many definitions a step looks at. Each takes up to three counts of ranges. */
const DEFINITIONS_PER_STEP = 100;
/** A declaration names at most this many of the tenants for which it has failed. */
const FAILED_TENANTS_MAX = 1000;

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
  // One cursor serves both ranges of definitions, so they must be read in the order of their keys.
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
        const info = yield* view.indexInfo(found);
        if (info.state === "failed" && isDeclaration(found.index.prefix)) {
          const failedTenants = yield* tenantsWithFlaws(found, view);
          for (const { length } of failedTenants) bytes += length;
          indexes.push({ ...info, failedTenants });
        } else indexes.push(info);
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

/**
 * The first tenants, each with its `/`, for which a declaration has failed. Such a tenant has a
 * _flaw_: a key that marks either duplicates or a record that can't be indexed
 * (`../indexes/flaws.ts`).
 */
function* tenantsWithFlaws(
  declaration: IndexPlace,
  view: IndexListOptions["view"],
): Steps<Key[]> {
  const meter = stepsOf(DEFINITIONS_PER_STEP, view.timer);
  const first = {
    limit: 1,
    bytesMax: Infinity,
    keysOnly: true,
    reverse: false,
  };
  const tenants: Key[] = [];
  let rest = prefixRange(flawPrefixOf(declaration));
  for (
    let bytes = 0;
    tenants.length < FAILED_TENANTS_MAX && bytes < LIMITS.listPageBytes;
  ) {
    const { entries: [flaw] } = yield* view.page(rest, first);
    if (flaw === undefined) break;
    const { prefix, keys } = tenantOfEntry(flaw.key);
    if (view.owns(prefix)) {
      tenants.push(prefix);
      bytes += prefix.length;
    }
    rest = { start: keys.end!, end: rest.end };
    if (meter(1)) yield;
  }
  return tenants;
}
