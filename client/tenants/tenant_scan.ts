/**
 * Reads the names of all tenants, or their records with one prefix (`ScanTenants` in
 * `proto/kvstore.proto`). For `Tenants.list`, it merges the pages of all shards. For
 * `TenantCollections.migrate`, which rewrites the records of all tenants, it reads one shard.
 *
 * @module
 */

import { compareBytes } from "../../base/encoding/byte_order.ts";
import { decodeUtf8 } from "../../base/encoding/text.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import { KEY_VALUE_SCAN_TENANTS } from "../../proto/generated/kvstore_client.ts";
import type { CallOptions } from "../calls/arguments.ts";
import { ALL_KEYS } from "../databases/every_shard.ts";
import type { Requests } from "../keys/requests.ts";
import type { Entry } from "../calls/result.ts";
import type { Shard } from "../databases/shards.ts";
import type { TenantNames } from "./tenant_names.ts";

/** @internal */
export interface TenantScan
  extends CallOptions, Pick<api.ScanTenantsRequest, "prefix" | "start"> {
  /** How many entries the caller will probably consume, which sizes the pages. */
  readonly expected: number;
  /** Read only this shard, and throw WRONG_SHARD if it splits. Default: all shards. */
  readonly shard?: Shard | undefined;
}

/** Each shard is asked for this many entries more than its share, which saves round trips. */
const SPARE_ENTRIES = 8;
const PAGE_TENANTS = 1000;

/** Yields the names that `Tenants.list` documents. @internal */
export async function* listNames(
  names: TenantNames,
  limits: CallOptions,
): AsyncGenerator<string, void, undefined> {
  const scan = { ...limits, start: "", expected: PAGE_TENANTS };
  for await (const { keyBytes } of scanTenants(names.root, scan)) {
    const prefix = decodeUtf8(keyBytes);
    if (prefix && names.isOfTenant(keyBytes)) yield prefix.slice(0, -1);
  }
}

/** Yields entries with whole keys, in key order. Each page shows the current state. @internal */
export async function* scanTenants(
  root: Requests,
  { prefix, start, expected, shard, timeoutMs, signal }: TenantScan,
): AsyncGenerator<Entry, void, undefined> {
  const limit = shard
    ? expected
    : Math.ceil(expected / root.shards.all.length) + SPARE_ENTRIES;
  const limits = { timeoutMs, signal };
  const read = ({ endpoints }: Shard, left: CallOptions) =>
    endpoints.call(KEY_VALUE_SCAN_TENANTS, { prefix, start, limit }, left);
  while (true) {
    const pages = shard
      ? [await read(shard, limits)]
      : await root.across(ALL_KEYS, limits, read);
    // A shard may have further entries after the end of its page. So only the entries before the
    // earliest such end are yielded, and the next round reads the others again.
    const [end] = pages.map(({ next }) => next).filter(({ length }) =>
      length > 0
    ).sort(compareBytes);
    const entries = pages.flatMap(({ entries }) => entries).sort((a, b) =>
      compareBytes(a.key, b.key)
    );
    for (const entry of entries) {
      if (end && compareBytes(entry.key, end) >= 0) break;
      signal?.throwIfAborted();
      yield root.prefix.entry(entry);
    }
    if (end === undefined) return;
    start = end;
  }
}
